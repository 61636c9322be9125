// Package identity tests the rules of package clusterpin on etcd and ZooKeeper: one table of cases,
// with a URL and with the user's own client, with full and with read-only rights.
package identity
