package scheduler

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// TestScripts runs the scripts in testdata, which explain by examples who gets which task. A script
// consists of blocks: some commands, a line with ----, and what has happened to the tasks. The
// method do describes the commands. Settings have the names of the HTTP API.
//
// After a change of behavior, run the test with -rewrite and look at the difference.
func TestScripts(t *testing.T) {
	paths, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(paths) == 0 {
		t.Fatalf("found %d scripts: %v", len(paths), err)
	}
	for _, path := range paths {
		t.Run(strings.TrimSuffix(filepath.Base(path), ".txt"), func(t *testing.T) {
			s := newScript(t)
			defer func() { s.close() }()
			datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
				if d.Cmd == "reset" {
					s.close()
					s = newScript(t)
					return ""
				}
				return s.run(t, d)
			})
		})
	}
}

// script runs the commands of a script.
type script struct {
	*harness
	out     strings.Builder
	names   []string // of the tasks, in the order of submission
	tasks   map[string]*told
	waiting []*poll
}

// told is what the script has last said about a task.
type told struct {
	id      api.TaskID
	lease   api.LeaseID // its last one
	status  api.TaskStatus
	attempt int
	runAt   api.Timestamp
	stops   bool // its agent is asked to stop
}

func newScript(t *testing.T) *script {
	return &script{harness: newHarness(t), tasks: map[string]*told{}}
}

func (s *script) run(t *testing.T, d *datadriven.TestData) string {
	s.t = t
	s.out.Reset()
	s.line(d.Cmd, d.CmdArgs)
	for line := range strings.Lines(d.Input) {
		cmd, args, err := datadriven.ParseLine(line)
		s.must(err)
		s.line(cmd, args)
	}
	out := s.out.String()
	for name, task := range s.tasks {
		out = strings.ReplaceAll(out, task.id.String(), name)
	}
	return out
}

func (s *script) line(cmd string, args []datadriven.CmdArg) {
	s.t.Helper()
	var words []string
	settings := map[string]any{}
	for _, a := range args {
		if cmd == "graph" {
			break
		}
		if a.Vals == nil {
			words = append(words, a.Key)
		} else {
			s.set(settings, a.Key, a.Vals)
		}
	}
	do := func() error { return s.do(cmd, words, settings) }
	if cmd == "graph" {
		do = func() error { return s.graph(args[0].Key, args[1:]) }
	}
	if err := do(); err != nil {
		s.say("refused: %v", err)
	}
	s.dispatch("")
}

func (s *script) say(format string, args ...any) { fmt.Fprintf(&s.out, format+"\n", args...) }

// set adds a setting in the form that the HTTP API takes. The setting a.b is the field b of a.
func (s *script) set(settings map[string]any, key string, values []string) {
	if outer, inner, ok := strings.Cut(key, "."); ok {
		if settings[outer] == nil {
			settings[outer] = map[string]any{}
		}
		s.set(settings[outer].(map[string]any), inner, values)
		return
	}
	list := make([]any, len(values))
	for i, v := range values {
		if key == "depends_on" {
			id := api.TaskID{1}
			if task := s.tasks[v]; task != nil {
				id = task.id
			}
			v = id.String()
		}
		if key == "functions" {
			v = fmt.Sprintf(`{"name":%q}`, v)
		}
		list[i] = v
		if json.Valid([]byte(v)) {
			list[i] = json.RawMessage(v)
		}
	}
	switch key {
	case "queues", "capabilities", "tags", "depends_on", "vector", "submit", "functions":
		settings[key] = list
	default:
		settings[key] = list[0]
	}
}

// read reads settings into a struct. It keeps the fields for which there is no setting.
func (s *script) read(settings map[string]any, into any) {
	s.t.Helper()
	b, err := json.Marshal(settings)
	s.must(err)
	r := json.NewDecoder(bytes.NewReader(b))
	r.DisallowUnknownFields()
	s.must(r.Decode(into))
}

