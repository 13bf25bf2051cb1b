// Package schedules submits tasks again and again, by cron expressions or in intervals.
//
// A schedule is a document that the scheduler keeps on all nodes (see states.Follower). The leader
// alone submits tasks. It first submits a task under an idempotency key that consists of the
// schedule and the planned time, and then notes the run in the document. If the leader stops
// between these two steps, the next leader submits the task again. Because of the key, the second
// submission has no effect. So no run has two tasks, even if the clocks of the leaders differ.
package schedules

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/schedules/recurrence"
)

// Store keeps documents on all nodes. package scheduler implements it.
type Store interface {
	// PutReserved writes a document if the stored one has the version w.IfVersion, and otherwise
	// fails with CodeVersionConflict. Only the leader can write.
	PutReserved(ctx context.Context, key string, value []byte, w vectord.StateWrite) (vectord.State, error)
	DeleteReserved(ctx context.Context, key string, ifVersion *uint64) (existed bool, err error)
}

// Tasks submits tasks and finds them. package scheduler implements it.
type Tasks interface {
	Submit(ctx context.Context, queue string, tasks []vectord.NewTask) ([]vectord.Submitted, error)
	Task(id vectord.TaskID) (vectord.Task, error)
}

// Clock tells the time. package clock implements it.
type Clock interface {
	NodeNow() time.Time // decides which runs are due
	Now() int64         // of the log, in milliseconds since the Unix epoch
	Doubtful() bool     // the time has just jumped, perhaps by mistake
}

// Keeper keeps schedules and submits their tasks. Any goroutine may call its methods. The methods
// that change schedules work only on the leader.
type Keeper struct {
	store Store
	tasks Tasks
	clock Clock
	log   *slog.Logger

	zoneData atomic.Pointer[string] // see recurrence.ZoneData

	mu  sync.Mutex // guards all
	all map[string]*schedule
}

// schedule is a schedule in memory. It is immutable; a change replaces it.
type schedule struct {
	document
	name    string
	version uint64
	times   times
	next    time.Time // zero: it is never due again
}

// document is what the store keeps of a schedule.
type document struct {
	Schedule vectord.Schedule     `json:"schedule"`
	After    vectord.Timestamp    `json:"after"` // all runs up to this time were submitted or skipped
	Last     *vectord.ScheduleRun `json:"last,omitempty"`
	Task     *vectord.TaskID      `json:"task,omitempty"`  // the last task that was submitted
	Error    string               `json:"error,omitempty"` // why the next task could not be submitted yet
	// OwnStart says that the server has chosen Schedule.Start.
	OwnStart bool `json:"own_start,omitempty"`
}

type times interface {
	Next(after time.Time) time.Time
}

// keyPrefix begins the keys of documents.
const keyPrefix = "\x00schedule/"

// NewKeeper returns a Keeper without schedules. The store must pass its documents to Follow before
// Start is called.
func NewKeeper(log *slog.Logger) *Keeper {
	k := &Keeper{log: log, all: map[string]*schedule{}}
	k.zoneData.Store(new(recurrence.ZoneData()))
	return k
}

// Start gives the Keeper the scheduler. It must be called before all other methods except Follow.
func (k *Keeper) Start(store Store, tasks Tasks, clock Clock) {
	k.store, k.tasks, k.clock = store, tasks, clock
}

