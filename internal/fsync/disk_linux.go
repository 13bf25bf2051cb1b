package fsync

import (
	"syscall"
	_ "unsafe" // for go:linkname

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// syncData calls fdatasync for a file of the operating system. Other goroutines get the caller's
// processor meanwhile.
func syncData(f vfs.File) error {
	if errno := awaitDisk(syscall.SYS_FDATASYNC, f.Fd()); errno != 0 {
		return errno
	}
	return nil
}

// hold keeps the blocks of a file allocated, even if the file is removed or replaced. The function
// release then frees them, and other goroutines get the caller's processor meanwhile. A file system
// that discards free blocks needs 20 ms for 32 MB.
func hold(name string) (release func()) {
	fd, err := unix.Open(name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return func() {}
	}
	return func() { _ = awaitDisk(syscall.SYS_CLOSE, uintptr(fd)) } // nothing was written
}

// awaitDisk makes a system call with a file descriptor, and gives up its processor before that.
//
// In a usual system call, the goroutine keeps its processor until the runtime's monitor notices
// that. On a busy server the monitor looks only every 10 ms. So a core would stay idle during most
// waits for the disk, although requests are waiting for it.
//
// awaitDisk must not grow its stack or call the race detector while it has no processor.
//
//go:nosplit
//go:norace
func awaitDisk(call, fd uintptr) syscall.Errno {
	entersyscallblock()
	_, _, errno := syscall.RawSyscall6(call, fd, 0, 0, 0, 0, 0)
	exitsyscall()
	return errno
}

// Go has promised to keep these two functions (go.dev/issue/67401).

//go:linkname entersyscallblock runtime.entersyscallblock
func entersyscallblock()

//go:linkname exitsyscall runtime.exitsyscall
func exitsyscall()
