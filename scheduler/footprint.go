package scheduler

import (
	"maps"
	"slices"
	"sync/atomic"
	"unsafe"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/taskindex"
)

// This file counts the memory of unfinished tasks, and keeps it small.
//
// A durable task gives up memory in two steps, once readers can see its rows:
//
//   - It spills: its payload, its metadata and its idempotency key are only in the body's row.
//   - It shares its details with the tasks that have the same ones. Tasks of a batch job mostly
//     differ only in what spills and in their times. Each then takes about 320 bytes.
//
// Only waiting tasks can share. Code that changes the details of such a task must call unshare
// first. Starting an attempt and ending a task do that themselves. The history of a task spills
// too; see history.go.
//
// Replicas may differ in which tasks spill or share, so neither may influence a row.

// These are estimates of memory in bytes. TestFootprint compares them with the heap.
const (
	// placeBytes is for a task's entries in state.tasks, whose table may be half empty, and in two
	// sorted lists: the queued and the ready tasks, or the timers.
	placeBytes = 56 + 2*26
	// detailsBytes is the size of details, as the allocator rounds it.
	detailsBytes = 640
	// laneBytes is for the lane of a fairness key in the ready queue.
	laneBytes = 384
	// linkBytes is for the entries that tie a task to a dependency or a run, or to its shared details.
	linkBytes = 128
	// comparisonBytes is for the agents with which a vector was compared.
	comparisonBytes = 512
	// stringBytes is for the header of a string in a list.
	stringBytes = 16
)

const (
	// Tasks spill while they take more than 1/wholeShare of the memory limit together, or more than
	// wholeBytesMax.
	wholeShare    = 64
	wholeBytesMax = 128 << 20

	// A Go map never shrinks. So state.tasks is copied once it has lost all but 1/shrinkShare of at
	// least shrinkTasksMin tasks.
	shrinkShare    = 8
	shrinkTasksMin = 1 << 16
)

// wholeBytes returns the memory that tasks may take before they spill. A limit of 0 means none.
func wholeBytes(memoryLimit int64) int64 {
	if memoryLimit <= 0 {
		return wholeBytesMax
	}
	return min(memoryLimit/wholeShare, wholeBytesMax)
}

// footprint is the memory of the unfinished tasks of a state.
type footprint struct {
	published atomic.Int64 // bytes, for those who do not hold the state's lock

	bytes     int64
	byTenant  room                // the part of bytes that is not for histories
	shared    map[string]*sharing // by sharing.key
	histories map[string]*history // the shared ones, by appendHistoryKey
	spilling  []*task             // see spillSoon
	tasksMax  int                 // the most tasks that state.tasks has had
	key       []byte              // a buffer
}

// sharing describes details that are shared.
type sharing struct {
	state   *state
	key     string // the encoded queue, submission and terms
	details *details
	tasks   int
}

// MemoryBytes returns about how much memory the tasks take, including the ended tasks of queues in
// memory. It never waits.
func (s *Scheduler) MemoryBytes() int64 { return s.state.footprint.published.Load() }

// admit returns an error if the server has no memory for further tasks; see Options.Admit.
func (s *Scheduler) admit() error {
	if s.o.Admit == nil {
		return nil
	}
	return s.o.Admit()
}

// admitNew is like admit, but does not refuse a quiet tenant because others have filled the memory.
func (s *Scheduler) admitNew(queue string, tasks ...api.NewTask) error {
	if !s.memoryShort() {
		return s.admit()
	}

	bytes, tenants := 0, map[string]bool{}
	for i := range tasks {
		bytes += newTaskBytes(&tasks[i])
		tenants[tenantOf(queue, tasks[i].FairnessKey)] = true
	}
	if s.fitsReserve(bytes, slices.Collect(maps.Keys(tenants))...) {
		return nil
	}
	return s.admit()
}

// admitRedrive is admitNew for a tenant's dead letters. They count as small tasks.
func (s *Scheduler) admitRedrive(tenant string, tasks int) error {
	bytes := max(tasks, 1) * newTaskBytes(&api.NewTask{FairnessKey: tenant})
	if tenant != "" && s.memoryShort() && s.fitsReserve(bytes, tenant) {
		return nil
	}
	return s.admit()
}

