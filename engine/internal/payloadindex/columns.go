package payloadindex

import (
	"container/list"
	"context"
	"slices"
	"sync"

	"github.com/RoaringBitmap/roaring/v2"
	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/payload"
)

// Columns remember the values of payload paths that filters test and that have no index. A Cache
// only helps a filter that is repeated. A column helps every condition on its path, because many
// points share a value: all passages of a document have the same metadata. So a condition is tested
// once for each value, and no payload is read twice.
//
// Columns are only in memory, and each replica has its own. A ColumnPool bounds them. The zero
// value has none.
type Columns struct {
	mu     sync.Mutex                      // guards byPath; taken before Column.mu
	byPath *simplelru.LRU[string, *Column] // nil before the first column
}

const (
	columnsMax     = 16      // of a shard; the least recently used one is dropped
	columnBytesMax = 8 << 20 // of the different values in a column
	slotBytes      = 4       // that a column takes for each slot
	valueBytesMax  = 1 << 10 // a column leaves out larger values
	valueOverhead  = 80      // about the bytes that a value takes besides its text
	// testsMax limits the conditions of one filter that columns decide, because each needs bitmaps.
	testsMax = 64
	// judgedPerStep is how many slots Test.Judge decides while it holds up the writers.
	judgedPerStep = 1024
)

// Tests returns the conditions of a filter that columns can decide. It creates the missing columns,
// which know no slot yet. It returns nil if the filter is too large for columns.
func (cs *Columns) Tests(q Question, pool *ColumnPool) ([]Test, error) {
	var tests []Test
	paths := map[string]bool{}
	for _, c := range q.Filter.Leaves() {
		path, ok := unindexedPath(c, q.Known)
		if !ok {
			continue
		}
		tests = append(tests, Test{Condition: c, path: path.Stem()})
		paths[path.Stem().String()] = true
	}
	if len(tests) > testsMax || len(paths) > columnsMax {
		return nil, nil
	}

	for i := range tests {
		t := &tests[i]
		filter, err := payload.NewFilter(&api.Filter{Must: []api.Condition{*t.Condition}}, q.Known.Rules, nil)
		if err != nil {
			return nil, err
		}
		t.filter, t.Column = filter, cs.column(t.path, pool)
	}
	return tests, nil
}

// unindexedPath returns the path that a condition tests. ok is false if the path has an index, or
// if the condition does not test the payload.
func unindexedPath(c *api.Condition, indexes Specs) (path payload.Path, ok bool) {
	var text string
	switch {
	case c.Field != nil:
		text = c.Field.Key
	case c.Nested != nil:
		text = c.Nested.Key
	case c.IsEmpty != "":
		text = c.IsEmpty
	case c.IsNull != "":
		text = c.IsNull
	default:
		return nil, false
	}

	path, err := payload.ParsePath(text)
	if err != nil {
		return nil, false
	}
	key := path.String()
	return path, !slices.ContainsFunc(indexes, func(s *Spec) bool { return s.Key == key })
}

// column returns the column of a path, and creates it if necessary.
func (cs *Columns) column(path payload.Path, pool *ColumnPool) *Column {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.byPath == nil {
		cs.byPath = newLRU[*Column](columnsMax)
	}

	c, exists := cs.byPath.Get(path.String())
	if exists && pool.touch(c) {
		return c
	}
	if !exists && cs.byPath.Len() == columnsMax {
		_, oldest, _ := cs.byPath.RemoveOldest()
		pool.drop(oldest)
	}

	c = &Column{
		selection: payload.Selection{Include: []payload.Path{path}},
		pool:      pool,
		values:    make([]value, leftOut+1),
		byText:    map[string]uint32{},
	}
	pool.add(c)
	cs.byPath.Add(path.String(), c)
	return c
}

// Drop frees the columns of a dropped shard.
func (cs *Columns) Drop() {
	for _, c := range cs.all() {
		c.pool.drop(c)
	}
}

// all returns the present columns.
func (cs *Columns) all() []*Column {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.byPath == nil {
		return nil
	}
	return cs.byPath.Values()
}

// Changed forgets the slots that a batch has changed. Only Apply calls it.
func (cs *Columns) Changed(slots []uint32) {
	for _, c := range cs.all() {
		c.forget(slots)
	}
}

// MemoryBytes returns the size of the columns.
func (cs *Columns) MemoryBytes() (bytes int64) {
	for _, c := range cs.all() {
		c.mu.RLock()
		bytes += int64(c.bytes) + int64(c.known.GetSizeInBytes())
		c.mu.RUnlock()
	}
	return bytes
}

// Column has the values at one path, for the slots whose payloads it has learned.
type Column struct {
	selection payload.Selection
	pool      *ColumnPool
	pooled    *list.Element // its place in the pool; nil: it was dropped

	mu      sync.RWMutex // guards the fields below
	known   roaring.Bitmap
	numbers []uint32 // by slot: an index in values. Invariant: leftOut for all slots that are not known.
	values  []value
	byText  map[string]uint32 // the indexes of the values in use
	free    []uint32          // the other indexes, except leftOut
	bytes   int               // of numbers and the values in use
	emptied bool              // it was dropped, and learns nothing
}

// grow counts more bytes, or fewer. The caller holds the lock.
func (c *Column) grow(bytes int) {
	c.bytes += bytes
	c.pool.bytes.Add(int64(bytes))
}