// do runs a command. words are its arguments without a value.
func (s *script) do(cmd string, words []string, settings map[string]any) error {
	s.t.Helper()
	switch cmd {
	case "queue": // QUEUE SETTING=VALUE...: create a queue, or change the given settings
		config := api.DefaultQueueConfig()
		if q := s.s.state.queues[words[0]]; q != nil {
			config = q.config
		}
		s.read(settings, &config)
		return s.s.Queues().Put(background, words[0], config)
	case "agent": // AGENT queues=QUEUE SETTING=VALUE...: register an agent, and say which tasks it holds
		if v, ok := settings["vector"]; ok {
			delete(settings, "vector")
			settings["vectors"] = []any{v}
		}
		var config api.AgentConfig
		s.read(settings, &config)
		err := s.s.Agents().Register(background, words[0], config)
		held, _, _ := s.s.Tasks().Scroll(background, api.HeldBy(words[0]))
		for i := range held {
			s.say("%s holds %s", words[0], held[i].ID)
		}
		return err
	case "submit": // QUEUE TASK... SETTING=VALUE...: submit tasks, one after another
		n := s.task(settings)
		for _, name := range words[1:] {
			n.Payload = strconv.AppendQuote(nil, name)
			out, err := s.s.Tasks().SubmitEach(background, words[0], []api.NewTask{n})
			if err = cmp.Or(err, out[0].Err); err != nil {
				return err
			}
			s.add(name, out[0].TaskID)
			if out[0].Admission == api.AdmissionBackpressure {
				s.say("%s: please slow down", name)
			}
			if out[0].Deduplicated {
				s.say("%s: submitted before", name)
			}
		}
	case "route": // QUEUE SETTING=VALUE...: say who would get a task
		n := s.task(settings)
		d, err := s.s.Router().Route(background, api.RouteRequest{Queue: words[0], Vector: n.Vector, Tags: n.Tags, AgentID: n.AgentID})
		s.explain(&d)
		return err
	case "lease": // AGENT [NUMBER] [queue=QUEUE]: ask for tasks
		r := api.LeaseRequest{AgentID: words[0]}
		if len(words) > 1 {
			r.MaxTasks, _ = strconv.Atoi(words[1])
		}
		r.Queue, _ = settings["queue"].(string)
		tasks, err := s.s.Tasks().Lease(background, r)
		if err == nil && len(tasks) == 0 {
			s.say("nothing for %s", words[0])
		}
		return err
	case "wait": // AGENT...: ask, and wait for a task
		for _, name := range words {
			p := &poll{agent: s.s.state.agents[name], want: 1, filled: make(chan struct{}, 1)}
			p.agent.seen(s.now)
			s.dispatcher.collect(p)
			if len(p.chosen) == 0 {
				s.dispatcher.wait(p, true)
			}
			s.waiting = append(s.waiting, p)
		}
	case "complete": // TASK... [queue=QUEUE submit=(TASK,...)]: complete tasks, and submit others in the same step
		c := api.TaskCall{Kind: api.CallComplete, Result: []byte("1")}
		var names []string
		if queue, ok := settings["queue"].(string); ok {
			var followUps []api.NewTask
			for _, name := range settings["submit"].([]any) {
				names = append(names, name.(string))
				followUps = append(followUps, api.NewTask{Payload: strconv.AppendQuote(nil, name.(string))})
			}
			c.Effects.Tasks = map[string][]api.NewTask{queue: followUps}
		}
		return s.calls(words, c, names...)
	case "fail": // TASK... [code=CODE] [final=true] [retry_after_ms=N]: report failed attempts
		c := api.TaskCall{Kind: api.CallFail, Error: api.TaskError{Code: "broken"}, Final: settings["final"] != nil}
		if code, ok := settings["code"].(string); ok {
			c.Error.Code = code
		}
		if pause, ok := settings["retry_after_ms"].(json.RawMessage); ok {
			s.must(json.Unmarshal(pause, &c.RetryAfterMS))
		}
		return s.calls(words, c)
	case "release": // TASK...: give tasks back
		return s.calls(words, api.TaskCall{Kind: api.CallRelease})
	case "handback": // TASK...: say that tasks are not for their agents
		return s.calls(words, api.TaskCall{Kind: api.CallRelease, NotForMe: true})
	case "reassign": // TASK AGENT
		_, err := s.s.Router().Reassign(background, s.tasks[words[0]].id, words[1])
		return err
	case "who": // QUEUE vector=VECTOR: name the agent that would get a task
		d, err := s.s.Router().Route(background, api.RouteRequest{Queue: words[0], Vector: s.task(settings).Vector})
		s.say("it would go to %s", cmp.Or(d.AgentID, "nobody"))
		return err
	case "examples": // QUEUE: list what the queue has learned
		examples, err := s.s.Router().Examples(background, words[0], 0)
		var lines []string
		for _, e := range examples {
			lines = append(lines, fmt.Sprintf("%s is for %s, %s", s.nameOf(e.TaskID), cmp.Or(e.AgentID, "somebody else"), e.Source))
		}
		slices.Sort(lines)
		s.say("learned: %s", cmp.Or(strings.Join(lines, "; "), "nothing"))
		return err
	case "forget": // QUEUE TASK: remove an example
		n, err := s.s.Router().ForgetExamples(background, words[0], api.ExampleSelector{TaskID: s.tasks[words[1]].id})
		s.say("forgotten: %d", n)
		return err
	case "trades": // QUEUE: list the trades
		trades, err := s.s.Router().Trades(background, words[0])
		for _, t := range trades {
			s.say("trade of %s: %d of %d busy, %d waiting", strings.Join(t.AgentIDs, ", "), t.InFlight, t.Capacity, t.Waiting)
		}
		return err
	case "stalled": // QUEUE: say whether a task waits until somebody acts
		info, err := s.s.Queues().Get(background, words[0])
		s.say("stalled: %s", cmp.Or(info.Stalled, "none"))
		return err
	case "heartbeat": // TASK...: extend leases
		return s.calls(words, api.TaskCall{Kind: api.CallHeartbeat})
	case "ask": // TASK...: ask for input
		return s.calls(words, api.TaskCall{Kind: api.CallRequestInput, Request: []byte(`"?"`)})
	case "answer": // TASK: give the input
		_, err := s.s.Tasks().GiveInput(background, s.tasks[words[0]].id, api.Answer{Response: []byte(`"!"`)})
		return err
	case "cancel": // TASK
		_, err := s.s.Tasks().Cancel(background, s.tasks[words[0]].id)
		return err
	case "redrive": // QUEUE [TASK...]: queue dead letters again; all of them if none is named
		if len(words) == 1 {
			n, err := s.s.Tasks().RedriveAll(background, words[0])
			s.say("redriven: %d", n)
			return err
		}

		var ids []api.TaskID
		for _, name := range words[1:] {
			ids = append(ids, s.tasks[name].id)
		}
		n, err := s.s.Tasks().Redrive(background, words[0], ids)
		s.say("redriven: %d", n)
		return err
	case "change": // ACTION QUEUE [STATUS...] [type=TYPE] [priority=N] [run_at=TIME]: change many tasks
		c := api.TaskChange{Action: api.TaskAction(words[0]), Select: api.TaskScroll{Queue: words[1]}}
		for _, word := range words[2:] {
			c.Select.Status = append(c.Select.Status, 0)
			s.must(c.Select.Status[len(c.Select.Status)-1].UnmarshalText([]byte(word)))
		}
		c.Select.Type, _ = settings["type"].(string)
		delete(settings, "type")
		s.read(settings, &c)
		n, _, err := s.s.Tasks().ChangePage(background, c)
		s.say("changed: %d", n)
		return err
	case "news": // AGENT: send its heartbeat, and say which tasks it should stop
		news, err := s.s.Agents().Heartbeat(background, words[0], api.AgentHeartbeat{})
		for _, name := range s.names {
			if slices.Contains(news.CancelRequested, s.tasks[name].id) {
				s.say("%s should stop %s", words[0], name)
			}
		}
		return err
	case "drain": // AGENT: give it no more tasks
		return s.s.Agents().Drain(background, words[0], true)
	case "dies": // AGENT: its process or connection has ended
		return s.s.EndLeases(background, words[0], "died")
	case "remove": // AGENT
		return s.s.Agents().Remove(background, words[0])
	case "delete": // QUEUE
		return s.s.Queues().Delete(background, words[0], true)
	case "pass": // DURATION: let time pass
		d, err := time.ParseDuration(words[0])
		s.passTime(d.Milliseconds())
		return err
	case "sweep": // delete what was kept long enough
		return s.sweeper.sweepTasks(background)
	case "restart": // DURATION: stop the server for some time
		d, err := time.ParseDuration(words[0])
		s.must(err)
		s.reopen()
		s.now += d.Milliseconds()
		s.command([]byte{byte(commands.CommandElected)})
		s.waiting = nil
	case "why": // TASK: say why it waits, or why its agent got it
		task, err := s.s.Tasks().Get(background, s.tasks[words[0]].id)
		if err != nil || task.WaitingReason != "" {
			s.say("%s", task.WaitingReason)
			return err
		}
		decisions, err := s.s.Tasks().Decisions(background, task.ID)
		if len(decisions) > 0 {
			s.explain(&decisions[len(decisions)-1])
		}
		return err
	case "list": // QUEUE [STATUS]: list tasks
		c := api.TaskScroll{Queue: words[0]}
		for _, word := range words[1:] {
			c.Status = append(c.Status, 0)
			s.must(c.Status[len(c.Status)-1].UnmarshalText([]byte(word)))
		}
		tasks, _, err := s.s.Tasks().Scroll(background, c)
		for i := range tasks {
			s.say("%s", tasks[i].ID)
		}
		return err
	case "count": // QUEUE: count tasks by status
		info, err := s.s.Queues().Get(background, words[0])
		for status := api.TaskScheduled; status <= api.TaskCancelled; status++ {
			if n := info.Counts[status]; n > 0 {
				s.say("%d %s", n, status)
			}
		}
		return err
	default:
		s.t.Fatalf("there is no command %q", cmd)
	}
	return nil
}