// fitsReserve reports whether each of some tenants stays within its fair share of a reserve if it
// gets further bytes. The reserve is as large as state.wholeBytes. The memory limit has room for
// it, because it also has room for the children of running tasks.
func (s *Scheduler) fitsReserve(bytes int, tenants ...string) bool {
	s.state.Lock()
	defer s.state.Unlock()

	used, reserve := &s.state.footprint.byTenant, int(s.state.wholeBytes)
	if used.total < 2*reserve { // other teams have filled the memory, and each could ask for a reserve
		return false
	}

	exceeds := func(tenant string) bool { return !used.fits(tenant, bytes, reserve) }
	return !slices.ContainsFunc(tenants, exceeds)
}

// newTaskBytes estimates the memory that a task will take.
func newTaskBytes(n *api.NewTask) int {
	return detailsBytes + placeBytes + submissionBytes(n) + (2+len(n.Tags))*taskindex.ListBytes
}

func (s *Scheduler) memoryShort() bool { return s.o.MemoryShort != nil && s.o.MemoryShort() }

// publishFootprint updates the result of MemoryBytes after tasks have changed.
func (s *state) publishFootprint() {
	f := &s.footprint
	f.published.Store(f.bytes + int64(s.volatile.bytes))

	f.tasksMax = max(f.tasksMax, len(s.tasks))
	if f.tasksMax >= shrinkTasksMin && len(s.tasks) < f.tasksMax/shrinkShare {
		left := make(map[api.TaskID]*task, len(s.tasks))
		maps.Copy(left, s.tasks)
		s.tasks, f.tasksMax = left, len(left)
	}
}

// measure counts the present memory of an unfinished task.
func (s *state) measure(t *task) {
	if t.sharing == nil { // shared details do not change
		s.charge(t.details, t.ownBytes()+t.details.bytes()+t.journalBytes())
	}
	if t.sharers == 0 {
		s.chargeHistory(t.history, t.history.bytes()+t.bytesPerTask())
	}
}

// charge replaces the bytes that are counted for details.
func (s *state) charge(d *details, bytes int) {
	s.footprint.add(d, bytes-d.charged)
	d.charged = bytes
}

// add counts bytes for the tenant of some details.
func (f *footprint) add(d *details, bytes int) {
	if bytes != 0 {
		f.bytes += int64(bytes)
		f.byTenant.add(tenantOf(d.queue.name, d.new.FairnessKey), bytes)
	}
}

// ownBytes returns the memory that a task takes even if it shares its details.
func (t *task) ownBytes() int {
	return int(unsafe.Sizeof(*t)) + placeBytes + (1+t.termLists())*taskindex.EntryBytes
}

// termLists returns in how many lists of its queue a task is, besides those for its status and its
// agent.
func (d *details) termLists() int {
	lists := len(d.terms) + len(d.new.Tags)
	for _, label := range [...]string{d.new.Type, d.new.FairnessKey} {
		if label != "" {
			lists++
		}
	}
	return lists
}

// bytes returns the memory of details. It assumes that no other task is in the same lists.
func (d *details) bytes() int {
	return detailsBytes + submissionBytes(&d.new) + d.termLists()*taskindex.ListBytes
}

// journalBytes returns the memory of the journal of a task that is only in memory.
func (t *task) journalBytes() int {
	w := t.Work
	if t.rows == nil || w == nil {
		return 0
	}
	return w.StepBytes + w.Stream.Bytes + w.Log.Bytes + w.Steps*linkBytes
}

