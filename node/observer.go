package node

import (
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/flags"
	"github.com/vectord/vectord/scheduler"
	"github.com/vectord/vectord/scheduler/cron"
	"github.com/vectord/vectord/scheduler/webhook"
)

// taskObserver passes the changes of the main scheduler to the parts that depend on them.
type taskObserver struct {
	flags     *flags.Set
	schedules *cron.Manager
	webhooks  *webhook.Manager
	purger    *Purger
}

// TaskEnded implements scheduler.Observer.
func (o taskObserver) TaskEnded(queue string, task api.EndedTask) { o.webhooks.Ended(queue, task) }

// ReservedChanged implements scheduler.Observer.
func (o taskObserver) ReservedChanged(key string, version uint64, value []byte) {
	o.flags.Follow(key, version, value)
	o.schedules.Follow(key, version, value)
	o.webhooks.Follow(key, version, value)
	o.purger.follow(key)
}

// tagFlags offers the feature flags to the scheduler.
type tagFlags struct{ *flags.Set }

// TagFlag implements scheduler.Flags.
func (f tagFlags) TagFlag(name string) scheduler.TagFlag {
	if flag := f.Get(name); flag != nil {
		return flag
	}
	return nil
}
