package replay

import "syscall"

// attributes puts a process into its own group, and ends it if the command is killed.
func attributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
