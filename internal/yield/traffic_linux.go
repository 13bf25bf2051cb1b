package yield

import (
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// watcher returns an epoll instance with the watched sockets, or -1 if the kernel has refused to
// create one. The sockets are edge-triggered. So the instance reports new data once, and only if no
// goroutine has read the data meanwhile.
var watcher = sync.OnceValue(func() int {
	fd, _ := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	return fd
})

// Watch makes computations in a hurry yield as soon as the socket has new data or a new connection.
// That ends when the socket is closed. If the kernel cannot watch the socket, its requests wait for
// the end of a slice. Any goroutine may call Watch.
func Watch(socket syscall.Conn) {
	raw, err := socket.SyscallConn()
	if err != nil {
		return
	}
	_ = raw.Control(func(fd uintptr) {
		_ = unix.EpollCtl(watcher(), unix.EPOLL_CTL_ADD, int(fd), &unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLET})
	})
}

// newTraffic reports whether a watched socket has unread data that has arrived since the last call.
// It never waits, so it need not tell the Go scheduler about its system call.
func newTraffic() bool {
	var events [64]unix.EpollEvent
	n, _, errno := unix.RawSyscall6(unix.SYS_EPOLL_PWAIT, uintptr(watcher()), uintptr(unsafe.Pointer(&events)),
		uintptr(len(events)), 0, 0, 0)
	return errno == 0 && n > 0
}