// task returns a new task with the given settings.
func (s *script) task(settings map[string]any) (n api.NewTask) {
	s.t.Helper()
	n.RunOnDependencyFailure = settings["on_dependency_failure"] == "run"
	delete(settings, "on_dependency_failure")
	s.read(settings, &n)
	return n
}

// graph submits tasks in one request: QUEUE TASK... TASK=PARENT... TASK=(PARENT,...)...
func (s *script) graph(queue string, args []datadriven.CmdArg) error {
	tasks := make([]api.NewTask, len(args))
	for i, a := range args {
		n := &tasks[i]
		n.Ref, n.IdempotencyKey, n.Payload = a.Key, a.Key, strconv.AppendQuote(nil, a.Key)
		for _, parent := range a.Vals {
			earlier := s.tasks[parent]
			if earlier == nil || slices.ContainsFunc(args, func(a datadriven.CmdArg) bool { return a.Key == parent }) {
				n.DependsOnRefs = append(n.DependsOnRefs, parent)
			} else {
				n.DependsOn = append(n.DependsOn, earlier.id)
			}
		}
	}
	out, err := s.s.Tasks().SubmitEach(background, queue, tasks)
	for i := range out {
		s.add(tasks[i].Ref, out[i].TaskID)
		if out[i].Deduplicated {
			s.say("%s: submitted before", tasks[i].Ref)
		}
	}
	return err
}

