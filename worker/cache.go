package worker

import (
	"math"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/vectord/vectord/api"
)

// A worker keeps the steps of waiting tasks within these limits.
const (
	cacheBytesMax = 256 << 20
	cacheAgeMax   = time.Hour
	stepBytes     = 256 // that a step needs besides its content
)

// knownSteps are the steps of a task that a worker has fetched.
type knownSteps struct {
	byName  map[string]*api.Step
	checked map[*api.Step]bool // no field of their results was renamed; the task's mutex guards it
	newest  *api.Step          // the last one that has begun

	// The task's fields at that time.
	epoch, steps int

	bytes  int
	keptAt time.Time
}

// update prepares the steps for a new lease. It drops the steps that may have changed, and returns
// the others. complete is true if nothing must be fetched.
func (k *knownSteps) update(t *api.Task) (known []api.StepRange, complete bool) {
	if k.byName == nil || k.epoch != t.StepsEpoch {
		*k = knownSteps{byName: map[string]*api.Step{}, checked: map[*api.Step]bool{}}
	}
	gaps := []int{k.steps + 1}
	for name, step := range k.byName {
		if !step.Status.Ended() || step.Status == api.StepFailed && step.HandledBy == 0 {
			gaps = append(gaps, step.Number)
			k.remove(name)
		}
	}
	slices.Sort(gaps)
	from := 1
	for _, gap := range gaps {
		if from < gap && len(known) < api.MaxKnownRanges {
			known = append(known, api.StepRange{From: from, To: gap - 1})
		}
		from = gap + 1
	}
	k.epoch, k.steps = t.StepsEpoch, t.Steps
	return known, gaps[0] > t.Steps
}

func (k *knownSteps) add(step api.Step) {
	if step.Signature == "" && isFinished(&step) {
		step.Signature = string(standIn(step.Kind, step.Input))
	}
	step.Input, step.Question = nil, nil
	if k.newest == nil || step.Number >= k.newest.Number {
		k.newest = &step
	}
	k.remove(step.Name)
	k.byName[step.Name] = &step
	k.bytes += stepBytes + len(step.Result)
}

func (k *knownSteps) remove(name string) {
	if step := k.byName[name]; step != nil {
		k.bytes -= stepBytes + len(step.Result)
		delete(k.byName, name)
	}
}

// stepCache keeps the steps of tasks between their runs, and evicts the least recently used ones.
type stepCache struct {
	mu    sync.Mutex // guards the fields below
	tasks *simplelru.LRU[api.TaskID, knownSteps]
	bytes int
}

func newStepCache() *stepCache {
	c := new(stepCache)
	c.tasks, _ = simplelru.NewLRU(math.MaxInt, func(_ api.TaskID, k knownSteps) { c.bytes -= k.bytes }) // the size is positive
	return c
}

// take removes the steps of a task from the cache, and returns them.
func (c *stepCache) take(id api.TaskID) knownSteps {
	c.mu.Lock()
	defer c.mu.Unlock()
	k, _ := c.tasks.Peek(id)
	c.tasks.Remove(id)
	return k
}

// keep adds steps that no function reads any more.
func (c *stepCache) keep(id api.TaskID, k knownSteps) {
	c.mu.Lock()
	defer c.mu.Unlock()
	k.keptAt = time.Now()
	c.tasks.Remove(id)
	c.tasks.Add(id, k)
	for c.bytes += k.bytes; ; c.tasks.RemoveOldest() {
		if _, oldest, ok := c.tasks.GetOldest(); !ok || c.bytes <= cacheBytesMax && time.Since(oldest.keptAt) < cacheAgeMax {
			return
		}
	}
}
