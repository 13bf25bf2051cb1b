package relevance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench"
	"github.com/vectord/vectord/internal/service"
)

const (
	queue = "bench-relevance"
	// confusionsMax is how many confusions a Row lists.
	confusionsMax = 10
	// nobody stands for no agent in a Confusion.
	nobody = "(nobody)"
	// Under load, each agent gets loadRequests requests on average, and all get loadRequestsMax at
	// most.
	loadRequests, loadRequestsMax = 30, 1_000
	// A queue learns from lessonsPerAgent tasks for each agent. A task that so many agents have handed
	// back is cancelled.
	lessonsPerAgent, handBacksMax = 20, 3
	// One of lateShare agents joins a queue that has already learned.
	lateShare = 7
	// askers is how many requests are routed at the same time.
	askers = 4
)

// request is a text with the agent that should get it. The agent is empty if none should.
type request struct{ text, agent string }

// desk has agents and requests for them.
type desk struct {
	texts     map[string][]string     // by agent
	functions map[string]api.Function // by agent, for agents without texts
	requests  []request               // to measure with
	lessons   []request               // to learn from
}

// Confusion counts the requests for one agent that went to another.
type Confusion struct {
	Right    string `json:"right"`
	Chosen   string `json:"chosen"`
	Requests int    `json:"requests"`
	Example  string `json:"example"`
}

func (b *Bench) measureIntents(ctx context.Context, set string) (Row, error) {
	parts := routingSet.FindStringSubmatch(set)
	d, err := readIntents(b.Data, parts[1], parts[2], parts[3])
	if err != nil {
		return Row{}, err
	}
	return b.measureDesk(ctx, d, parts[3])
}

// trial is a queue with the agents of a desk. Their ids are their indexes in agents, because a
// label need not be a valid name.
type trial struct {
	*Bench
	desk
	agents []string
}

func agentID(i int) string { return queue + "-" + strconv.Itoa(i) }

// label returns the name that the data has for an agent.
func (t *trial) label(id string) string {
	if i, err := strconv.Atoi(strings.TrimPrefix(id, queue+"-")); err == nil {
		return t.agents[i]
	}
	return ""
}

// withTrial creates the queue and the agents of a desk, calls fn, and removes them again.
func (b *Bench) withTrial(ctx context.Context, d desk, fn func(*trial) error) (err error) {
	config := api.DefaultQueueConfig()
	config.Durability = api.InMemory
	if slices.ContainsFunc(d.requests, func(r request) bool { return r.agent == "" }) {
		config.Routing.Fallback = "reject"
	}
	if err := b.Scheduler.Queues().Put(ctx, queue, config); err != nil {
		return err
	}
	cleanup := context.WithoutCancel(ctx)
	defer func() { err = errors.Join(err, b.Scheduler.Queues().Delete(cleanup, queue, true)) }()

	t := &trial{b, d, slices.Concat(slices.Sorted(maps.Keys(d.texts)), slices.Sorted(maps.Keys(d.functions)))}
	for i, agent := range t.agents {
		if err := t.register(ctx, i, d.texts[agent]); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, b.Scheduler.Agents().Remove(cleanup, agentID(i))) }()
	}
	return fn(t)
}

func (t *trial) register(ctx context.Context, agent int, texts []string) error {
	config := api.AgentConfig{Queues: []string{queue}, Texts: texts, LeaseTTLSeconds: api.MaxLeaseSeconds}
	if f, ok := t.functions[t.agents[agent]]; ok {
		config.Functions = []api.Function{f}
	}

	if err := t.Scheduler.Agents().Register(ctx, agentID(agent), config); err != nil {
		return fmt.Errorf("agent %.80q: %w", t.agents[agent], err)
	}
	return nil
}

func (b *Bench) measureDesk(ctx context.Context, d desk, situation string) (row Row, err error) {
	err = b.withTrial(ctx, d, func(t *trial) error {
		row, err = t.measure(ctx, situation)
		return err
	})
	return row, err
}

// measure routes the requests among new and idle agents, and then again in a situation.
func (t *trial) measure(ctx context.Context, situation string) (Row, error) {
	load, loaded := strings.CutPrefix(situation, "load")
	switch {
	case loaded:
		t.requests = shuffled(newRandom(), t.requests)[:min(len(t.requests), loadRequests*len(t.agents), loadRequestsMax)]
	case situation == "joined":
		t.requests = slices.DeleteFunc(t.requests, func(r request) bool { return !t.isLate(r) })
	}

	chosen, err := t.ask(ctx)
	if err != nil || situation == "" || situation == "nobody" {
		return score(t.requests, chosen), err
	}
	note := fmt.Sprintf("new and idle agents: %.1f", score(t.requests, chosen).Percent)

	if loaded {
		busy, _ := strconv.Atoi(load) // routingSet has checked it
		var wait time.Duration
		chosen, wait, err = t.work(ctx, float64(busy)/100)
		note += fmt.Sprintf("; mean wait: %.2f run times", wait.Seconds()/t.RunTime.Seconds())
	} else {
		prepare := map[string]func(context.Context) error{"warm": t.warmUp, "learn": t.learn, "edited": t.learnAndEdit,
			"joined": t.learnAndJoin}[situation]
		if err := prepare(ctx); err != nil {
			return Row{}, err
		}
		chosen, err = t.ask(ctx)
	}

	row := score(t.requests, chosen)
	row.Note = note
	return row, err
}

