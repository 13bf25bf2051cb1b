package tenant

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/internal/terminal"
)

// This file exports and restores the tasks of a tenant.

// schedulers returns a client for the tasks of each team, by its name. "" stands for the tasks
// outside of teams.
func (s *session) schedulers() (map[string]*client.Client, error) {
	var all rest.Teams
	if err := s.server.Do(s.Ctx, http.MethodGet, "/teams", nil, &all); err != nil && api.KindOf(err) != api.KindUnsupported {
		return nil, err
	}
	clients := map[string]*client.Client{"": s.server}
	for _, team := range all.Teams {
		clients[team.Name] = s.server.Team(team.Name)
	}
	return clients, nil
}

// eachTask calls fn for the tasks that match a filter, the newest first.
func (s *session) eachTask(tasks api.Tasks, f *api.Filter, fn func(*api.Task) error) error {
	for scroll := (api.TaskScroll{Filter: f}); ; {
		page, next, err := tasks.Scroll(s.Ctx, scroll)
		for i := 0; i < len(page) && err == nil; i++ {
			if err = fn(&page[i]); api.CodeOf(err) == api.CodeTaskNotFound { // it has just expired
				err = nil
			}
		}
		if err != nil || next == nil {
			return err
		}
		scroll.After = *next
	}
}

// taskLine is a line of tasksFile.
type taskLine struct {
	Team string `json:"team,omitempty"`
	api.ExportedTask
}

// exportedQueue is a queue that has exported tasks, schedules or examples.
type exportedQueue struct {
	Team     string               `json:"team,omitempty"`
	Name     string               `json:"name"`
	Config   api.QueueConfig      `json:"config"`
	Examples []api.RoutingExample `json:"examples,omitempty"` // the oldest first
}

// exportedSchedule is a schedule whose tasks are the tenant's.
type exportedSchedule struct {
	Team     string          `json:"team,omitempty"`
	Name     string          `json:"name"`
	Schedule json.RawMessage `json:"schedule"` // as in a request
}

// ownSchedules returns the schedules whose tasks are the tenant's.
func (s *session) ownSchedules(server *client.Client) ([]api.ScheduleInfo, error) {
	all, err := server.Schedules(s.Ctx)
	return slices.DeleteFunc(all, func(one api.ScheduleInfo) bool { return one.Schedule.Task.FairnessKey != s.Name }), err
}

// bodyMax is the largest request that a server accepts.
const bodyMax = 32 << 20

// exportTasks writes the tenant's tasks, and adds their number, queues and schedules to m.
func (s *session) exportTasks(out io.Writer, m *manifest) error {
	schedulers, err := s.schedulers()
	if err != nil {
		return err
	}
	others := map[string]bool{}
	for _, team := range slices.Sorted(maps.Keys(schedulers)) {
		used, sizes := map[string]bool{}, map[api.TaskID]int{}
		schedules, err := s.ownSchedules(schedulers[team])
		for i := 0; i < len(schedules) && err == nil; i++ {
			e := exportedSchedule{Team: team, Name: schedules[i].Name}
			e.Schedule, err = rest.Marshal(&schedules[i].Schedule)
			m.Schedules, used[schedules[i].Schedule.Queue] = append(m.Schedules, e), true
		}
		if err != nil {
			return err
		}
		err = s.eachExportedTask(schedulers[team], func(e *api.ExportedTask) error {
			m.Tasks, used[e.Task.Queue] = m.Tasks+1, true
			s.warnOfOthers(e, others)
			line := taskLine{team, *e}
			text, err := rest.Marshal(&line)
			if err != nil {
				return err
			}
			group := line.planned(0, 0).group
			if sizes[group] <= bodyMax && sizes[group]+len(text) > bodyMax {
				fmt.Fprintf(s.Stderr, "warning: task or run %s has more than %d MiB: it is too large to be restored\n",
					group, bodyMax>>20)
			}
			sizes[group] += len(text)
			_, err = out.Write(append(text, '\n'))
			return err
		})
		if err != nil {
			return err
		}
		queues, err := schedulers[team].Queues().List(s.Ctx)
		if err != nil {
			return err
		}
		for _, q := range queues {
			examples, err := s.ownExamples(schedulers[team], q.Name)
			if err != nil {
				return err
			}
			if used[q.Name] || len(examples) > 0 {
				m.Queues = append(m.Queues, exportedQueue{team, q.Name, q.Config, examples})
			}
		}
	}
	return nil
}

