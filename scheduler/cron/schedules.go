// Package cron submits tasks again and again, by cron expressions or in intervals.
//
// A schedule is a document that the scheduler keeps on all nodes (see states.Follower). The leader
// alone submits tasks. It first submits a task under an idempotency key that consists of the
// schedule and the planned time, and then notes the run in the document. If the leader stops
// between these two steps, the next leader submits the task again. Because of the key, the second
// submission has no effect. So no run has two tasks, even if the clocks of the leaders differ.
package cron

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

	"golang.org/x/sync/semaphore"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
)

// Store keeps documents on all nodes. package scheduler implements it.
type Store interface {
	// PutReserved writes a document if the stored one has the version w.IfVersion, and otherwise
	// fails with CodeVersionConflict. Only the leader can write.
	PutReserved(ctx context.Context, key string, value []byte, w api.StateWrite) (api.State, error)
	DeleteReserved(ctx context.Context, key string, ifVersion *uint64) (existed bool, err error)
}

// Tasks submits tasks and finds them. package scheduler implements it.
type Tasks interface {
	Submit(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error)
	Get(ctx context.Context, id api.TaskID) (api.Task, error)
}

// Clock tells the time. package clock implements it.
type Clock interface {
	NodeNow() time.Time // decides which runs are due
	Now() int64         // of the log, in milliseconds since the Unix epoch
	Doubtful() bool     // the time has just jumped, perhaps by mistake
}

// Manager keeps schedules and submits their tasks. Any goroutine may call its methods. The methods
// that change schedules work only on the leader.
type Manager struct {
	store Store
	tasks Tasks
	clock Clock
	log   *slog.Logger

	zoneData atomic.Pointer[string] // see ZoneData

	// creating is held from the count of the schedules until a new one is stored. Only the leader
	// stores them, so two calls cannot both take the last place.
	creating *semaphore.Weighted

	mu  sync.Mutex // guards the fields below
	all map[string]*schedule
	// versions has the version of each document. It includes unreadable documents, so that Put can
	// replace them.
	versions map[string]uint64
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
	Schedule api.Schedule     `json:"schedule"`
	After    api.Timestamp    `json:"after"` // all runs up to this time were submitted or skipped
	Last     *api.ScheduleRun `json:"last,omitempty"`
	Task     *api.TaskID      `json:"task,omitempty"`  // the last task that was submitted
	Error    string           `json:"error,omitempty"` // why the next task could not be submitted yet
	// OwnStart says that the server has chosen Schedule.Start.
	OwnStart bool `json:"own_start,omitempty"`
}

type times interface {
	Next(after time.Time) time.Time
}

// keyPrefix begins the keys of documents.
const keyPrefix = "\x00schedule/"

// NewManager returns a Manager without schedules. The store must pass its documents to Follow
// before Start is called.
func NewManager(log *slog.Logger) *Manager {
	m := &Manager{log: log, creating: semaphore.NewWeighted(1), all: map[string]*schedule{}, versions: map[string]uint64{}}
	m.zoneData.Store(new(ZoneData()))
	return m
}

// Start gives the Manager the scheduler. It must be called before all other methods except Follow.
func (m *Manager) Start(store Store, tasks Tasks, clock Clock) {
	m.store, m.tasks, m.clock = store, tasks, clock
}

