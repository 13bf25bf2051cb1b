package conns

import (
	"net"
	"time"
)

// QuickKeepAlive makes the kernel end a connection within six seconds after the other host has
// vanished. It works only while the connection has no unacknowledged data; see Dead.
var QuickKeepAlive = net.KeepAliveConfig{Enable: true, Idle: 2 * time.Second, Interval: time.Second, Count: 4}

// Left reports whether the other side has closed a connection, even if some of its data are still
// unread. Only Linux tells this, so elsewhere the result is false.
func Left(c net.Conn) bool {
	tcp, ok := Find[*net.TCPConn](c)
	return ok && left(tcp)
}

// Dead reports whether the other host has acknowledged nothing for seconds, although the kernel has
// tried several times. The kernel itself would go on for a quarter of an hour. Only Linux tells
// this, so elsewhere the result is false.
//
// The socket option TCP_USER_TIMEOUT is no substitute: it also ends a connection whose other side
// is alive, but too busy to read.
func Dead(c net.Conn) bool {
	tcp, ok := Find[*net.TCPConn](c)
	return ok && dead(tcp)
}
