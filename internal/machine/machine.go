// Package machine finds out how much memory the process may use.
package machine

import (
	"sync"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// Memory returns the bytes of the machine's memory, or the container's limit if that is lower.
func Memory() (int64, error) { return memory() }

var memory = sync.OnceValues(func() (int64, error) {
	bytes, err := memlimit.FromSystem()
	if err != nil {
		return 0, err
	}
	if group, err := memlimit.FromCgroup(); err == nil {
		bytes = min(bytes, group)
	}
	return int64(bytes), nil
})
