package node

import (
	"github.com/vectord/vectord/flags"
	"github.com/vectord/vectord/scheduler"
)

// tagFlags offers the feature flags to the scheduler.
type tagFlags struct{ *flags.Set }

// TagFlag implements scheduler.Flags.
func (f tagFlags) TagFlag(name string) scheduler.TagFlag {
	if flag := f.Get(name); flag != nil {
		return flag
	}
	return nil
}
