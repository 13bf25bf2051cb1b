package replay

import "syscall"

// attributes puts a process into its own group.
func attributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
