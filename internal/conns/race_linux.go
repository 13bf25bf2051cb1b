//go:build race

package conns

import "syscall"

// orderAfterWrite tells the race detector that the sender's write happened before this point.
// syscall.Read does that, but syscall.Recvmsg does not.
func orderAfterWrite(fd int) { _, _ = syscall.Read(fd, nil) }
