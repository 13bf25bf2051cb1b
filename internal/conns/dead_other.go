//go:build !linux

package conns

import "net"

func dead(*net.TCPConn) bool { return false }

func left(*net.TCPConn) bool { return false }
