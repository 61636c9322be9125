package zookeeper

import "github.com/go-zookeeper/zk"

// op is one operation of a transaction, as zk.Conn.Multi takes it.
type op = any

func create(path, data string, flags int32, acl []zk.ACL) op {
	return &zk.CreateRequest{Path: path, Data: []byte(data), Acl: acl, Flags: flags}
}

const anyVersion = -1

func check(path string) op { return checkVersion(path, anyVersion) }

// checkVersion checks that a node still has this version.
func checkVersion(path string, version int32) op {
	return &zk.CheckVersionRequest{Path: path, Version: version}
}

func write(path, data string, version int32) op {
	return &zk.SetDataRequest{Path: path, Data: []byte(data), Version: version}
}
