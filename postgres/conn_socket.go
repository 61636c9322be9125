package postgres

import "net"

// conn is a session's connection.
type conn struct {
	net.Conn
	addr     string // the address that was dialled
	writable string // an SQL condition if the server was chosen by its state: see checkSuitable
}

func newConn(socket net.Conn) *conn { return &conn{Conn: socket} }
