//go:build unix

package folder

import (
	"time"

	"golang.org/x/sys/unix"
)

// statusOf returns when the status of a file last changed, and its inode. No program can set that
// time back.
func statusOf(f *File) (changed time.Time, inode uint64, err error) {
	var status unix.Stat_t
	if err := unix.Stat(f.Path, &status); err != nil {
		return time.Time{}, 0, err
	}
	return time.Unix(status.Ctim.Unix()), status.Ino, nil
}
