//go:build !linux

package conns

import (
	"errors"
	"net"
	"time"
)

// stamps exist only on Linux.
type stamps struct{}

func newStamps(net.Conn) *stamps { return nil }

func (*stamps) read([]byte) (int, error) { return 0, errors.ErrUnsupported }

func (*stamps) last() (at time.Time, ok bool) { return at, false }
