package cluster

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// birthTime returns when a file was created, in nanoseconds since 1970, or 0 if the file system
// does not say. Programs cannot set the creation time, so a copy of the file has a different one.
func birthTime(path string) (int64, error) {
	var s unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_BTIME, &s); err != nil {
		return 0, fmt.Errorf("statx %q: %w", path, err)
	}
	if s.Mask&unix.STATX_BTIME == 0 {
		return 0, nil
	}
	return s.Btime.Sec*1e9 + int64(s.Btime.Nsec), nil
}