func (s *script) nameOf(id api.TaskID) string {
	return s.names[slices.IndexFunc(s.names, func(name string) bool { return s.tasks[name].id == id })]
}

func (s *script) add(name string, id api.TaskID) {
	if s.tasks[name] == nil {
		s.names = append(s.names, name)
		s.tasks[name] = &told{id: id}
	}
}

// calls makes the same call for several tasks, each under the last lease of the task. followUps are
// the names of the tasks that the call submits.
func (s *script) calls(names []string, c api.TaskCall, followUps ...string) error {
	s.t.Helper()
	for _, name := range names {
		c.ID, c.LeaseID = s.tasks[name].id, s.tasks[name].lease
		out := s.call(c)
		if out.Err != nil {
			return out.Err
		}
		for i, id := range out.Tasks {
			s.add(followUps[i], id)
		}
	}
	return nil
}

// passTime advances the clock. It stops whenever something is due.
func (s *script) passTime(millis int64) {
	s.t.Helper()
	for start, end := s.now, s.now+millis; s.now < end; {
		step := end - s.now
		for _, h := range [...]*timers{&s.s.state.timers, &s.s.state.volatile.timers} {
			if _, at := h.next(); at != 0 {
				step = min(step, max(at-s.now, 1))
			}
		}
		if len(s.waiting) > 0 {
			step = min(step, rematchEvery.Milliseconds())
		}
		s.pass(step)
		s.dispatch(fmt.Sprintf("after %v, ", time.Duration(s.now-start)*time.Millisecond))
	}
}