// warnOfOthers warns once for each other fairness key in the tenant's runs. These need such
// children to go on, and only the operator knows whether their key is a tenant's.
func (s *session) warnOfOthers(e *api.ExportedTask, warned map[string]bool) {
	keys := []string{e.Task.FairnessKey}
	for i := range e.Steps {
		keys = append(keys, e.Steps[i].FairnessKey)
	}
	for _, key := range keys {
		if key != "" && key != s.Name && !warned[key] {
			warned[key] = true
			fmt.Fprintf(s.Stderr, "warning: the tenant's runs have children with the fairness key %q: "+
				"if that is another tenant, do not hand out %s\n", key, tasksFile)
		}
	}
}

// eachExportedTask calls fn for the tenant's tasks and for their children, whatever fairness keys
// those have. It reads a parent first. So if work goes on meanwhile, a child is never behind what
// its parent knows of it.
func (s *session) eachExportedTask(server *client.Client, fn func(*api.ExportedTask) error) error {
	type wanted struct{ id, parent api.TaskID } // parent is zero for the tenant's own tasks
	var stack []wanted
	err := s.eachTask(server.Tasks(), api.TenantTasks(s.Name), func(t *api.Task) error {
		stack = append(stack, wanted{id: t.ID})
		return nil
	})
	for seen := map[api.TaskID]bool{}; len(stack) > 0 && err == nil; {
		next := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		if seen[next.id] {
			continue
		}
		var e api.ExportedTask
		switch err = server.Do(s.Ctx, http.MethodGet, "/tasks/"+next.id.String()+"/export", nil, &e); {
		case api.CodeOf(err) == api.CodeTaskNotFound: // it has expired
			err = nil
		case err == nil && cmp.Or(next.parent, e.Task.ParentID) == e.Task.ParentID: // a restored task may name any child
			for _, child := range e.Children {
				stack = append(stack, wanted{child, next.id})
			}
			seen[next.id], err = true, fn(&e)
		}
	}
	return err
}

// The stages in which tasks are restored. Agents may lease a task as soon as it is there, and must
// then find its children. A task must also find its dependencies.
const (
	stageEnded     = iota
	stageRuns      // the unfinished tasks of a run go in one request
	stageDependent // they wait for their dependencies
)

// plannedTask is a line of tasksFile, without its content.
type plannedTask struct {
	team       string
	stage      int
	group      api.TaskID // the run, or else the task; a group goes in one request
	position   uint64     // of the first task of the group
	at, length int64
}

func (a *plannedTask) compare(b *plannedTask) int {
	return cmp.Or(cmp.Compare(a.team, b.team), cmp.Compare(a.stage, b.stage), cmp.Compare(a.position, b.position),
		bytes.Compare(a.group[:], b.group[:]))
}

// taskRestore is a checked tasksFile.
type taskRestore struct {
	*session
	file       *os.File
	schedulers map[string]*client.Client
	schedules  []exportedSchedule
	queues     []exportedQueue
	missing    []exportedQueue // on the server
	plan       []plannedTask   // in the order of the requests
	done       api.RestoredTasks
	refused    map[api.TaskID]bool // tasks that are not restored, and their runs
	refusals   []error
	left       int // tasks that are not restored, because their queues keep nothing
}

// checkTasks reads all tasks of an export, and looks for their queues on the server.
func (s *session) checkTasks(file *os.File, m *manifest) (*taskRestore, error) {
	r := &taskRestore{session: s, file: file, schedules: m.Schedules, queues: m.Queues, refused: map[api.TaskID]bool{}}
	durable, err := r.checkQueues(m.Queues)
	if err != nil {
		return nil, err
	}
	in := bufio.NewReader(file)
	for number, at := 1, int64(0); number <= m.Tasks; number++ {
		text, err := in.ReadBytes('\n')
		var line taskLine
		if err == nil {
			err = rest.Unmarshal(text, &line)
		}
		if err == nil {
			err = api.CheckExportedTasks([]api.ExportedTask{line.ExportedTask})
		}
		if err != nil {
			return nil, fmt.Errorf("%s, line %d of %d: %w", tasksFile, number, m.Tasks, err)
		}
		if durable[[2]string{line.Team, line.Task.Queue}] {
			r.plan = append(r.plan, line.planned(at, int64(len(text))))
		} else {
			r.left++
		}
		at += int64(len(text))
	}
	sortPlan(r.plan)
	return r, nil
}