// Follow applies a change from the log; see states.Follower. It ignores keys that do not belong to
// schedules.
func (k *Keeper) Follow(key string, version uint64, value []byte) {
	name, ok := strings.CutPrefix(key, keyPrefix)
	if !ok {
		return
	}
	var s *schedule
	if value != nil {
		var err error
		if s, err = load(name, version, value); err != nil {
			k.log.Error("a schedule cannot be read, so it submits no tasks", "schedule", name, "err", err)
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if s == nil {
		delete(k.all, name)
	} else {
		k.all[name] = s
	}
}

func load(name string, version uint64, value []byte) (*schedule, error) {
	s := &schedule{name: name, version: version}
	if err := json.Unmarshal(value, &s.document); err != nil {
		return nil, err
	}
	if err := s.plan(); err != nil {
		return nil, err
	}
	return s, nil
}

// zoneShiftMax is more than any change of clocks between summer and winter.
const zoneShiftMax = 3 * time.Hour

// plan sets s.times and s.next.
func (s *schedule) plan() (err error) {
	of := s.Schedule
	// Earlier versions stored the time zone of an interval without checking or using it.
	if s.times, err = timesOf(&of); err != nil && of.Cron == "" {
		of.TimeZone = ""
		s.times, err = timesOf(&of)
	}
	if err != nil || of.Paused {
		return err
	}
	s.next = s.times.Next(max(s.After, of.Start-1).Time())
	// If the zone moves a run that has just taken place to a later hour, it must not happen again.
	if of.Cron == "" && of.TimeZone != "" && of.WholeDays() && s.Last != nil && s.Last.At == s.After &&
		s.next.Sub(s.After.Time()) < zoneShiftMax {
		s.next = s.times.Next(s.next)
	}
	return nil
}

func timesOf(s *vectord.Schedule) (times, error) {
	if s.Cron != "" {
		return recurrence.ParseCron(s.Cron, s.TimeZone)
	}
	every := recurrence.Every{Start: s.Start.Time(), Interval: time.Duration(s.EverySeconds) * time.Second}
	if s.TimeZone != "" && s.WholeDays() {
		return recurrence.EveryDays(every, s.TimeZone)
	}
	return every, nil
}

func (k *Keeper) get(name string) *schedule {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.all[name]
}

// sorted returns all schedules, sorted by name.
func (k *Keeper) sorted() []*schedule {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.SortedFunc(maps.Values(k.all), func(a, b *schedule) int { return strings.Compare(a.name, b.name) })
}

func (k *Keeper) info(s *schedule) vectord.ScheduleInfo {
	info := vectord.ScheduleInfo{Name: s.name, Version: s.version, Schedule: s.Schedule, LastRun: s.Last, Error: s.Error}
	if s.Schedule.TimeZone != "" {
		info.TimeZoneData = *k.zoneData.Load()
	}
	if !s.next.IsZero() {
		info.NextRun = vectord.Timestamp(s.next.UnixMilli())
	}
	return info
}

// Put creates or replaces a schedule. If ifVersion is not nil, the schedule must have this version;
// 0 means that the schedule must not exist. If the times of a schedule change, the new one does not
// make up for missed runs of the old one.
func (k *Keeper) Put(ctx context.Context, name string, s vectord.Schedule, ifVersion *uint64) (vectord.ScheduleInfo, error) {
	if err := cmp.Or(vectord.CheckName("schedule", name), s.Check()); err != nil {
		return vectord.ScheduleInfo{}, err
	}
	for {
		info, err := k.put(ctx, name, s, ifVersion)
		if ifVersion != nil || vectord.CodeOf(err) != vectord.CodeVersionConflict {
			return info, err
		}
		// Try again: a run was stored in the document at the same moment.
	}
}

func (k *Keeper) put(ctx context.Context, name string, s vectord.Schedule, ifVersion *uint64) (vectord.ScheduleInfo, error) {
	now, old := vectord.Timestamp(k.clock.NodeNow().UnixMilli()), k.get(name)
	k.mu.Lock()
	count := len(k.all)
	k.mu.Unlock()
	if old == nil && count >= vectord.MaxSchedules {
		return vectord.ScheduleInfo{}, vectord.Errorf(vectord.KindLimited, "there are %d schedules already", vectord.MaxSchedules)
	}
	ownStart := s.Cron == "" && s.Start == 0
	if ownStart {
		s.Start = now
		if old != nil && old.Schedule.EverySeconds == s.EverySeconds {
			s.Start, ownStart = old.Schedule.Start, old.OwnStart // the same interval goes on
		}
	}
	if _, err := timesOf(&s); err != nil {
		return vectord.ScheduleInfo{}, err
	}
	d := document{Schedule: s, After: now, OwnStart: ownStart}
	if old != nil {
		d.Last, d.Task = old.Last, old.Task
		if sameTimes(&s, &old.Schedule) { // a run may be due: many programs declare their schedules at each start
			d.After = old.After
		}
		ifVersion = cmp.Or(ifVersion, &old.version)
	}
	version, value, err := k.write(ctx, name, d, ifVersion)
	if err != nil {
		return vectord.ScheduleInfo{}, err
	}
	written, err := load(name, version, value)
	if err != nil {
		return vectord.ScheduleInfo{}, err
	}
	return k.info(written), nil
}

// sameTimes reports whether two schedules have the same runs.
func sameTimes(a, b *vectord.Schedule) bool {
	return a.Cron == b.Cron && a.TimeZone == b.TimeZone && a.EverySeconds == b.EverySeconds && a.Start == b.Start &&
		!a.Paused && !b.Paused
}

func (k *Keeper) write(ctx context.Context, name string, d document, ifVersion *uint64) (version uint64, value []byte, err error) {
	if value, err = json.Marshal(d); err != nil {
		return 0, nil, err
	}
	state, err := k.store.PutReserved(ctx, keyPrefix+name, value, vectord.StateWrite{IfVersion: ifVersion})
	return state.Version, value, err
}

// Delete deletes a schedule and reports whether there was one. Its tasks remain.
func (k *Keeper) Delete(ctx context.Context, name string, ifVersion *uint64) (existed bool, err error) {
	if err := vectord.CheckName("schedule", name); err != nil {
		return false, err
	}
	return k.store.DeleteReserved(ctx, keyPrefix+name, ifVersion)
}

// Info returns a schedule, or an error with CodeScheduleNotFound.
func (k *Keeper) Info(name string) (vectord.ScheduleInfo, error) {
	if s := k.get(name); s != nil {
		return k.info(s), nil
	}
	return vectord.ScheduleInfo{}, vectord.Refuse(vectord.KindNotFound, vectord.CodeScheduleNotFound, "there is no schedule %q", name)
}

// Infos returns all schedules, sorted by name.
func (k *Keeper) Infos() []vectord.ScheduleInfo {
	infos := []vectord.ScheduleInfo{}
	for _, s := range k.sorted() {
		infos = append(infos, k.info(s))
	}
	return infos
}

const (
	// checkInterval is how often the leader looks for runs that are due.
	checkInterval = time.Second

	// aheadMax is how far the last run of a schedule may be in the future, because clocks differ.
	aheadMax = 10 * time.Second

	// zonesInterval is how often each node looks whether the time zone data was updated.
	zonesInterval = time.Minute

	// checksMax is how many schedules submit their tasks at the same time. They share the writes of
	// the log.
	checksMax = 64

	// runsPerCheck limits the runs that a schedule makes up for before other schedules get their
	// turn.
	runsPerCheck = 50
)

// Run submits tasks whenever leading returns true. It returns when ctx ends.
func (k *Keeper) Run(ctx context.Context, leading func() bool) {
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	zonesChecked := time.Now()
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		if time.Since(zonesChecked) >= zonesInterval {
			zonesChecked = time.Now()
			k.followZones(recurrence.ZoneData())
		}
		var checks sync.WaitGroup
		places := make(chan struct{}, checksMax)
		for _, s := range k.sorted() {
			if ctx.Err() != nil || !leading() {
				break
			}
			if now := k.clock.NodeNow(); !s.isDue(now) && !k.fromFuture(s, now) {
				continue
			}
			places <- struct{}{}
			checks.Go(func() {
				k.check(ctx, s)
				<-places
			})
		}
		checks.Wait()
	}
}

// followZones computes the next runs again if the time zone data has changed.
func (k *Keeper) followZones(data string) {
	if *k.zoneData.Swap(&data) == data {
		return
	}
	for _, old := range k.sorted() {
		s := &schedule{document: old.document, name: old.name, version: old.version}
		if s.plan() != nil {
			continue // its zone is gone from the data, so it keeps the old rules
		}
		k.mu.Lock()
		if k.all[s.name] == old {
			k.all[s.name] = s
		}
		k.mu.Unlock()
	}
}

func (s *schedule) isDue(now time.Time) bool { return !s.next.IsZero() && !s.next.After(now) }

// fromFuture reports whether a schedule has last run by a clock that was ahead. The node's time
// alone does not show that, because the node may be wrong now.
func (k *Keeper) fromFuture(s *schedule, now time.Time) bool {
	return int64(s.After) > max(now.UnixMilli(), k.clock.Now())+aheadMax.Milliseconds()
}

// check submits the tasks for the due runs of a schedule. If that fails, check stores the reason,
// and the next check tries again.
func (k *Keeper) check(ctx context.Context, s *schedule) {
	now := k.clock.NodeNow()
	switch {
	case k.fromFuture(s, now):
		d := s.document
		if d.After = vectord.Timestamp(now.UnixMilli()); d.OwnStart {
			d.Schedule.Start = min(d.Schedule.Start, d.After)
		}
		_, _, _ = k.write(ctx, s.name, d, &s.version) // the next check tries again
		return
	case s.Schedule.Missed == vectord.MissedAll && now.Sub(s.next) > missedAfter && k.clock.Doubtful():
		return // a wrong clock would start all runs of the skipped time
	}
	for n := 0; n < runsPerCheck && s.isDue(now); n++ {
		d, err := k.run(ctx, s, now)
		if err != nil {
			k.note(ctx, s, err)
			return
		}
		version, value, err := k.write(ctx, s.name, d, &s.version)
		if err != nil {
			return // if somebody has changed the schedule, the next check uses the new one
		}
		if s, err = load(s.name, version, value); err != nil {
			return // Follow has logged it
		}
	}
}

// note stores why a schedule cannot submit its task, and logs it once.
func (k *Keeper) note(ctx context.Context, s *schedule, err error) {
	if ctx.Err() != nil || vectord.CodeOf(err) == vectord.CodeNotLeader || err.Error() == s.Error {
		return
	}
	d := s.document
	d.Error = err.Error()
	if _, _, writeErr := k.write(ctx, s.name, d, &s.version); writeErr == nil {
		k.log.Warn("cannot submit the task of a schedule, trying again", "schedule", s.name, "err", err)
	}
}

// run submits the task of a run that is due, or skips the run. It returns the document to store
// afterwards.
func (k *Keeper) run(ctx context.Context, s *schedule, now time.Time) (document, error) {
	at := s.due(now)
	run := vectord.ScheduleRun{At: vectord.Timestamp(at.UnixMilli())}
	var err error
	if run.Skipped, err = k.reasonToSkip(s, at, now); err == nil && run.Skipped == "" {
		run.TaskID, run.Skipped, err = k.submit(ctx, s, run.At)
	}
	return document{Schedule: s.Schedule, After: run.At, Last: &run, Task: cmp.Or(run.TaskID, s.Task),
		OwnStart: s.OwnStart}, err
}

// missedAfter is how late a run may be before it counts as missed. A new leader needs some seconds,
// and a busy one may be late too.
const missedAfter = time.Minute

// due returns the run that is to be submitted or skipped now. Usually that is s.next. If s.next was
// missed, and the schedule does not make up for all missed runs, due returns the last run before
// now.
func (s *schedule) due(now time.Time) time.Time {
	if s.Schedule.Missed == vectord.MissedAll || now.Sub(s.next) <= missedAfter {
		return s.next
	}
	last := s.next
	// Look back from now in growing steps, because there may be very many runs since s.next.
	for back := time.Minute; ; back *= 8 {
		from := now.Add(-back)
		if from.Before(s.next) {
			from = s.next
		}
		found := false
		for at := s.times.Next(from); !at.IsZero() && !at.After(now); at = s.times.Next(at) {
			last, found = at, true
		}
		if found || from.Equal(s.next) {
			return last
		}
	}
}

// reasonToSkip returns why a run submits no task, or "" if the run submits one.
func (k *Keeper) reasonToSkip(s *schedule, at, now time.Time) (string, error) {
	if s.Schedule.Missed == vectord.MissedNone && now.Sub(at) > missedAfter {
		return "missed", nil
	}
	if !s.Schedule.SkipIfRunning || s.Task == nil {
		return "", nil
	}
	task, err := k.tasks.Task(*s.Task)
	switch {
	case vectord.CodeOf(err) == vectord.CodeTaskNotFound: // it ended long ago
		return "", nil
	case err != nil:
		return "", err
	case !task.Status.Terminal():
		return fmt.Sprintf("task %s is still %s", task.ID, task.Status), nil
	}
	return "", nil
}

// submit submits the task of a run, unless that has already happened. If the run gets no task, the
// second result is the reason.
func (k *Keeper) submit(ctx context.Context, s *schedule, at vectord.Timestamp) (id *vectord.TaskID, skipped string, err error) {
	task := s.Schedule.Task
	task.IdempotencyKey = fmt.Sprintf("schedule %s %d", s.name, at)
	submitted, err := k.tasks.Submit(ctx, s.Schedule.Queue, []vectord.NewTask{task})
	if err == nil {
		err = submitted[0].Err
	}
	switch {
	case vectord.CodeOf(err) == vectord.CodeKeyReused:
		return nil, "its task was submitted before the schedule changed", nil
	case err != nil:
		return nil, "", err
	}
	return &submitted[0].TaskID, "", nil
}
