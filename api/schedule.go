package api

import "fmt"

// Limits of schedules.
const (
	MaxSchedules       = 10_000
	MaxScheduleSeconds = 366 * 24 * 60 * 60 // of an interval
	MaxCronBytes       = 200
)

// Schedule submits the same task again and again. Either Cron or EverySeconds says when.
type Schedule struct {
	Queue string  `json:"queue"`
	Task  NewTask `json:"task"`
	// Cron has five fields: minute, hour, day of month, month and day of week. They refer to the
	// local time in TimeZone, an IANA time zone; empty: UTC.
	Cron     string `json:"cron,omitempty"`
	TimeZone string `json:"time_zone,omitempty"`
	// EverySeconds is an interval. With a TimeZone it must be whole days, and the runs keep their
	// local time when clocks change.
	EverySeconds int `json:"every_seconds,omitempty"`
	// Start is the time before which there is no run, and from which an interval is counted; 0: the
	// time at which the schedule is created.
	Start Timestamp `json:"start,omitempty"`
	// Missed says what happens to runs that were due while no server could submit them; empty:
	// MissedLast.
	Missed MissedRuns `json:"missed,omitempty"`
	// SkipIfRunning skips a run while the task of the run before it has not ended.
	SkipIfRunning bool `json:"skip_if_running,omitempty"`
	Paused        bool `json:"paused,omitempty"`
}

// MissedRuns says what happens to missed runs of a schedule.
type MissedRuns string

// What can happen to missed runs.
const (
	MissedLast MissedRuns = "last" // only the last missed run submits its task, late
	MissedAll  MissedRuns = "all"  // all missed runs submit their tasks, late
	MissedNone MissedRuns = "none" // missed runs submit no tasks
)

// ScheduleInfo is a schedule as the server keeps it.
type ScheduleInfo struct {
	Name     string       `json:"name"`
	Version  uint64       `json:"version"` // also the ETag
	Schedule Schedule     `json:"schedule"`
	NextRun  Timestamp    `json:"next_run,omitempty"` // 0: it is paused, or never due again
	LastRun  *ScheduleRun `json:"last_run,omitempty"` // nil: there was none
	Error    string       `json:"error,omitempty"`    // why the task of NextRun could not be submitted yet
	// TimeZoneData is the version of the time zone data from which this node has computed NextRun;
	// empty: the schedule has no time zone.
	TimeZoneData string `json:"time_zone_data,omitempty"`
}

// ScheduleRun is a run of a schedule.
type ScheduleRun struct {
	At      Timestamp `json:"at"`                // when it was due
	TaskID  *TaskID   `json:"task_id,omitempty"` // nil: it was skipped
	Skipped string    `json:"skipped,omitempty"` // the reason
}

// WholeDays reports whether the interval is a number of days.
func (s *Schedule) WholeDays() bool { return s.EverySeconds%(24*60*60) == 0 }

// Check returns an error unless the schedule is valid. The error names the field and the value. It
// does not parse Cron and TimeZone.
func (s *Schedule) Check() error {
	if err := CheckName("queue", s.Queue); err != nil {
		return err
	}
	if (s.Cron == "") == (s.EverySeconds == 0) {
		return Errorf(KindUnprocessable, "cron, every_seconds: exactly one of them is needed")
	}
	if s.Cron == "" {
		if err := checkRanges("", rangeCheck{"every_seconds", s.EverySeconds, 1, MaxScheduleSeconds}); err != nil {
			return err
		}
	}
	if s.TimeZone != "" && !s.WholeDays() {
		return Errorf(KindUnprocessable, "time_zone: has no effect on every_seconds %d, only on whole days and on cron", s.EverySeconds)
	}
	if err := CheckText("cron", s.Cron, MaxCronBytes); err != nil {
		return err
	}
	if err := CheckText("time_zone", s.TimeZone, MaxNameBytes); err != nil {
		return err
	}
	if err := checkChoice("missed", string(s.Missed), "", string(MissedLast), string(MissedAll), string(MissedNone)); err != nil {
		return err
	}
	t := &s.Task
	if t.OtherQueue != "" {
		return Errorf(KindUnprocessable, "task.queue: set the queue of the schedule instead")
	}
	for _, field := range []struct {
		name  string
		given bool
	}{{"run_at", t.RunAt != 0}, {"deadline", t.Deadline != 0}, {"idempotency_key", t.IdempotencyKey != ""},
		{"depends_on", len(t.DependsOn)+len(t.DependsOnRefs) > 0}, {"ref", t.Ref != ""}} {
		if field.given {
			return Errorf(KindUnprocessable, "task.%s: cannot be the same for all runs", field.name)
		}
	}
	if err := t.Check(); err != nil {
		return fmt.Errorf("task.%w", err)
	}
	return nil
}
