package cluster

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// birthTime returns when a file was created, in nanoseconds since 1970.
func birthTime(path string) (int64, error) {
	var s unix.Stat_t
	if err := unix.Stat(path, &s); err != nil {
		return 0, fmt.Errorf("stat %q: %w", path, err)
	}
	return s.Btim.Nano(), nil
}