func submissionBytes(n *api.NewTask) int {
	bytes := len(n.Type) + len(n.AgentID) + len(n.FairnessKey) + len(n.IdempotencyKey) + len(n.TraceParent) + len(n.Text)
	for _, list := range [...][]string{n.Tags, n.StateRefs} {
		for _, item := range list {
			bytes += stringBytes + len(item)
		}
	}
	bytes += 4*len(n.Vector) + len(n.Parts)

	// The payload and the metadata are parts of the encoded body, which has the other fields again.
	if content := len(n.Payload) + len(n.Metadata); content > 0 {
		bytes += bytes + content
	}
	bytes += bytes / 8 // the allocator rounds up

	bytes += len(n.DependsOn) * linkBytes
	if len(n.Vector) > 0 {
		bytes += comparisonBytes
	}
	if n.Parts != "" {
		bytes += 4 * len(n.Vector) // the best part
	}
	if n.FairnessKey != "" {
		bytes += laneBytes
	}
	return bytes
}

// spills reports whether a task should give up memory: because it is large, because it waits beyond
// the queue's max_depth, or because all tasks together take much.
func (s *state) spills(t *task) bool {
	q := t.queue
	large := len(t.new.Payload)+len(t.new.Metadata) > commands.LargeBodyBytes
	return q.durable() && (large || q.waiting() > q.config.MaxDepth || s.footprint.bytes > s.wholeBytes)
}

// spillSoon spills a task, if it should, as soon as readers can see its rows.
func (s *state) spillSoon(t *task) {
	if s.spills(t) {
		s.footprint.spilling = append(s.footprint.spilling, t)
	}
}

// spillCommitted does the work of spillSoon. Readers must see the rows of all applied entries.
func (s *state) spillCommitted() {
	for _, t := range s.footprint.spilling {
		if !t.Status.Terminal() {
			s.spill(t)
		}
	}
	s.footprint.spilling = nil
}

// spill drops the large fields of an unfinished task, and shares the others if possible.
func (s *state) spill(t *task) {
	if t.sharing == nil {
		t.new.Payload, t.new.Metadata, t.new.IdempotencyKey = nil, nil, ""
		t.spilled = true
		if t.mayShare() {
			s.share(t)
		}
	}

	s.spillHistory(t)
	s.measure(t)
}

// mayShare reports whether a task's details have nothing but its submission and its terms, and stay
// like that while it waits.
func (t *task) mayShare() bool {
	plain := len(t.new.Vector) == 0 && len(t.new.DependsOn) == 0
	return plain && t.Status != api.TaskRunning && t.chosenBy == nil
}

// share replaces the details of a task by equal shared details. If there are none, it offers the
// task's details to later tasks.
func (s *state) share(t *task) {
	f := &s.footprint
	s.charge(t.details, 0)
	t.hasTurn = "" // the next reservation decides that again

	f.key = t.appendSharingKey(f.key[:0])
	found := f.shared[string(f.key)]
	if found == nil {
		found = &sharing{state: s, key: string(f.key), details: t.details}
		f.shared[found.key] = found
		t.sharing = found
		s.charge(t.details, t.details.bytes()+linkBytes+len(found.key))
	}

	found.tasks++
	t.details = found.details
	f.add(t.details, t.ownBytes())
}

func (d *details) appendSharingKey(key []byte) []byte {
	key = binary.AppendUvarint(key, d.queue.id)
	key = commands.AppendBody(key, &d.new)
	for _, term := range d.terms {
		key = append(key, term[:]...)
	}
	return key
}

// unshare gives a task its own details, so that the caller may change them. After the next commit,
// the task shares them again if it can.
func (t *task) unshare() {
	was := t.sharing
	if was == nil {
		return
	}
	s, f := was.state, &was.state.footprint

	f.add(t.details, -t.ownBytes())
	t.details = new(*was.details)
	t.sharing, t.charged = nil, 0
	s.measure(t)
	f.spilling = append(f.spilling, t)

	was.tasks--
	if was.tasks == 0 {
		delete(f.shared, was.key)
		s.charge(was.details, 0)
	}
}

// loadSpilled reads the fields that spill has dropped.
func (s *state) loadSpilled(t *api.Task) error {
	row, ok, err := s.store.Row(commands.TableBody, t.ID[:])
	if err != nil || !ok {
		return err // deleted in the meantime, or only in memory
	}

	n, err := commands.DecodeBody(row)
	t.Payload, t.Metadata, t.IdempotencyKey = n.Payload, n.Metadata, n.IdempotencyKey
	return err
}
