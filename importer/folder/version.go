package folder

import (
	"context"
	"fmt"
	"time"

	"github.com/vectord/vectord/internal/service"
)

// A file system takes its times from a clock with coarse ticks. A file that changes twice within
// one tick keeps its times; Git calls such a file "racily clean".
const (
	fineTick   = 50 * time.Millisecond   // more than a tick of Linux, Windows or exFAT
	coarseTick = 2050 * time.Millisecond // for times in whole seconds; FAT counts two at a time
)

// Version returns a text that changes when the file does, see AwaitTick.
func (f File) Version() string {
	return fmt.Sprint(f.Bytes, f.Modified.UnixNano(), f.changed.UnixNano(), f.inode)
}

// AwaitTick waits until each further change gives the file another Version. So the Version stands
// for the content that is read afterwards. It returns false if it cannot ensure that, because the
// time of the file is in the future or ctx has ended.
func (f File) AwaitTick(ctx context.Context) bool {
	tick := fineTick
	if f.changed.Nanosecond() == 0 {
		tick = coarseTick
	}

	wait := time.Until(f.changed.Add(tick))
	switch {
	case wait <= 0:
		return true
	case wait > tick:
		return false
	}
	return service.Sleep(ctx, wait) == nil
}