// Follow applies a change from the log; see states.Follower. It ignores keys that do not belong to
// schedules.
func (m *Manager) Follow(key string, version uint64, value []byte) {
	name, ok := strings.CutPrefix(key, keyPrefix)
	if !ok {
		return
	}
	var s *schedule
	if value != nil {
		var err error
		if s, err = load(name, version, value); err != nil {
			m.log.Error("a schedule cannot be read, so it submits no tasks", "schedule", name, "err", err)
		}
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if value == nil {
		delete(m.versions, name)
	} else {
		m.versions[name] = version
	}
	if s == nil {
		delete(m.all, name)
	} else {
		m.all[name] = s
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
	s.times, err = timesOf(&of)
	if err != nil || of.Paused {
		return err
	}

	s.next = s.times.Next(max(s.After, of.Start-1).Time())

	// If the zone moves a run that has just taken place to a later hour, it must not happen again.
	keepsLocalTime := of.Cron == "" && of.TimeZone != "" && of.WholeDays()
	justRan := s.Last != nil && s.Last.At == s.After
	if keepsLocalTime && justRan && s.next.Sub(s.After.Time()) < zoneShiftMax {
		s.next = s.times.Next(s.next)
	}
	return nil
}

func timesOf(s *api.Schedule) (times, error) {
	if s.Cron != "" {
		return ParseCron(s.Cron, s.TimeZone)
	}
	every := Every{Start: s.Start.Time(), Interval: time.Duration(s.EverySeconds) * time.Second}
	if s.TimeZone != "" && s.WholeDays() {
		return EveryDays(every, s.TimeZone)
	}
	return every, nil
}

func (m *Manager) get(name string) *schedule {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.all[name]
}

// sorted returns all schedules, sorted by name.
func (m *Manager) sorted() []*schedule {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.SortedFunc(maps.Values(m.all), func(a, b *schedule) int { return strings.Compare(a.name, b.name) })
}

func (m *Manager) info(s *schedule) api.ScheduleInfo {
	info := api.ScheduleInfo{Name: s.name, Version: s.version, Schedule: s.Schedule, LastRun: s.Last, Error: s.Error}
	if s.Schedule.TimeZone != "" {
		info.TimeZoneData = *m.zoneData.Load()
	}
	if !s.next.IsZero() {
		info.NextRun = api.Timestamp(s.next.UnixMilli())
	}
	return info
}

// Put creates or replaces a schedule. If ifVersion is not nil, the schedule must have this version;
// 0 means that the schedule must not exist. If the times of a schedule change, the new one does not
// make up for missed runs of the old one.
func (m *Manager) Put(ctx context.Context, name string, s api.Schedule, ifVersion *uint64) (api.ScheduleInfo, error) {
	if err := api.CheckName("schedule", name); err != nil {
		return api.ScheduleInfo{}, err
	}
	if err := s.Check(); err != nil {
		return api.ScheduleInfo{}, err
	}

	for {
		info, err := m.put(ctx, name, s, ifVersion)
		if ifVersion != nil || api.CodeOf(err) != api.CodeVersionConflict {
			return info, err
		}
		// Try again: a run or another client has changed the document at the same moment.
	}
}

// put is one attempt of Put. The log accepts its document only if the schedule from which put has
// made it is still the present one.
func (m *Manager) put(ctx context.Context, name string, s api.Schedule, ifVersion *uint64) (api.ScheduleInfo, error) {
	m.mu.Lock()
	old := m.all[name]
	oldVersion := m.versions[name]
	m.mu.Unlock()
	if ifVersion != nil && *ifVersion != oldVersion {
		return api.ScheduleInfo{}, api.Refuse(api.KindConflict, api.CodeVersionConflict,
			"schedule %q has version %d, not %d", name, oldVersion, *ifVersion)
	}

	d := nextDocument(old, s, api.Timestamp(m.clock.NodeNow().UnixMilli()))
	if _, err := timesOf(&d.Schedule); err != nil {
		return api.ScheduleInfo{}, err
	}

	if old == nil {
		if err := m.creating.Acquire(ctx, 1); err != nil {
			return api.ScheduleInfo{}, err
		}
		defer m.creating.Release(1)
		if !m.hasRoomFor(name) {
			return api.ScheduleInfo{}, api.Errorf(api.KindLimited, "there are %d schedules already", api.MaxSchedules)
		}
	}
	version, value, err := m.write(ctx, name, d, &oldVersion)
	if err != nil {
		return api.ScheduleInfo{}, err
	}

	written, err := load(name, version, value)
	if err != nil {
		return api.ScheduleInfo{}, err
	}
	return m.info(written), nil
}

// hasRoomFor reports whether a schedule exists, or may be added.
func (m *Manager) hasRoomFor(name string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.all[name] != nil || len(m.all) < api.MaxSchedules
}

// nextDocument returns the document in which s replaces a schedule. old is nil for a new one.
func nextDocument(old *schedule, s api.Schedule, now api.Timestamp) document {
	d := document{Schedule: s, After: now, OwnStart: s.Cron == "" && s.Start == 0}
	if d.OwnStart {
		d.Schedule.Start = now
	}
	if old == nil {
		return d
	}

	if d.OwnStart && old.Schedule.EverySeconds == s.EverySeconds { // the same interval goes on
		d.Schedule.Start = old.Schedule.Start
		d.OwnStart = old.OwnStart
	}
	if sameTimes(&d.Schedule, &old.Schedule) { // a run may be due: many programs declare their schedules at each start
		d.After = old.After
	}
	d.Last = old.Last
	d.Task = old.Task
	return d
}

// sameTimes reports whether two schedules have the same runs.
func sameTimes(a, b *api.Schedule) bool {
	return a.Cron == b.Cron && a.TimeZone == b.TimeZone && a.EverySeconds == b.EverySeconds && a.Start == b.Start &&
		!a.Paused && !b.Paused
}

func (m *Manager) write(ctx context.Context, name string, d document, ifVersion *uint64) (version uint64, value []byte, err error) {
	if value, err = json.Marshal(d); err != nil {
		return 0, nil, err
	}
	state, err := m.store.PutReserved(ctx, keyPrefix+name, value, api.StateWrite{IfVersion: ifVersion})
	return state.Version, value, err
}

// Delete deletes a schedule and reports whether there was one. Its tasks remain.
func (m *Manager) Delete(ctx context.Context, name string, ifVersion *uint64) (existed bool, err error) {
	if err := api.CheckName("schedule", name); err != nil {
		return false, err
	}
	return m.store.DeleteReserved(ctx, keyPrefix+name, ifVersion)
}

// Info returns a schedule, or an error with CodeScheduleNotFound.
func (m *Manager) Info(name string) (api.ScheduleInfo, error) {
	if s := m.get(name); s != nil {
		return m.info(s), nil
	}
	return api.ScheduleInfo{}, api.Refuse(api.KindNotFound, api.CodeScheduleNotFound, "there is no schedule %q", name)
}

// Infos returns all schedules, sorted by name.
func (m *Manager) Infos() []api.ScheduleInfo {
	infos := []api.ScheduleInfo{}
	for _, s := range m.sorted() {
		infos = append(infos, m.info(s))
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

// Run submits the tasks of due schedules until ctx ends. Call it while this node leads.
func (m *Manager) Run(ctx context.Context) {
	for range service.Ticks(ctx, checkInterval) {
		m.checkAll(ctx)
	}
}

// WatchZones follows updates of the time zone data until ctx ends. Every node calls it, because
// every node shows the next runs of schedules.
func (m *Manager) WatchZones(ctx context.Context) {
	for range service.Ticks(ctx, zonesInterval) {
		m.followZones(ZoneData())
	}
}

// checkAll checks the schedules that are due, at most checksMax at a time.
func (m *Manager) checkAll(ctx context.Context) {
	var checks sync.WaitGroup
	defer checks.Wait()
	permits := make(chan struct{}, checksMax)
	for _, s := range m.sorted() {
		if ctx.Err() != nil {
			return
		}
		if now := m.clock.NodeNow(); !s.isDue(now) && !m.fromFuture(s, now) {
			continue
		}
		permits <- struct{}{}
		checks.Go(func() {
			service.Do(m.log, func() { m.check(ctx, s) })
			<-permits
		})
	}
}

// followZones computes the next runs again if the time zone data has changed.
func (m *Manager) followZones(data string) {
	if *m.zoneData.Swap(&data) == data {
		return
	}
	for _, old := range m.sorted() {
		s := &schedule{document: old.document, name: old.name, version: old.version}
		if s.plan() != nil {
			continue // its zone is gone from the data, so it keeps the old rules
		}
		m.mu.Lock()
		if m.all[s.name] == old {
			m.all[s.name] = s
		}
		m.mu.Unlock()
	}
}

func (s *schedule) isDue(now time.Time) bool { return !s.next.IsZero() && !s.next.After(now) }

// fromFuture reports whether a schedule has last run by a clock that was ahead. The node's time
// alone does not show that, because the node may be wrong now.
func (m *Manager) fromFuture(s *schedule, now time.Time) bool {
	return int64(s.After) > max(now.UnixMilli(), m.clock.Now())+aheadMax.Milliseconds()
}

// check submits the tasks for the due runs of a schedule. If that fails, check stores the reason,
// and the next check tries again.
func (m *Manager) check(ctx context.Context, s *schedule) {
	now := m.clock.NodeNow()
	switch {
	case m.fromFuture(s, now):
		d := s.document
		d.After = api.Timestamp(now.UnixMilli())
		if d.OwnStart {
			d.Schedule.Start = min(d.Schedule.Start, d.After)
		}
		_, _, _ = m.write(ctx, s.name, d, &s.version) // the next check tries again
		return
	case s.Schedule.Missed == api.MissedAll && now.Sub(s.next) > missedAfter && m.clock.Doubtful():
		return // a wrong clock would start all runs of the skipped time
	}
	for n := 0; n < runsPerCheck && s.isDue(now); n++ {
		d, err := m.run(ctx, s, now)
		if err != nil {
			m.note(ctx, s, err)
			return
		}
		version, value, err := m.write(ctx, s.name, d, &s.version)
		if err != nil {
			return // if somebody has changed the schedule, the next check uses the new one
		}
		if s, err = load(s.name, version, value); err != nil {
			return // Follow has logged it
		}
	}
}

// note stores why a schedule cannot submit its task, and logs it once.
func (m *Manager) note(ctx context.Context, s *schedule, err error) {
	if ctx.Err() != nil || api.CodeOf(err) == api.CodeNotLeader || err.Error() == s.Error {
		return
	}
	d := s.document
	d.Error = err.Error()
	if _, _, writeErr := m.write(ctx, s.name, d, &s.version); writeErr == nil {
		m.log.Warn("cannot submit the task of a schedule, trying again", "schedule", s.name, "err", err)
	}
}

// run submits the task of a run that is due, or skips the run. It returns the document to store
// afterwards.
func (m *Manager) run(ctx context.Context, s *schedule, now time.Time) (document, error) {
	at := s.due(now)
	run := api.ScheduleRun{At: api.Timestamp(at.UnixMilli())}
	var err error
	if run.Skipped, err = m.reasonToSkip(ctx, s, at, now); err == nil && run.Skipped == "" {
		run.TaskID, run.Skipped, err = m.submit(ctx, s, run.At)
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
	if s.Schedule.Missed == api.MissedAll || now.Sub(s.next) <= missedAfter {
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
func (m *Manager) reasonToSkip(ctx context.Context, s *schedule, at, now time.Time) (string, error) {
	if s.Schedule.Missed == api.MissedNone && now.Sub(at) > missedAfter {
		return "missed", nil
	}
	if !s.Schedule.SkipIfRunning || s.Task == nil {
		return "", nil
	}
	task, err := m.tasks.Get(ctx, *s.Task)
	switch {
	case api.CodeOf(err) == api.CodeTaskNotFound: // it ended long ago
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
func (m *Manager) submit(ctx context.Context, s *schedule, at api.Timestamp) (id *api.TaskID, skipped string, err error) {
	task := s.Schedule.Task
	task.IdempotencyKey = fmt.Sprintf("schedule %s %d", s.name, at)
	submitted, err := m.tasks.Submit(ctx, s.Schedule.Queue, []api.NewTask{task})
	if err == nil {
		err = submitted[0].Err
	}
	switch {
	case api.CodeOf(err) == api.CodeKeyReused:
		return nil, "its task was submitted before the schedule changed", nil
	case err != nil:
		return nil, "", err
	}
	return &submitted[0].TaskID, "", nil
}