// sortPlan puts the groups of each stage in the order of their submission.
func sortPlan(plan []plannedTask) {
	first := map[api.TaskID]uint64{}
	for _, p := range plan {
		if p.stage == stageRuns {
			first[p.group] = min(p.position, cmp.Or(first[p.group], p.position))
		}
	}
	for i := range plan {
		if p := &plan[i]; p.stage == stageRuns {
			p.position = first[p.group]
		}
	}
	slices.SortFunc(plan, func(a, b plannedTask) int { return a.compare(&b) })
}

// checkQueues finds the missing queues. It returns the team and the name of each durable queue.
func (r *taskRestore) checkQueues(queues []exportedQueue) (durable map[[2]string]bool, err error) {
	if r.schedulers, err = r.session.schedulers(); err != nil {
		return nil, err
	}
	durable = map[[2]string]bool{}
	for _, q := range queues {
		server, err := r.team(q.Team)
		if err != nil {
			return nil, err
		}
		if err := r.checkExamples(&q); err != nil {
			return nil, fmt.Errorf("%s, queue %q: %w", manifestFile, q.Name, err)
		}

		switch info, err := server.Queues().Get(r.Ctx, q.Name); {
		case api.CodeOf(err) == api.CodeQueueNotFound:
			r.missing = append(r.missing, q)
		case err != nil:
			return nil, err
		case info.Config.Durability == api.InMemory && q.Config.Durability != api.InMemory:
			return nil, fmt.Errorf("queue %q is only in memory here, but the tenant's tasks in it are durable", q.Name)
		}
		durable[[2]string{q.Team, q.Name}] = q.Config.Durability != api.InMemory
	}
	return durable, nil
}

func (r *taskRestore) team(name string) (*client.Client, error) {
	if server := r.schedulers[name]; server != nil {
		return server, nil
	}
	return nil, fmt.Errorf("the tenant has data in team %q, which needs a cluster: create it first, with PUT /teams/%[1]s", name)
}

// restoreSchedules creates the schedules whose names are free.
func (r *taskRestore) restoreSchedules() error {
	for _, e := range r.schedules {
		server, err := r.team(e.Team)
		var schedule api.Schedule
		if err == nil {
			schedule, err = rest.ReadOwn[api.Schedule](e.Schedule)
		}
		if err == nil {
			_, err = server.PutSchedule(r.Ctx, e.Name, schedule, new(uint64(0)))
		}
		switch {
		case api.CodeOf(err) == api.CodeVersionConflict:
			fmt.Fprintf(r.Stderr, "note: schedule %q not restored: the server has one with this name\n", e.Name)
		case err != nil:
			return fmt.Errorf("schedule %q: %w", e.Name, err)
		default:
			fmt.Fprintf(r.Stdout, "schedule %q restored\n", e.Name)
		}
	}
	return nil
}

func (l *taskLine) planned(at, length int64) plannedTask {
	t := &l.Task
	p := plannedTask{team: l.Team, group: t.ID, position: l.Position, at: at, length: length}
	switch {
	case t.Status.Terminal():
		p.stage = stageEnded
	case t.Status == api.TaskBlocked && len(t.DependsOn) > 0 && len(l.Children) == 0:
		p.stage = stageDependent
	default:
		p.stage, p.group = stageRuns, cmp.Or(t.RunID, t.ID)
	}
	return p
}

// run creates the missing queues and restores the examples, tasks and schedules. It goes on after a
// refusal, so that one run does not hold up all others.
func (r *taskRestore) run() error {
	for _, q := range r.missing {
		if err := r.schedulers[q.Team].Queues().Put(r.Ctx, q.Name, q.Config); err != nil {
			return fmt.Errorf("queue %q: %w", q.Name, err)
		}
		if q.Config.Paused {
			fmt.Fprintf(r.Stderr, "queue %q is paused, as in the export: vectord queues resume lets its tasks run\n", q.Name)
		}
	}
	if err := r.restoreExamples(); err != nil { // first, so that the tasks follow them
		return err
	}

	for plan := r.plan; len(plan) > 0; {
		n := requestLength(plan)
		if err := r.restore(plan[:n]); err != nil {
			return err
		}
		plan = plan[n:]
	}
	fmt.Fprintf(r.Stdout, "%s restored\n", terminal.Counted(r.done.Restored, "task"))
	r.note(r.done.Expired, "older than result_ttl_seconds, and only kept while unfinished tasks or dead letters need them")
	r.note(r.done.Existing, "not restored: the server has them already")
	r.note(r.left, "not restored: their queue was only in memory, or was deleted")
	if err := r.restoreSchedules(); err != nil {
		return err
	}
	if missing := len(r.plan) - r.done.Restored - r.done.Existing; missing > 0 {
		return fmt.Errorf("%s not restored, because the server refuses them or tasks that they need: %w",
			terminal.Counted(missing, "task"), errors.Join(r.refusals[:min(len(r.refusals), refusalsShown)]...))
	}
	return nil
}

