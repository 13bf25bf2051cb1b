package conns

import (
	"net"

	"golang.org/x/sys/unix"
)

// A connection is dead after so many unanswered packets in a row, and so long a silence.
const (
	deadAfterTries  = 4
	deadAfterMillis = 4_000
)

func dead(c *net.TCPConn) bool {
	info := infoOf(c)
	return info != nil && max(info.Retransmits, info.Probes) >= deadAfterTries && info.Last_ack_recv >= deadAfterMillis
}

func left(c *net.TCPConn) bool {
	info := infoOf(c)
	return info != nil && info.State != unix.BPF_TCP_ESTABLISHED // the constants of BPF are the kernel's own
}

// infoOf returns what the kernel knows about a connection, or nil.
func infoOf(c *net.TCPConn) (info *unix.TCPInfo) {
	raw, err := c.SyscallConn()
	if err != nil {
		return nil
	}

	_ = raw.Control(func(fd uintptr) { // fails if the connection is closed
		if got, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			info = got
		}
	})
	return info
}