// dispatch gives tasks to the agents that wait. Then it says which tasks have changed.
func (s *script) dispatch(when string) {
	for turns := ^uint64(0); turns != s.dispatcher.turns; {
		turns = s.dispatcher.turns
		s.finishTraining()
		for s.dispatcher.dispatch(true) {
		}
		s.waiting = slices.DeleteFunc(s.waiting, func(p *poll) bool {
			if len(p.chosen) > 0 {
				_, err := s.s.grantAll(background, s.dispatcher, p, 0)
				s.must(err)
			}
			return len(p.chosen) > 0
		})
	}
	tasks := make([]api.Task, len(s.names))
	for i, name := range s.names {
		tasks[i], _ = s.s.Tasks().Get(background, s.tasks[name].id) // stays empty if the task is no longer kept
		tasks[i].Type = name
	}
	// In the order in which they were leased.
	slices.SortStableFunc(tasks, func(a, b api.Task) int { return cmp.Compare(a.LeaseID, b.LeaseID) })
	for i := range tasks {
		t := &tasks[i]
		last := s.tasks[t.Type]
		now := told{last.id, cmp.Or(t.LeaseID, last.lease), t.Status, t.Attempt, t.RunAt, t.CancelRequested}
		if now != *last {
			*last = now
			s.say("%s%s: %s", when, t.Type, s.describe(t))
		}
	}
}

func (s *script) describe(t *api.Task) string {
	switch {
	case t.Status == 0:
		return "no longer kept"
	case t.CancelRequested:
		return t.Agent + " is asked to stop"
	case t.Status == api.TaskRunning:
		return fmt.Sprintf("%s gets it, attempt %d", t.Agent, t.Attempt)
	case t.Status == api.TaskScheduled:
		return fmt.Sprintf("scheduled in %v", time.Duration(int64(t.RunAt)-s.now)*time.Millisecond)
	case t.Error != nil && t.Status != api.TaskCompleted:
		return fmt.Sprintf("%s, %s", t.Status, t.Error.Code)
	}
	return t.Status.String()
}

func (s *script) explain(d *api.Decision) {
	for _, c := range d.Candidates {
		if c.AgentID == d.AgentID {
			c.Reason = "chosen"
		}
		s.say("%s, similarity %.2f: %s", c.AgentID, c.Similarity, cmp.Or(c.Reason, "eligible"))
	}
}