// ask returns the agent that would get each request.
func (t *trial) ask(ctx context.Context) ([]string, error) {
	chosen := make([]string, len(t.requests))
	return chosen, bench.Each(ctx, askers, len(chosen), func(i int) error {
		d, err := t.Scheduler.Router().Route(ctx, api.RouteRequest{Queue: queue, Text: t.requests[i].text, Limit: 1})
		chosen[i] = t.label(d.AgentID)
		return err
	})
}

// score counts the requests that went to the right agent. If some requests fit nobody, the result
// is the mean of the shares for both kinds.
func score(requests []request, chosen []string) Row {
	var proper, right, unfit, refused int
	mistakes := map[[2]string]Confusion{}
	for i, agent := range chosen {
		r := requests[i]
		all, good := &proper, &right
		if r.agent == "" {
			all, good = &unfit, &refused
		}
		*all++
		if agent == r.agent {
			*good++
			continue
		}
		pair := [2]string{cmp.Or(r.agent, nobody), cmp.Or(agent, nobody)}
		mistakes[pair] = Confusion{pair[0], pair[1], mistakes[pair].Requests + 1, cmp.Or(mistakes[pair].Example, r.text)}
	}
	row := Row{Cases: len(chosen), Measure: "right agent", Percent: percent(right, proper)}
	if unfit > 0 {
		row.Measure, row.Percent = "right agent or none", (row.Percent+percent(refused, unfit))/2
		row.Note = fmt.Sprintf("right agent: %.1f; unfit and refused: %.1f", percent(right, proper), percent(refused, unfit))
	}
	row.Confusions = slices.SortedFunc(maps.Values(mistakes), func(a, b Confusion) int {
		return cmp.Or(cmp.Compare(b.Requests, a.Requests), cmp.Compare(a.Right, b.Right), cmp.Compare(a.Chosen, b.Chosen))
	})
	row.Confusions = row.Confusions[:min(len(row.Confusions), confusionsMax)]
	return row
}

func (t *trial) submit(ctx context.Context, n api.NewTask) (api.TaskID, error) {
	out, err := t.Scheduler.Tasks().Submit(ctx, queue, []api.NewTask{n})
	if err != nil {
		return api.TaskID{}, err
	}
	return out[0].TaskID, out[0].Err
}

// take lets an agent lease a task that waits for it, and answer with a call.
func (t *trial) take(ctx context.Context, agent string, c api.TaskCall) error {
	held, err := t.Scheduler.Tasks().Lease(ctx, api.LeaseRequest{AgentID: agent, WaitMS: api.MaxLeaseWaitMillis})
	if err != nil || len(held) == 0 {
		return cmp.Or(err, ctx.Err(), fmt.Errorf("agent %.80q did not get its task", t.label(agent)))
	}
	return t.end(ctx, &held[0], c)
}

func (t *trial) end(ctx context.Context, task *api.Task, c api.TaskCall) error {
	c.ID, c.LeaseID = task.ID, task.LeaseID
	out, err := t.Scheduler.Tasks().Call(ctx, []api.TaskCall{c})
	if err != nil {
		return err
	}
	return out[0].Err
}

var completion = api.TaskCall{Kind: api.CallComplete}

// warmUp lets each agent complete a task, and report a run time of 2 to 4 seconds.
func (t *trial) warmUp(ctx context.Context) error {
	rng := newRandom()
	for i := range t.agents {
		if _, err := t.Scheduler.Agents().Heartbeat(ctx, agentID(i), api.AgentHeartbeat{LatencyMS: 2000 + 2000*rng.Float64()}); err != nil {
			return err
		}
		if _, err := t.submit(ctx, api.NewTask{AgentID: agentID(i)}); err != nil {
			return err
		}
		if err := t.take(ctx, agentID(i), completion); err != nil {
			return err
		}
	}

	// The queue has seen only tasks that took no time.
	reference := []byte(`{"routing": {"latency_reference_ms": 3000}}`)
	return t.Scheduler.Queues().Patch(ctx, queue, api.QueuePatch{Settings: reference})
}

