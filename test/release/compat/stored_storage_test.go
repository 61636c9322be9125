//go:build compat

package compat

import (
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/go-zookeeper/zk"
	goredis "github.com/redis/go-redis/v9"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock/test/internal/catalog"
)

// A storage copies a server's data to and from lines of text, through the server's own client.
type storage interface {
	dump(t *testing.T) []string
	load(t *testing.T, lines []string)
}

func storageOf(t *testing.T, d *catalog.Deployment) storage {
	switch admin := d.Admin.(type) {
	case *catalog.Redis:
		var masters redisStorage
		for _, server := range admin.Masters {
			masters = append(masters, admin.Client(t, server))
		}
		return masters
	case *catalog.Etcd:
		return etcdStorage{etcdClient(t, d)}
	case *catalog.ZooKeeper:
		return zooKeeperStorage{admin.Client(t), admin.Root}
	case *catalog.Postgres:
		return sqlStorage{admin.Exec(t, admin.Primary), postgresSchema, "'%s'"}
	case *catalog.MySQL:
		return sqlStorage{admin.Exec(t, admin.Primary), mysqlSchema, "'%s'"}
	case *catalog.SQLite:
		return sqlStorage{admin.Exec(t), sqliteSchema, "CAST('%s' AS BLOB)"}
	case *catalog.Kubernetes:
		return kubernetesStorage{admin}
	case *catalog.S3:
		return newS3Storage(admin)
	case *catalog.MongoDB:
		return mongoStorage{mongoDatabase(t, d)}
	}
	return fileStorage(strings.TrimPrefix(d.URL, "file://"))
}

// fileStorage is a folder. A line has a file's name, and its slots without their padding. An
// empty word is a slot of zeros.
type fileStorage string

func paddedSlot(text string) string {
	const size = 4096
	if text == "" {
		return strings.Repeat("\x00", size)
	}
	return text + strings.Repeat(" ", size-1-len(text)) + "\n"
}

func (dir fileStorage) dump(t *testing.T) (lines []string) {
	entries, err := os.ReadDir(string(dir))
	must(t, err)
	for _, entry := range entries {
		words := []string{entry.Name()}
		for slot := range slices.Chunk([]byte(read(t, filepath.Join(string(dir), entry.Name()))), len(paddedSlot(""))) {
			text := strings.TrimRight(string(slot), " \n\x00")
			if paddedSlot(text) != string(slot) {
				t.Fatalf("%s has no slot, but %q", entry.Name(), slot)
			}
			words = append(words, text)
		}
		lines = append(lines, joinWords(words...))
	}
	return lines
}

func (dir fileStorage) load(t *testing.T, lines []string) {
	for _, line := range lines {
		words := splitWords(t, line)
		var content strings.Builder
		for _, text := range words[1:] {
			content.WriteString(paddedSlot(text))
		}
		write(t, filepath.Join(string(dir), words[0]), content.String())
	}
}

// redisStorage is a server, the masters of a Cluster, or the servers of Redlock. A line has a
// server's index and a command. Times to live are relative.
type redisStorage []*goredis.Client

func (masters redisStorage) dump(t *testing.T) (lines []string) {
	ctx := bounded(t)
	for i, master := range masters {
		add := func(command ...string) { lines = append(lines, fmt.Sprint(i, " ", joinWords(command...))) }
		keyspace, err := master.Info(ctx, "keyspace").Result()
		must(t, err)
		for line := range strings.Lines(keyspace) {
			var db int
			if _, err := fmt.Sscanf(line, "db%d:", &db); err != nil {
				continue
			}
			conn := master.Conn()
			if db != 0 { // a Cluster refuses SELECT
				must(t, conn.Select(ctx, db).Err())
				add("SELECT", fmt.Sprint(db))
			}
			dumpRedisDatabase(t, conn, add)
			must(t, conn.Close())
		}
	}
	return lines
}

