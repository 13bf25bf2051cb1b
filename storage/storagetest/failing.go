package storagetest

import (
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/vectord/vectord/storage"
)

// Failing returns an in-memory file system that calls fail before each write to a file. If fail
// returns an error, the write returns it and has no effect.
func Failing(fail func() error) storage.FS {
	return errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileWrite || op.Kind == errorfs.OpFileWriteAt {
			return fail()
		}
		return nil
	}))
}
