package conns

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// stampBytes is the size of a timestamp: seconds and nanoseconds, with 64 bits each.
const stampBytes = 16

// stamps reads data together with the kernel's timestamps (SO_TIMESTAMPNS in socket(7)).
type stamps struct {
	raw     syscall.RawConn
	receive func(fd uintptr) (done bool) // the method recvmsg; stored so that reads allocate nothing

	// Arguments and results of the last call of receive.
	data    []byte
	n       int
	control [64]byte // control messages
	length  int      // of the control messages
	err     error
}

// newStamps returns nil if the kernel has no timestamps for c.
func newStamps(c net.Conn) *stamps {
	tcp, ok := Find[*net.TCPConn](c)
	if !ok {
		return nil
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return nil
	}
	enabled := false
	_ = raw.Control(func(fd uintptr) { // if this fails, enabled stays false
		enabled = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_TIMESTAMPNS_NEW, 1) == nil
	})
	if !enabled {
		return nil
	}
	s := &stamps{raw: raw}
	s.receive = s.recvmsg
	return s
}

func (s *stamps) read(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil // recvmsg would take a byte away
	}
	s.data = b
	err := s.raw.Read(s.receive)
	s.data = nil
	switch {
	case err != nil:
		return 0, err
	case s.err != nil:
		return 0, &net.OpError{Op: "read", Net: "tcp", Err: os.NewSyscallError("recvmsg", s.err)}
	case s.n == 0:
		return 0, io.EOF
	}
	return s.n, nil
}

// recvmsg returns false if no data has arrived yet.
func (s *stamps) recvmsg(fd uintptr) (done bool) {
	for s.err = unix.EINTR; errors.Is(s.err, unix.EINTR); {
		s.n, s.length, _, _, s.err = syscall.Recvmsg(int(fd), s.data, s.control[:], 0)
	}
	orderAfterWrite(int(fd))
	return !errors.Is(s.err, unix.EAGAIN)
}

// last returns the timestamp of the last read. It is the only kind of control message that the
// socket gets.
func (s *stamps) last() (at time.Time, ok bool) {
	if s.length < unix.CmsgLen(stampBytes) {
		return at, false
	}
	stamp := s.control[unix.CmsgLen(0):]
	return time.Unix(int64(binary.NativeEndian.Uint64(stamp)), int64(binary.NativeEndian.Uint64(stamp[8:]))), true
}
