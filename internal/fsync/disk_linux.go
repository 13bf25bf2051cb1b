package fsync

import (
	"syscall"
	_ "unsafe" // for go:linkname

	"github.com/cockroachdb/pebble/v2/vfs"
)

// syncData calls fdatasync for a file of the operating system. Other goroutines get the caller's
// processor meanwhile.
//
// In a usual system call, the goroutine keeps its processor until the runtime's monitor notices
// that. On a busy server the monitor looks only every 10 ms. So a core would stay idle during most
// syncs of the log, although requests are waiting for it.
func syncData(f vfs.File) error {
	if errno := fdatasync(f.Fd()); errno != 0 {
		return errno
	}
	return nil
}

// fdatasync must not grow its stack or call the race detector while it has no processor.
//
//go:nosplit
//go:norace
func fdatasync(fd uintptr) syscall.Errno {
	entersyscallblock()
	_, _, errno := syscall.RawSyscall6(syscall.SYS_FDATASYNC, fd, 0, 0, 0, 0, 0)
	exitsyscall()
	return errno
}

// Go has promised to keep these two functions (go.dev/issue/67401).

//go:linkname entersyscallblock runtime.entersyscallblock
func entersyscallblock()

//go:linkname exitsyscall runtime.exitsyscall
func exitsyscall()
