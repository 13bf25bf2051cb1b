//go:build !linux

package conns

import "net"

func dead(*net.TCPConn) bool { return false }