// empty frees the memory of a dropped column. A request that still uses it finds no slot decided.
func (c *Column) empty() {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.grow(-c.bytes)
	c.known = roaring.Bitmap{}
	c.numbers, c.values, c.byText, c.free = nil, nil, nil, nil
	c.emptied = true
}

// leftOut is the number of all values that a column does not have.
const leftOut = 0

type value struct {
	text  string // a payload with nothing but the column's path
	slots int    // how many have the value
}

// Lacking returns the slots of a set that the column has not learned.
func (c *Column) Lacking(slots *roaring.Bitmap) *roaring.Bitmap {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return roaring.AndNot(slots, &c.known)
}

// Learn stores the value in the payload of a slot, if current reports that the slot still has this
// payload. It calls current under the lock that Columns.Changed needs, so no change gets lost.
func (c *Column) Learn(slot uint32, object []byte, current func() bool) error {
	text, err := c.selection.Of(object)
	if err != nil {
		return err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.emptied || c.known.Contains(slot) || !current() {
		return nil
	}
	c.known.Add(slot)

	if more := int(slot) + 1 - len(c.numbers); more > 0 {
		if c.pool.full() {
			return nil
		}
		before := cap(c.numbers)
		c.numbers = append(c.numbers, make([]uint32, more)...)
		c.grow(slotBytes * (cap(c.numbers) - before))
	}
	c.numbers[slot] = c.use(text)
	return nil
}

// numberOf returns the number of a slot's value. The caller holds the lock.
func (c *Column) numberOf(slot uint32) uint32 {
	if int(slot) >= len(c.numbers) {
		return leftOut
	}
	return c.numbers[slot]
}

// use counts one more slot with a value, and returns the value's number. The caller holds the lock.
func (c *Column) use(text []byte) uint32 {
	if number, ok := c.byText[string(text)]; ok {
		c.values[number].slots++
		return number
	}
	valuesBytes := c.bytes - slotBytes*cap(c.numbers)
	if len(text) > valueBytesMax || valuesBytes >= columnBytesMax || c.pool.full() {
		return leftOut
	}

	number := uint32(len(c.values))
	if last := len(c.free) - 1; last >= 0 {
		number, c.free = c.free[last], c.free[:last]
	} else {
		c.values = append(c.values, value{})
	}

	c.values[number] = value{text: string(text), slots: 1}
	c.byText[c.values[number].text] = number
	c.grow(len(text) + valueOverhead)
	return number
}

func (c *Column) forget(slots []uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, slot := range slots {
		number := c.numberOf(slot)
		if !c.known.CheckedRemove(slot) || number == leftOut {
			continue
		}
		c.numbers[slot] = leftOut

		v := &c.values[number]
		v.slots--
		if v.slots == 0 {
			c.grow(-len(v.text) - valueOverhead)
			delete(c.byText, v.text)
			c.free = append(c.free, number)
			*v = value{}
		}
	}
}

// Test is a condition of a filter, with the column that decides it.
type Test struct {
	Condition *api.Condition
	Column    *Column

	path   payload.Path
	filter *payload.Filter // of Condition alone
}

// Verdict has slots for which a condition holds, and slots for which it fails. Other slots are
// undecided.
type Verdict struct{ holds, fails *roaring.Bitmap }

// Judge decides the condition for the slots of a set whose values the column has. The result is
// only right if the shard has not changed since the call of Columns.Tests.
func (t *Test) Judge(ctx context.Context, slots *roaring.Bitmap) (Verdict, error) {
	j := judge{Test: t, holds: roaring.New(), undecided: roaring.New()}
	step := make([]uint32, judgedPerStep)
	for rest := slots.ManyIterator(); ; {
		n := rest.NextMany(step)
		if n == 0 {
			break
		}
		if err := ctx.Err(); err != nil {
			return Verdict{}, err
		}
		if err := j.step(step[:n]); err != nil {
			return Verdict{}, err
		}
	}

	fails := roaring.AndNot(slots, j.holds)
	fails.AndNot(j.undecided)
	return Verdict{holds: j.holds, fails: fails}, nil
}

// judge is the state of Test.Judge.
type judge struct {
	*Test
	holds, undecided *roaring.Bitmap
	results          []result // by the numbers of the values
	text             []byte   // reused for the value that is tested
}

// result says whether a value has passed a test.
type result uint8

const (
	untested result = iota
	passed
	failed
)

// step decides some slots. It overwrites them.
func (j *judge) step(slots []uint32) error {
	c := j.Column
	c.mu.RLock()
	defer c.mu.RUnlock()
	if more := len(c.values) - len(j.results); more > 0 {
		j.results = append(j.results, make([]result, more)...)
	}

	holds := slots[:0]
	for _, slot := range slots {
		number := c.numberOf(slot)
		if number == leftOut {
			j.undecided.Add(slot)
			continue
		}

		if j.results[number] == untested {
			if err := j.test(number); err != nil {
				return err
			}
		}
		if j.results[number] == passed {
			holds = append(holds, slot)
		}
	}
	j.holds.AddMany(holds)
	return nil
}

// test sets the result of a value. The caller holds the column's lock.
func (j *judge) test(number uint32) error {
	j.text = append(j.text[:0], j.Column.values[number].text...)
	holds, err := j.filter.Matches(payload.View{Payload: j.text})
	if err != nil {
		return err
	}

	j.results[number] = failed
	if holds {
		j.results[number] = passed
	}
	return nil
}
