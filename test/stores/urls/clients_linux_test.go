package urls

import (
	"context"
	"crypto/tls"
	"database/sql"
	"regexp"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	mysqlclient "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgxpool"
	goredis "github.com/redis/go-redis/v9"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/kubernetes"
	"github.com/interlock-go/lock/mongodb"
	"github.com/interlock-go/lock/mysql"
	"github.com/interlock-go/lock/postgres"
	"github.com/interlock-go/lock/redis"
	"github.com/interlock-go/lock/redlock"
	"github.com/interlock-go/lock/s3"
	"github.com/interlock-go/lock/sqltable"
	"github.com/interlock-go/lock/test/internal/catalog"
	"github.com/interlock-go/lock/zookeeper"
)

// ownClients call each store's New with a client for the URL's servers, which uses TLS and names
// no CA of its own. The clients end with the process.
var ownClients = map[string]func(ctx context.Context, url string) (lock.Locker, error){
	"redis": func(ctx context.Context, url string) (lock.Locker, error) {
		return redis.New(ctx, redisClients(url)[0], redis.Options{})
	},
	"redis-sentinel": func(ctx context.Context, url string) (lock.Locker, error) {
		o := &goredis.FailoverOptions{MasterName: testserver.SentinelMaster, SentinelAddrs: addrsOf(url), TLSConfig: new(tls.Config)}
		return redis.New(ctx, goredis.NewFailoverClient(o), redis.Options{})
	},
	"redis-cluster": func(ctx context.Context, url string) (lock.Locker, error) {
		o := &goredis.ClusterOptions{Addrs: addrsOf(url), TLSConfig: new(tls.Config)}
		return redis.New(ctx, goredis.NewClusterClient(o), redis.Options{})
	},
	"redlock": func(ctx context.Context, url string) (lock.Locker, error) {
		return redlock.New(ctx, redisClients(url), redlock.Options{})
	},
	"zookeeper": func(ctx context.Context, url string) (lock.Locker, error) {
		return zookeeper.New(ctx, addrsOf(url), zookeeper.Options{TLS: new(tls.Config)})
	},
	"postgres": func(ctx context.Context, url string) (lock.Locker, error) {
		pool, err := pgxpool.New(ctx, url)
		if err != nil {
			return nil, err
		}
		return postgres.New(ctx, pool, postgres.Options{})
	},
	"postgres-table": func(ctx context.Context, url string) (lock.Locker, error) {
		pool, err := pgxpool.New(ctx, url)
		if err != nil {
			return nil, err
		}
		return postgres.NewTable(ctx, pool, sqltable.Options{})
	},
	"sqltable": func(ctx context.Context, url string) (lock.Locker, error) {
		db, err := sql.Open("pgx", url)
		if err != nil {
			return nil, err
		}
		return sqltable.New(ctx, db, sqltable.Postgres, sqltable.Options{})
	},
	"mysql": func(ctx context.Context, url string) (lock.Locker, error) {
		config := mysqlclient.NewConfig()
		config.User = "root"
		config.Net = "tcp"
		config.Addr = addrsOf(url)[0]
		config.TLSConfig = "true"
		return mysql.New(ctx, config)
	},
	"mongodb": func(ctx context.Context, url string) (lock.Locker, error) {
		client, err := mongo.Connect(options.Client().ApplyURI(url))
		if err != nil {
			return nil, err
		}
		return mongodb.New(ctx, client.Database(testserver.MongoDatabase), mongodb.Options{})
	},
	"s3": func(ctx context.Context, url string) (lock.Locker, error) {
		_, endpoint, _ := strings.Cut(url, "endpoint=")
		key := aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: catalog.User, SecretAccessKey: catalog.Password}, nil
		})
		client := awss3.New(awss3.Options{BaseEndpoint: &endpoint, Region: "us-east-1", UsePathStyle: true, Credentials: key})
		return s3.New(ctx, client, s3.Options{Bucket: testserver.S3Bucket, Folder: "locks"})
	},
	"kubernetes": func(ctx context.Context, url string) (lock.Locker, error) {
		_, kubeconfig, _ := strings.Cut(url, "kubeconfig=")
		config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
		if err != nil {
			return nil, err
		}
		config.APIPath = "/apis"
		config.GroupVersion = &schema.GroupVersion{Group: "coordination.k8s.io", Version: "v1"}
		config.NegotiatedSerializer = serializer.NewCodecFactory(runtime.NewScheme())
		client, err := rest.RESTClientFor(config)
		if err != nil {
			return nil, err
		}
		return kubernetes.New(ctx, leasesClient{client}, kubernetes.Options{Namespace: "shop"})
	},
}

// leasesClient stands for the typed client, which takes long to compile.
type leasesClient struct{ client rest.Interface }

func (c leasesClient) RESTClient() rest.Interface { return c.client }

func addrsOf(url string) []string {
	return regexp.MustCompile(`127\.0\.0\.1:\d+`).FindAllString(url, -1)
}

func redisClients(url string) (clients []*goredis.Client) {
	for _, addr := range addrsOf(url) {
		clients = append(clients, goredis.NewClient(&goredis.Options{Addr: addr, TLSConfig: new(tls.Config)}))
	}
	return clients
}
