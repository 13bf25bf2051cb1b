package scheduler

import (
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/storage"
)

// CheckAge returns logversion.TooOld if a store has a task from before the release candidate that
// this program cannot read. The header of tasks with steps changed while the version of the log
// stayed the same, so CheckAge decodes all headers.
func CheckAge(rows storage.Reader) error {
	return rows.ScanRows(commands.TableHeader, nil, func(key, row []byte) (more bool, err error) {
		if _, _, _, err := commands.DecodeHeader(row); err != nil { // its checksum is right, so it is not damaged
			return false, logversion.TooOld("task %x: %v", key, err)
		}
		return true, nil
	})
}