const refusalsShown = 5

func (r *taskRestore) note(tasks int, what string) {
	if tasks > 0 {
		fmt.Fprintf(r.Stderr, "note: %s %s\n", terminal.Counted(tasks, "task"), what)
	}
}

// restore sends whole groups in one request. If the server refuses it, restore sends each group
// alone.
func (r *taskRestore) restore(some []plannedTask) error {
	tasks, err := r.read(some)
	if len(tasks) == 0 || err != nil {
		return err
	}
	switch err := r.send(some[0].team, tasks); {
	case !slices.Contains(refusalKinds, api.KindOf(err)):
		return err
	case groupLength(some) == len(some):
		r.refusals = append(r.refusals, fmt.Errorf("task or run %s: %w", some[0].group, err))
		for i := range tasks {
			r.refuse(&tasks[i].Task)
		}
		return nil
	}
	for len(some) > 0 && err == nil {
		n := groupLength(some)
		err, some = r.restore(some[:n]), some[n:]
	}
	return err
}

// refusalKinds are the kinds of errors that the content of a task can cause.
var refusalKinds = []api.Kind{api.KindInvalid, api.KindUnprocessable, api.KindNotFound, api.KindConflict, api.KindTooLarge}

func (r *taskRestore) refuse(t *api.Task) {
	r.refused[t.ID], r.refused[cmp.Or(t.RunID, t.ID)] = true, true
}

// read returns planned tasks. It leaves out an unfinished task that needs a refused one, because
// it would fail without it.
func (r *taskRestore) read(some []plannedTask) (tasks []api.ExportedTask, err error) {
	for _, p := range some {
		text := make([]byte, p.length)
		var line taskLine
		if _, err := r.file.ReadAt(text, p.at); err != nil {
			return nil, err
		}
		if err := rest.Unmarshal(text, &line); err != nil {
			return nil, err
		}
		t := &line.Task
		needed := append([]api.TaskID{cmp.Or(t.RunID, t.ID)}, t.DependsOn...)
		if !t.Status.Terminal() && slices.ContainsFunc(needed, func(id api.TaskID) bool { return r.refused[id] }) {
			r.refuse(t)
		} else {
			tasks = append(tasks, line.ExportedTask)
		}
	}
	return tasks, nil
}

func (r *taskRestore) send(team string, tasks []api.ExportedTask) error {
	var done api.RestoredTasks
	body, err := rest.Marshal(&rest.ExportedTasks{Tasks: tasks})
	if err == nil {
		err = r.schedulers[team].Do(r.Ctx, http.MethodPost, "/tasks/restore", body, &done)
	}
	r.done.Restored += done.Restored
	r.done.Existing += done.Existing
	r.done.Expired += done.Expired
	return err
}

// groupLength returns the number of tasks in the first group.
func groupLength(plan []plannedTask) (n int) {
	for n < len(plan) && plan[n].compare(&plan[0]) == 0 {
		n++
	}
	return n
}

// restoreBytes is the size of a request with tasks, unless one group is larger.
const restoreBytes = 1 << 20

// requestLength returns how many tasks go in the next request: whole groups of one team and stage.
func requestLength(plan []plannedTask) int {
	first, whole, size := &plan[0], 0, int64(0)
	for i := range plan {
		p := &plan[i]
		if i > 0 && p.compare(&plan[i-1]) != 0 {
			whole = i
		}
		size += p.length
		if whole > 0 && (size > restoreBytes || i >= api.MaxTaskBatch || p.team != first.team || p.stage != first.stage) {
			return whole
		}
	}
	return len(plan)
}