// learn submits tasks one after the other. An agent completes its own tasks and hands back others.
func (t *trial) learn(ctx context.Context) error {
	for _, lesson := range shuffled(newRandom(), t.lessons)[:min(len(t.lessons), lessonsPerAgent*len(t.agents))] {
		id, err := t.submit(ctx, api.NewTask{Text: lesson.text})
		for tries, done := 0, false; err == nil && !done; tries++ {
			var agent string
			switch agent, err = t.awaited(ctx); {
			case err != nil:
			case agent == "" || tries == handBacksMax:
				_, err = t.Scheduler.Tasks().Cancel(ctx, id)
				done = true
			default:
				done, err = t.attend(ctx, agent, lesson)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// learnAndEdit adds a word to each text of the agents, after the queue has learned.
func (t *trial) learnAndEdit(ctx context.Context) error {
	if err := t.learn(ctx); err != nil {
		return err
	}

	for i, agent := range t.agents {
		var edited []string
		for _, text := range t.texts[agent] {
			edited = append(edited, text+" now")
		}
		if err := t.register(ctx, i, edited); err != nil {
			return err
		}
	}
	return nil
}

// isLate reports whether a request is for an agent that learnAndJoin leaves out at first.
func (t *trial) isLate(r request) bool { return slices.Index(t.agents, r.agent)%lateShare == 0 }

// learnAndJoin lets the queue learn without some agents and their requests. These agents then join.
func (t *trial) learnAndJoin(ctx context.Context) error {
	for i := 0; i < len(t.agents); i += lateShare {
		if err := t.Scheduler.Agents().Remove(ctx, agentID(i)); err != nil {
			return err
		}
	}

	t.lessons = slices.DeleteFunc(t.lessons, t.isLate)
	if err := t.learn(ctx); err != nil {
		return err
	}

	for i := 0; i < len(t.agents); i += lateShare {
		if err := t.register(ctx, i, t.texts[t.agents[i]]); err != nil {
			return err
		}
	}
	return nil
}

// awaited returns the agent for which the queue's only task waits, or "" if it fits nobody.
func (t *trial) awaited(ctx context.Context) (string, error) {
	trades, err := t.Scheduler.Router().Trades(ctx, queue)
	if err != nil || trades[0].Waiting == 0 {
		return "", err
	}
	return trades[0].AgentIDs[0], nil
}

// attend lets an agent complete the task of a lesson or hand it back. The agent may get nothing,
// if the queue has just learned something.
func (t *trial) attend(ctx context.Context, agent string, lesson request) (completed bool, err error) {
	held, err := t.Scheduler.Tasks().Lease(ctx, api.LeaseRequest{AgentID: agent})
	switch {
	case err != nil || len(held) == 0:
		return false, err
	case t.label(agent) == lesson.agent:
		return true, t.end(ctx, &held[0], completion)
	}
	return false, t.end(ctx, &held[0], api.TaskCall{Kind: api.CallRelease, NotForMe: true})
}

// work submits the requests at random times to equally fast agents, which are busy for the given
// share of the time. It returns who got each request, and how long they waited on average.
func (t *trial) work(ctx context.Context, busy float64) (chosen []string, wait time.Duration, err error) {
	if t.RunTime <= 0 {
		return nil, 0, fmt.Errorf("run time: %v invalid, must be positive", t.RunTime)
	}
	ctx, stop := context.WithCancelCause(ctx)
	var workers sync.WaitGroup
	var mu sync.Mutex // guards chosen, wait and got
	rng, got := newRandom(), 0
	chosen, runTimes := make([]string, len(t.requests)), make([]time.Duration, len(t.requests))
	for i := range runTimes {
		runTimes[i] = time.Duration(float64(t.RunTime) * (2 + 2*rng.Float64()) / 3)
	}
	for i, agent := range t.agents {
		workers.Go(func() {
			for ctx.Err() == nil {
				held, err := t.Scheduler.Tasks().Lease(ctx, api.LeaseRequest{AgentID: agentID(i), WaitMS: api.MaxLeaseWaitMillis})
				if err == nil && len(held) > 0 {
					n, _ := strconv.Atoi(string(held[0].Payload)) // written below
					mu.Lock()
					chosen[n], got = agent, got+1
					wait += time.Duration(held[0].UpdatedAt-held[0].CreatedAt) * time.Millisecond
					mu.Unlock()
					_ = service.Sleep(ctx, runTimes[n])
					err = t.end(context.WithoutCancel(ctx), &held[0], completion)
				}
				if err != nil {
					stop(err)
				}
			}
		})
	}
	due := time.Now()
	for n := 0; n < len(t.requests) && ctx.Err() == nil; n++ {
		due = due.Add(time.Duration(rng.ExpFloat64() * float64(t.RunTime) / busy / float64(len(t.agents))))
		_ = service.Sleep(ctx, time.Until(due))
		if _, err := t.submit(ctx, api.NewTask{Text: t.requests[n].text, Payload: strconv.AppendInt(nil, int64(n), 10)}); err != nil {
			stop(err)
		}
	}
	// Tasks that fit nobody stay in the queue. So the trial ends when no agent gets a task any more.
	for before, now := -1, 0; before < now && now < len(t.requests) && ctx.Err() == nil; {
		_ = service.Sleep(ctx, max(3*t.RunTime, time.Second))
		mu.Lock()
		before, now = now, got
		mu.Unlock()
	}
	err = context.Cause(ctx)
	stop(nil)
	workers.Wait()
	return chosen, wait / time.Duration(max(got, 1)), err
}
