package cron

import (
	"context"
	"fmt"
)

// CatchUp submits the tasks of due schedules at once, for the owner of a manual clock. It returns
// when a schedule is due next, or 0 for never. busy names a schedule that has further runs to make
// up for. A schedule with an error does not count, because it may never succeed.
func (m *Manager) CatchUp(ctx context.Context) (due int64, busy string) {
	m.checkAll(ctx)

	now := m.clock.NodeNow()
	for _, s := range m.sorted() {
		switch at := s.next.UnixMilli(); {
		case s.isDue(now) && s.Error == "":
			return 0, fmt.Sprintf("the schedule %q is due", s.name)
		case s.next.After(now) && (due == 0 || at < due):
			due = at
		}
	}
	return due, ""
}
