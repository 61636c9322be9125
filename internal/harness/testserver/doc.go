// Package testserver gives tests real servers: one whose address stands in the
// environment, else a program on PATH as a child process, else a container.
//
// Tests call a Need function, such as [NeedRedis]: it starts the server, ends it
// with the test, and where no server can be had skips the test by name on
// standard error, or fails it if the environment demands that server. The Start
// functions are for callers without a test, such as the parent process of the
// conformance suite.
//
// The environment decides:
//
//   - INTERLOCK_REDIS_ADDR is the host:port of a running Redis. It is used only
//     by tests that do not need options of their own, and do not stop or pause
//     the server.
//   - INTERLOCK_POSTGRES_URL is the URL of a running Postgres and of a user who
//     may do everything, under the same terms.
//   - INTERLOCK_ETCD_ADDR is the host:port of a running etcd, and
//     INTERLOCK_ZOOKEEPER_ADDR of a running ZooKeeper, under the same terms.
//   - INTERLOCK_ETCD is the program of etcd, where it is not the one on PATH, and
//     INTERLOCK_ZOOKEEPER_CLASSPATH are the jars of ZooKeeper, where they are not
//     in /usr/share/java.
//   - INTERLOCK_KUBE_APISERVER, INTERLOCK_MYSQLD, INTERLOCK_WEED (SeaweedFS), INTERLOCK_MINIO,
//     INTERLOCK_MONGOD and INTERLOCK_KVROCKS are the programs that Debian lacks. scripts/extra-servers
//     installs them. Without them their tests are skipped. INTERLOCK_WEED_NONATOMIC is
//     SeaweedFS 4.09, which Open must refuse. INTERLOCK_POSTGRES_UPGRADE is the program
//     postgres of a later major version, to which tests upgrade.
//   - INTERLOCK_SERVERS is env, process or container, and leaves only that way.
//   - INTERLOCK_REQUIRE lists servers (redis, postgres, pgbouncer, pgpool, etcd,
//     zookeeper, mariadb, or all) without which a test fails, where it would be skipped.
//   - INTERLOCK_REDIS_IMAGE, INTERLOCK_ETCD_IMAGE, INTERLOCK_ZOOKEEPER_IMAGE and
//     INTERLOCK_POSTGRES_IMAGE replace the default images. Only storetest pulls an image.
//
// The programs are in these packages of Debian:
//
//   - Redis: redis-server, and faketime for tests in which the server's clock jumps, which
//     run only on Linux.
//   - etcd: etcd-server, which is version 3.4. scripts/servers builds a recent one into bin/etcd.
//   - Postgres: postgresql, pgbouncer and pgpool2. Root starts it as the package's user.
//   - MariaDB: mariadb-server.
//   - ZooKeeper: zookeeper. Elsewhere it needs java on PATH, and its jars.
//   - Kerberos: krb5-kdc and krb5-admin-server.
//
// "make extra" installs the others from conda-forge. After eval "$(scripts/extra-servers)",
// make acceptance and make bench include Kubernetes, S3 and MongoDB too.
//
// Every server listens on 127.0.0.1 only and dies with the test's process, also
// if that is killed (on Linux; elsewhere a killed test leaves its servers). A killed test
// also leaves its containers: docker ps --filter label=org.testcontainers=true lists them.
//
// Tests dial only loopback addresses. By default the AWS SDK dials Amazon and the instance
// metadata address, so a test that opens an s3:// URL gives it a key and a loopback endpoint.
// Parsing a mongodb+srv:// URL asks DNS, so it needs the test's own nameserver. A Kerberos
// login needs the test's own krb5.conf.
//
// Beyond "make test", some tests listen on further loopback addresses. On macOS, add those first:
//
//	for n in 2 3 4 5 6 7 8 9; do sudo ifconfig lo0 alias 127.0.0.$n; done
//
// Only tests and storetest, its public API, may import this package. Users of the library
// download what it imports, so it imports no client but go-redis, and leaves
// testcontainers-go to the storetest module: see [UseEngine].
package testserver
