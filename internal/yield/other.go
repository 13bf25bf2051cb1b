//go:build !linux

package yield

import "syscall"

// Watch does nothing on this system, so requests always wait for the end of a slice.
func Watch(syscall.Conn) {}

func newTraffic() bool { return false }

func offerCore() {}

func shortenKernelSlice() {}