func dumpRedisDatabase(t *testing.T, conn *goredis.Conn, add func(command ...string)) {
	ctx := bounded(t)
	keys, err := conn.Keys(ctx, "*").Result()
	must(t, err)
	for _, key := range slices.Sorted(slices.Values(keys)) {
		switch keyType := conn.Type(ctx, key).Val(); keyType {
		case "string":
			value, err := conn.Get(ctx, key).Result()
			must(t, err)
			add("SET", key, value)
		case "hash":
			fields, err := conn.HGetAll(ctx, key).Result()
			must(t, err)
			for _, field := range slices.Sorted(maps.Keys(fields)) {
				add("HSET", key, field, fields[field])
			}
		case "zset":
			members, err := conn.ZRangeWithScores(ctx, key, 0, -1).Result()
			must(t, err)
			for _, m := range members {
				add("ZADD", key, fmt.Sprintf("%.0f", m.Score), m.Member.(string))
			}
		default:
			t.Fatalf("%s has the type %q", key, keyType)
		}
		ttl, err := conn.PTTL(ctx, key).Result()
		must(t, err)
		if ttl > 0 {
			add("PEXPIRE", key, fmt.Sprint(ttl.Milliseconds()))
		}
	}
}

func (masters redisStorage) load(t *testing.T, lines []string) {
	conns := make([]*goredis.Conn, len(masters))
	for i, master := range masters {
		conns[i] = master.Conn()
		t.Cleanup(func() { conns[i].Close() })
	}
	for _, line := range lines {
		words := splitWords(t, line)
		var command []any
		for _, word := range words[1:] {
			command = append(command, word)
		}
		must(t, conns[number(t, words[0])].Do(bounded(t), command...).Err())
	}
}

// etcdStorage has a line for each key: its create revision, the key, its value, and if it has a
// lease, that lease's ID and TTL. load restores the revision, which is a lock's token.
type etcdStorage struct{ *clientv3.Client }

func etcdClient(t *testing.T, d *catalog.Deployment) *clientv3.Client {
	client, err := clientv3.NewFromURL(d.Addrs()[0])
	must(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

func (s etcdStorage) dump(t *testing.T) (lines []string) {
	ctx := bounded(t)
	all, err := s.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend))
	must(t, err)
	for _, kv := range all.Kvs {
		words := []string{fmt.Sprint(kv.CreateRevision), string(kv.Key), string(kv.Value)}
		if kv.Lease != 0 {
			lease, err := s.TimeToLive(ctx, clientv3.LeaseID(kv.Lease))
			must(t, err)
			words = append(words, fmt.Sprint(kv.Lease), fmt.Sprint(lease.GrantedTTL))
		}
		lines = append(lines, joinWords(words...))
	}
	return lines
}

func (s etcdStorage) load(t *testing.T, lines []string) {
	const filler = "filler" // each write of it takes a revision
	ctx := bounded(t)
	revision := int64(1) // of an empty cluster
	for _, line := range lines {
		words := splitWords(t, line)
		for ; revision < number(t, words[0])-1; revision++ {
			_, err := s.Put(ctx, filler, "")
			must(t, err)
		}
		var lease int64
		if len(words) > 3 {
			lease = number(t, words[3])
			_, err := clientv3.RetryLeaseClient(s.Client).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: lease, TTL: number(t, words[4])})
			must(t, err)
		}
		put, err := s.Put(ctx, words[1], words[2], clientv3.WithLease(clientv3.LeaseID(lease)))
		must(t, err)
		if revision = put.Header.Revision; revision != number(t, words[0]) {
			t.Fatalf("%s was created in revision %d", line, revision)
		}
	}
	_, err := s.Delete(ctx, filler)
	must(t, err)
}

// zooKeeperStorage has a line for each node: its path and data. It leaves out the empty
// containers of released locks, which the server soon deletes.
type zooKeeperStorage struct {
	conn *zk.Conn
	root string
}

func (s zooKeeperStorage) dump(t *testing.T) []string {
	data, _, err := s.conn.Get(s.root)
	must(t, err)
	children, _, err := s.conn.Children(s.root)
	must(t, err)
	if strings.HasSuffix(s.root, "~") && len(data) == 0 && len(children) == 0 {
		return nil
	}
	lines := []string{joinWords(s.root, string(data))}
	for _, child := range slices.Sorted(slices.Values(children)) {
		lines = append(lines, zooKeeperStorage{s.conn, path.Join(s.root, child)}.dump(t)...)
	}
	return lines
}

func (s zooKeeperStorage) load(t *testing.T, lines []string) {
	for _, line := range lines {
		words := splitWords(t, line)
		_, err := s.conn.Create(words[0], []byte(words[1]), zk.FlagPersistent, zk.WorldACL(zk.PermAll))
		must(t, err)
	}
}
