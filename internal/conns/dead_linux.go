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

func dead(c *net.TCPConn) (dead bool) {
	raw, err := c.SyscallConn()
	if err != nil {
		return false
	}

	_ = raw.Control(func(fd uintptr) { // fails if the connection is closed
		info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
		if err != nil {
			return
		}
		dead = max(info.Retransmits, info.Probes) >= deadAfterTries && info.Last_ack_recv >= deadAfterMillis
	})
	return dead
}
