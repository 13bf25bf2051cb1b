package scheduler_test

import (
	"fmt"
	"sync"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/scheduler/schedulertest"
)

// TestComparedWithoutLock lets agents poll, drain and register again while the dispatcher compares
// tasks with many agents, for which it releases the lock. The race detector finds what it reads
// without the lock.
func TestComparedWithoutLock(t *testing.T) {
	s := start(t)
	testutil.Must(t, s.Queues().Put(background, "q", api.DefaultQueueConfig()))
	const agents, rounds = 300, 15
	config := func(i int) api.AgentConfig {
		return api.AgentConfig{Queues: []string{"q"}, Capabilities: []string{"a"}, Capacity: 1000,
			Vectors: [][]float32{{float32(i), agents}}}
	}
	for i := range agents {
		schedulertest.Register(t, s, fmt.Sprint(i), config(i))
	}
	var running sync.WaitGroup
	run := func(step func(i int) error) {
		running.Go(func() {
			for i := range rounds {
				if err := step(i); err != nil {
					t.Error(err)
				}
			}
		})
	}
	for worker := range 4 {
		run(func(i int) error {
			_, err := s.Tasks().Lease(background, api.LeaseRequest{AgentID: fmt.Sprint(worker), MaxTasks: 1, WaitMS: 20})
			return err
		})
	}
	run(func(i int) error { return s.Agents().Drain(background, "299", i%2 == 0) })
	run(func(i int) error { return s.Agents().Register(background, "298", config(i)) })
	run(func(i int) error {
		tasks := make([]api.NewTask, 100)
		for j := range tasks {
			tasks[j] = api.NewTask{Vector: []float32{float32(i), float32(j + 1)}, Tags: []string{"a"}}
		}
		_, err := s.Tasks().Submit(background, "q", tasks)
		return err
	})
	running.Wait()
}
