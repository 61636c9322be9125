package testserver

import (
	"context"
	"fmt"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/interlock-go/lock/internal/harness/child"
)

// NeedMongos starts a cluster of a config server, a shard and a mongos, without logins. It returns
// the URL of [MongoDatabase], which does not exist yet. The program mongos must be beside mongod.
func NeedMongos(t testing.TB) string {
	t.Helper()
	program, err := extraProgram("INTERLOCK_MONGOD")
	if err != nil {
		skipOrFailExtra(t, "mongod", err)
	}
	db := &MongoDB{program: program, options: MongoDBOptions{NoLogin: true}, shared: t.TempDir()}
	endWith(t, db.Stop)
	ctx, cancel := context.WithTimeout(t.Context(), 2*startTimeout)
	defer cancel()
	router, err := db.startSharded(ctx)
	if err != nil {
		t.Fatalf("start a sharded MongoDB: %v", err)
	}
	return db.url("", []string{router.addr})
}

func (db *MongoDB) startSharded(ctx context.Context) (*Member, error) {
	config, err := db.startRole(ctx, "configsvr")
	if err != nil {
		return nil, err
	}
	shard, err := db.startRole(ctx, "shardsvr")
	if err != nil {
		return nil, err
	}
	port, err := freePort(ctx, false)
	if err != nil {
		return nil, err
	}
	p := &process{Server: child.Server{
		Path: filepath.Join(filepath.Dir(db.program), "mongos"), Dir: db.shared, LogFile: filepath.Join(db.shared, "mongos.log"),
		Args: []string{"--bind_ip=127.0.0.1", "--port=" + strconv.Itoa(port), "--nounixsocket", "--configdb=" + config},
	}}
	router := &Member{addr: loopback(port), host: p, probe: db.probe}
	db.Members = append(db.Members, router)
	if err := p.Start(); err != nil {
		return nil, err
	}
	if err := router.awaitUp(ctx); err != nil {
		return nil, err
	}
	_, err = db.RunOn(ctx, router, "admin", fmt.Sprintf(`{"addShard": %q}`, shard))
	return router, err
}

// startRole starts a replica set of one member, and returns it as "name/address".
func (db *MongoDB) startRole(ctx context.Context, role string) (string, error) {
	db.options.Args = []string{"--" + role, "--replSet=" + role}
	if err := db.launch(ctx); err != nil {
		return "", err
	}
	m := db.Members[len(db.Members)-1]
	if err := db.awaitAnswer(ctx, m); err != nil {
		return "", err
	}
	if _, err := db.RunOn(ctx, m, "admin", fmt.Sprintf(`{"replSetInitiate": {"_id": %q, "members": [{"_id": 0, "host": %q}]}}`, role, m.addr)); err != nil {
		return "", err
	}
	return role + "/" + m.addr, m.awaitUp(ctx)
}
