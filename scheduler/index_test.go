package scheduler

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/taskindex"
)

func matching(t testing.TB, key, value string) *api.Filter {
	f, err := api.ParseFilter(fmt.Appendf(nil, `{"must":[{"key":%q,"match":{"value":%s}}]}`, key, value))
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// TestIndexes finds few old tasks behind many others. Some of the tasks had ended before there was
// an index. Neither a listing nor a count may examine the others.
func TestIndexes(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	config := api.DefaultQueueConfig()
	config.MaxDepth, config.MaxAttempts = 10, 1 // the payloads of further tasks are not in memory
	h.must(h.s.Queues().Put(background, "q", config))
	var want []api.TaskID
	submit := func(others int, deadline int64) {
		tasks := slices.Repeat([]api.NewTask{{Type: "usual", Payload: []byte(`{"user":"bob"}`), Deadline: api.Timestamp(deadline)}}, others+1)
		tasks[others].Type, tasks[others].Payload = "rare", []byte(`{"user":["ann",7]}`)
		out, err := h.s.Tasks().Submit(background, "q", tasks)
		h.must(err)
		want = slices.Insert(want, 0, out[others].TaskID)
		h.pass(1)
	}
	submit(600, h.now+1)
	submit(50, 0)
	config.IndexFields = []string{"payload.user"}
	check := func(c api.TaskScroll, indexed bool) {
		t.Helper()
		looks := countLooks
		if indexed {
			looks = len(want)*(filterLooks+1) + 1
		}
		var got []api.TaskID
		next, err := h.s.scroll(&c, looks, func(t *task) bool {
			got = append(got, t.id)
			return true
		})
		if err != nil || next != nil || !slices.Equal(got, want) {
			t.Errorf("%+v: listed %v, more behind %v, %v; want %v", c, got, next, err, want)
		}
		if _, err := h.s.count(&c); indexed && err != nil {
			t.Errorf("%+v: %v", c, err)
		}
		if n, err := h.s.Tasks().Count(background, c); n != len(want) || err != nil {
			t.Errorf("%+v: counted %d, want %d: %v", c, n, len(want), err)
		}
	}
	byType, byUser := api.TaskScroll{Type: "rare"}, api.TaskScroll{Filter: matching(t, "payload.user", `"ann"`)}
	check(byType, true)
	h.must(h.s.Queues().Put(background, "q", config))
	check(byUser, false)
	submit(50, h.now+1)
	h.must(h.sweeper.completeIndexes(background))
	check(byUser, true)
	_, err := h.s.Tasks().Redrive(background, "q", want[:1])
	h.must(err)
	_, err = h.s.Tasks().Cancel(background, want[1])
	h.must(err)
	h.reopen()
	check(byType, true)
	check(byUser, true)
	check(api.TaskScroll{Queue: "q", Filter: matching(t, "payload.user", `7`)}, true)
	other := h.replay()
	defer other.close()
	sameRows(t, h.rows(), other.rows())
}

// TestIndexedValues compares a queue with an index with one without it.
func TestIndexedValues(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	fields := []string{"payload.a", "payload.b[].a", "metadata.a"}
	h.queue("indexed", func(c *api.QueueConfig) { c.IndexFields = fields })
	h.queue("memory", func(c *api.QueueConfig) { c.IndexFields, c.Durability = fields, api.InMemory })
	many := strings.ReplaceAll(fmt.Sprint(slices.Collect(func(yield func(int) bool) {
		for i := 0; i < 50 && yield(i); i++ {
		}
	})), " ", ",")
	for _, value := range []string{`1`, `1.0`, `"1"`, `[1,1,"é"]`, `[[1]]`, `"\u00e9"`, `true`, `"true"`, `null`, `{"a":1}`, many} {
		object := fmt.Appendf(nil, `{"a":%s,"b":[{"a":%[1]s}]}`, value)
		for _, queue := range []string{"indexed", "memory", "plain"} {
			h.accepted(queue, api.NewTask{Payload: object})
			_, err := h.s.Tasks().Cancel(background, h.accepted(queue, api.NewTask{Payload: object, Metadata: object}))
			h.must(err)
		}
		for _, field := range fields {
			for _, wanted := range []string{`1`, `"1"`, `"é"`, `true`, `49`, `50`} {
				var got [3]int
				for i, queue := range []string{"indexed", "memory", "plain"} {
					var err error
					got[i], err = h.s.Tasks().Count(background, api.TaskScroll{Queue: queue, Filter: matching(t, field, wanted)})
					h.must(err)
				}
				if got[0] != got[2] || got[1] != got[2] {
					t.Errorf("after %s: %s is %s for %v tasks", value, field, wanted, got)
				}
			}
		}
	}
}

// TestManyTermsAtOnce ends more tasks in one command than may write their terms.
func TestManyTermsAtOnce(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", func(c *api.QueueConfig) { c.IndexFields = []string{"payload.a"} })
	const values, count = 25, taskindex.CommandTermsMax/25 + 10
	list := []byte(`{"a":[0`)
	for i := 1; i < values; i++ {
		list = fmt.Appendf(list, ",%d", i)
	}
	task := api.NewTask{Payload: append(list, "]}"...), Deadline: api.Timestamp(h.now + 1)}
	_, err := h.s.Tasks().Submit(background, "q", slices.Repeat([]api.NewTask{task}, count))
	h.must(err)
	h.pass(1)
	h.reopen()
	f := func(indexed bool) {
		t.Helper()
		c := api.TaskScroll{Queue: "q", Status: []api.TaskStatus{api.TaskFailed}, Filter: matching(t, "payload.a", `7`)}
		if _, err := h.s.count(&c); (err == nil) != indexed {
			t.Errorf("a count by the index: %v", err)
		}
		if n, err := h.s.Tasks().Count(background, c); n != count || err != nil {
			t.Errorf("counted %d, want %d: %v", n, count, err)
		}
	}
	f(false)
	h.must(h.sweeper.completeIndexes(background))
	f(true)
}

// wantUsers lists and counts the tasks of the queue q that have a value in payload.user.
func wantUsers(t *testing.T, h *harness, user string, want int) {
	t.Helper()
	c := api.TaskScroll{Queue: "q", Filter: matching(t, "payload.user", user), Limit: 1000}
	if tasks, _, err := h.s.Tasks().Scroll(background, c); len(tasks) != want || err != nil {
		t.Errorf("listed %d tasks of %s, want %d: %v", len(tasks), user, want, err)
	}
	if n, err := h.s.Tasks().Count(background, c); n != want || err != nil {
		t.Errorf("counted %d tasks of %s, want %d: %v", n, user, want, err)
	}
}

// submitUsers submits tasks to the queue q. They fail after some milliseconds, unless that is 0.
func submitUsers(h *harness, user string, count int, millis int64) {
	task := api.NewTask{Payload: fmt.Appendf(nil, `{"user":%s}`, user)}
	if millis != 0 {
		task.Deadline = api.Timestamp(h.now + millis)
	}
	_, err := h.s.Tasks().Submit(background, "q", slices.Repeat([]api.NewTask{task}, count))
	h.must(err)
}

func indexUser(c *api.QueueConfig) { c.IndexFields = []string{"payload.user"} }

// TestIndexBeforeCommit reads tasks after a command that builds their index was applied, and before
// it was committed.
func TestIndexBeforeCommit(t *testing.T) {
	for _, count := range []int{1, taskindex.IndexBatch + 1} {
		h := newHarness(t)
		submitUsers(h, `1`, count, 1)
		h.pass(1)
		config := api.DefaultQueueConfig()
		indexUser(&config)
		for _, command := range [][]byte{commands.EncodeJSON(commands.CommandPutQueue, commands.PutQueue{Name: "q", Patch: api.QueuePatch{Initial: &config, Replace: true}}),
			commands.EncodeJSON(commands.CommandIndex, commands.Index{Queue: "q"})} {
			h.beforeCommit(command, func() { wantUsers(t, h, `1`, count) })
		}
		h.close()
	}
}

// TestIndexDroppedWhileListing removes an index that a listing has begun to read.
func TestIndexDroppedWhileListing(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", indexUser)
	const count = 40 // more than the first piece that is read
	submitUsers(h, `1`, count, 1)
	h.pass(1)
	n := 0
	h.must(h.s.eachCandidate(&api.TaskScroll{Filter: matching(t, "payload.user", `1`)}, func(api.TaskID) (bool, error) {
		if n++; n == 1 {
			h.queue("q", nil)
		}
		return true, nil
	}))
	if n != count {
		t.Errorf("listed %d tasks, want %d", n, count)
	}
}

// TestIndexWaitingTasks adds a field to a queue with many waiting tasks. One command may read only
// some of them. Others end before they are read.
func TestIndexWaitingTasks(t *testing.T) {
	for _, durability := range []api.Durability{api.Replicated, api.InMemory} {
		h := newHarness(t)
		small := func(c *api.QueueConfig) { c.MaxDepth, c.Durability = 10, durability }
		h.queue("q", small)
		const count = taskindex.IndexBatch + 10
		submitUsers(h, `1`, count, 1)
		submitUsers(h, `2`, count, 0)
		h.queue("q", func(c *api.QueueConfig) { small(c); indexUser(c) })
		if read := h.s.state.ordered(func(t *task) bool { return t.terms != nil }); len(read) > taskindex.IndexBatch {
			t.Errorf("one command has read %d tasks", len(read))
		}
		h.pass(1)
		wantUsers(t, h, `2`, count)
		h.must(h.sweeper.completeIndexes(background))
		if _, err := h.s.count(&api.TaskScroll{Filter: matching(t, "payload.user", `1`)}); err != nil {
			t.Errorf("a count by the index: %v", err)
		}
		wantUsers(t, h, `1`, count)
		wantUsers(t, h, `2`, count)
		other := h.replay()
		sameRows(t, h.rows(), other.rows())
		other.close()
		h.close()
	}
}

// TestListingByQueue lists and counts the tasks of a queue among many ended tasks of another one.
// The listing must not examine the ended tasks of the other queue.
func TestListingByQueue(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("other", func(c *api.QueueConfig) { c.MaxDepth = api.MaxQueueTasks })
	h.agent("a", 10, "q")
	var want []api.TaskID
	for i := range 3 {
		h.now++ // ids are ordered by time
		want = append([]api.TaskID{h.accepted("q", api.NewTask{Deadline: api.Timestamp(h.now + 1_000)})}, want...)
		for range i * 2 {
			_, err := h.s.Tasks().Submit(background, "other", make([]api.NewTask, 1_000))
			h.must(err)
		}
	}
	h.must(h.s.Queues().Delete(background, "other", true))
	h.lease("a", 1)
	h.pass(1_100)
	h.reopen()
	failed := []api.TaskStatus{api.TaskFailed}
	var got []api.TaskID
	next, err := h.s.scroll(&api.TaskScroll{Queue: "q", Status: failed}, len(want)+1, func(t *task) bool {
		got = append(got, t.id)
		return true
	})
	if err != nil || next != nil || len(got) != len(want) || got[0] != want[0] || got[2] != want[2] {
		t.Errorf("dead letters: %v, more behind %v, %v; want %v", got, next, err, want)
	}
	for _, queue := range []string{"q", ""} {
		if n, err := h.s.Tasks().Count(background, api.TaskScroll{Queue: queue, Status: []api.TaskStatus{}}); n != 0 || err != nil {
			t.Errorf("%d tasks have none of the statuses, %v", n, err)
		}
	}
	if n, err := h.s.Tasks().Count(background, api.TaskScroll{Queue: "q", Status: failed}); n != len(want) || err != nil {
		t.Errorf("%d dead letters are counted, want %d: %v", n, len(want), err)
	}
}
