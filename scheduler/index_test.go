package scheduler

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine/payload"
	"github.com/vectord/vectord/scheduler/format"
	"github.com/vectord/vectord/scheduler/listing"
)

func matching(t testing.TB, key, value string) *vectord.Filter {
	f, err := vectord.ParseFilter(fmt.Appendf(nil, `{"must":[{"key":%q,"match":{"value":%s}}]}`, key, value))
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// TestIndexes finds few old tasks behind many others. Some of the tasks had ended before there was
// an index. Neither a listing nor a count may examine the others.
func TestIndexes(t *testing.T) {
	h := newOldHarness(t)
	defer h.close()
	h.command(format.EncodeJSON(format.CommandSetRules, format.SetRules{Version: termRules - 1}))
	config := vectord.DefaultQueueConfig()
	config.MaxDepth, config.MaxAttempts = 10, 1 // the payloads of further tasks are not in memory
	h.must(h.s.PutQueue(background, "q", config))
	var want []vectord.TaskID
	submit := func(others int, deadline int64) {
		tasks := slices.Repeat([]vectord.NewTask{{Type: "usual", Payload: []byte(`{"user":"bob"}`), Deadline: vectord.Timestamp(deadline)}}, others+1)
		tasks[others].Type, tasks[others].Payload = "rare", []byte(`{"user":["ann",7]}`)
		out, err := h.s.Submit(background, "q", tasks)
		h.must(err)
		want = slices.Insert(want, 0, out[others].TaskID)
		h.pass(1)
	}
	submit(600, h.now+1)
	submit(50, 0)
	config.IndexFields = []string{"payload.user"}
	if err := h.s.PutQueue(background, "q", config); vectord.CodeOf(err) != vectord.CodeUpgrade {
		t.Errorf("an index before all replicas know it: %v", err)
	}
	check := func(c vectord.TaskScroll, indexed bool) {
		t.Helper()
		h.s.o.Test = payload.TestOf
		looks := countLooks
		if indexed {
			looks = len(want)*(filterLooks+1) + 1
		}
		var got []vectord.TaskID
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
		if n, err := h.s.CountTasks(c); n != len(want) || err != nil {
			t.Errorf("%+v: counted %d, want %d: %v", c, n, len(want), err)
		}
	}
	byType, byUser := vectord.TaskScroll{Type: "rare"}, vectord.TaskScroll{Filter: matching(t, "payload.user", `"ann"`)}
	h.command(format.EncodeJSON(format.CommandSetRules, format.SetRules{Version: newestRules}))
	check(byType, false)
	h.must(h.s.completeIndexes(background))
	check(byType, true)
	h.must(h.s.PutQueue(background, "q", config))
	check(byUser, false)
	submit(50, h.now+1)
	h.must(h.s.completeIndexes(background))
	check(byUser, true)
	_, err := h.s.Redrive(background, "q", want[:1])
	h.must(err)
	_, err = h.s.Cancel(background, want[1])
	h.must(err)
	h.reopen()
	check(byType, true)
	check(byUser, true)
	check(vectord.TaskScroll{Queue: "q", Filter: matching(t, "payload.user", `7`)}, true)
	other := h.replay()
	defer other.close()
	sameRows(t, h.rows(), other.rows())
}

// TestIndexedValues compares a queue with an index with one without it.
func TestIndexedValues(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.s.o.Test = payload.TestOf
	fields := []string{"payload.a", "payload.b[].a", "metadata.a"}
	h.queue("indexed", func(c *vectord.QueueConfig) { c.IndexFields = fields })
	h.queue("memory", func(c *vectord.QueueConfig) { c.IndexFields, c.Durability = fields, vectord.InMemory })
	many := strings.ReplaceAll(fmt.Sprint(slices.Collect(func(yield func(int) bool) {
		for i := 0; i < 50 && yield(i); i++ {
		}
	})), " ", ",")
	for _, value := range []string{`1`, `1.0`, `"1"`, `[1,1,"é"]`, `[[1]]`, `"\u00e9"`, `true`, `"true"`, `null`, `{"a":1}`, many} {
		object := fmt.Appendf(nil, `{"a":%s,"b":[{"a":%[1]s}]}`, value)
		for _, queue := range []string{"indexed", "memory", "plain"} {
			h.accepted(queue, vectord.NewTask{Payload: object})
			_, err := h.s.Cancel(background, h.accepted(queue, vectord.NewTask{Payload: object, Metadata: object}))
			h.must(err)
		}
		for _, field := range fields {
			for _, wanted := range []string{`1`, `"1"`, `"é"`, `true`, `49`, `50`} {
				var got [3]int
				for i, queue := range []string{"indexed", "memory", "plain"} {
					var err error
					got[i], err = h.s.CountTasks(vectord.TaskScroll{Queue: queue, Filter: matching(t, field, wanted)})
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
	h.queue("q", func(c *vectord.QueueConfig) { c.IndexFields = []string{"payload.a"} })
	const values, count = 25, listing.CommandTermsMax/25 + 10
	list := []byte(`{"a":[0`)
	for i := 1; i < values; i++ {
		list = fmt.Appendf(list, ",%d", i)
	}
	task := vectord.NewTask{Payload: append(list, "]}"...), Deadline: vectord.Timestamp(h.now + 1)}
	_, err := h.s.Submit(background, "q", slices.Repeat([]vectord.NewTask{task}, count))
	h.must(err)
	h.pass(1)
	h.reopen()
	h.s.o.Test = payload.TestOf
	f := func(indexed bool) {
		t.Helper()
		c := vectord.TaskScroll{Queue: "q", Status: []vectord.TaskStatus{vectord.TaskFailed}, Filter: matching(t, "payload.a", `7`)}
		if _, err := h.s.count(&c); (err == nil) != indexed {
			t.Errorf("a count by the index: %v", err)
		}
		if n, err := h.s.CountTasks(c); n != count || err != nil {
			t.Errorf("counted %d, want %d: %v", n, count, err)
		}
	}
	f(false)
	h.must(h.s.completeIndexes(background))
	f(true)
}

// wantUsers lists and counts the tasks of the queue q that have a value in payload.user.
func wantUsers(t *testing.T, h *harness, user string, want int) {
	t.Helper()
	h.s.o.Test = payload.TestOf
	c := vectord.TaskScroll{Queue: "q", Filter: matching(t, "payload.user", user), Limit: 1000}
	if tasks, _, err := h.s.ScrollTasks(background, c); len(tasks) != want || err != nil {
		t.Errorf("listed %d tasks of %s, want %d: %v", len(tasks), user, want, err)
	}
	if n, err := h.s.CountTasks(c); n != want || err != nil {
		t.Errorf("counted %d tasks of %s, want %d: %v", n, user, want, err)
	}
}

// submitUsers submits tasks to the queue q. They fail after some milliseconds, unless that is 0.
func submitUsers(h *harness, user string, count int, millis int64) {
	task := vectord.NewTask{Payload: fmt.Appendf(nil, `{"user":%s}`, user)}
	if millis != 0 {
		task.Deadline = vectord.Timestamp(h.now + millis)
	}
	_, err := h.s.Submit(background, "q", slices.Repeat([]vectord.NewTask{task}, count))
	h.must(err)
}

func indexUser(c *vectord.QueueConfig) { c.IndexFields = []string{"payload.user"} }

// TestIndexBeforeCommit reads tasks after a command that builds their index was applied, and before
// it was committed.
func TestIndexBeforeCommit(t *testing.T) {
	for _, count := range []int{1, listing.IndexBatch + 1} {
		h := newHarness(t)
		submitUsers(h, `1`, count, 1)
		h.pass(1)
		config := vectord.DefaultQueueConfig()
		indexUser(&config)
		for _, command := range [][]byte{format.EncodeJSON(format.CommandPutQueue, format.PutQueue{Name: "q", Config: config}),
			format.EncodeJSON(format.CommandIndex, format.Index{Queue: "q"})} {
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
	ids, rows, err := h.s.candidates(&vectord.TaskScroll{Filter: matching(t, "payload.user", `1`)}, pageLooks)
	h.must(err)
	defer func() { h.must(rows.Close()) }()
	n := 0
	for _, err := range ids {
		h.must(err)
		if n++; n == 1 {
			h.queue("q", nil)
		}
	}
	if n != count {
		t.Errorf("listed %d tasks, want %d", n, count)
	}
}

// TestIndexWaitingTasks adds a field to a queue with many waiting tasks. One command may read only
// some of them. Others end before they are read.
func TestIndexWaitingTasks(t *testing.T) {
	for _, durability := range []vectord.Durability{vectord.Replicated, vectord.InMemory} {
		h := newHarness(t)
		small := func(c *vectord.QueueConfig) { c.MaxDepth, c.Durability = 10, durability }
		h.queue("q", small)
		const count = listing.IndexBatch + 10
		submitUsers(h, `1`, count, 1)
		submitUsers(h, `2`, count, 0)
		h.queue("q", func(c *vectord.QueueConfig) { small(c); indexUser(c) })
		if read := h.s.ordered(func(t *task) bool { return t.terms != nil }); len(read) > listing.IndexBatch {
			t.Errorf("one command has read %d tasks", len(read))
		}
		h.pass(1)
		wantUsers(t, h, `2`, count)
		h.must(h.s.completeIndexes(background))
		if _, err := h.s.count(&vectord.TaskScroll{Filter: matching(t, "payload.user", `1`)}); err != nil {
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
