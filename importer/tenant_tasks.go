package importer

import (
	"bufio"
	"bytes"
	"cmp"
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
func (s *tenantSession) schedulers() (map[string]*client.Client, error) {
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
func (s *tenantSession) eachTask(tasks api.Tasks, f *api.Filter, fn func(*api.Task) error) error {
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

// exportedQueue is a queue that has exported tasks.
type exportedQueue struct {
	Team   string          `json:"team,omitempty"`
	Name   string          `json:"name"`
	Config api.QueueConfig `json:"config"`
}

// exportTasks writes the tenant's tasks, and adds their number and their queues to m.
func (s *tenantSession) exportTasks(out io.Writer, m *manifest) error {
	schedulers, err := s.schedulers()
	if err != nil {
		return err
	}
	for _, team := range slices.Sorted(maps.Keys(schedulers)) {
		used := map[string]bool{}
		err := s.eachExportedTask(schedulers[team], func(e *api.ExportedTask) error {
			m.Tasks, used[e.Task.Queue] = m.Tasks+1, true
			line, err := rest.Marshal(&taskLine{team, *e})
			if err == nil {
				_, err = out.Write(append(line, '\n'))
			}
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
			if used[q.Name] {
				m.Queues = append(m.Queues, exportedQueue{team, q.Name, q.Config})
			}
		}
	}
	return nil
}

// eachExportedTask calls fn for the tenant's tasks and for their children, whatever fairness keys
// those have. It reads a parent first. So if work goes on meanwhile, a child is never behind what
// its parent knows of it.
func (s *tenantSession) eachExportedTask(server *client.Client, fn func(*api.ExportedTask) error) error {
	var stack []api.TaskID
	err := s.eachTask(server.Tasks(), api.TenantTasks(s.Name), func(t *api.Task) error {
		stack = append(stack, t.ID)
		return nil
	})
	for seen := map[api.TaskID]bool{}; len(stack) > 0 && err == nil; {
		id := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		if seen[id] {
			continue
		}
		seen[id] = true
		var e api.ExportedTask
		switch err = server.Do(s.Ctx, http.MethodGet, "/tasks/"+id.String()+"/export", nil, &e); {
		case api.CodeOf(err) == api.CodeTaskNotFound: // it has expired
			err = nil
		case err == nil:
			stack, err = append(stack, e.Children...), fn(&e)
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
	*tenantSession
	file       *os.File
	schedulers map[string]*client.Client
	missing    []exportedQueue // on the server
	plan       []plannedTask   // in the order of the requests
	left       int             // tasks that are not restored, because their queues keep nothing
}

// checkTasks reads all tasks of an export, and looks for their queues on the server.
func (s *tenantSession) checkTasks(file *os.File, m *manifest) (*taskRestore, error) {
	r := &taskRestore{tenantSession: s, file: file}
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
	if r.schedulers, err = r.tenantSession.schedulers(); err != nil {
		return nil, err
	}
	durable = map[[2]string]bool{}
	for _, q := range queues {
		if q.Config.Durability == api.InMemory {
			continue
		}
		server := r.schedulers[q.Team]
		if server == nil {
			return nil, fmt.Errorf("the tenant has tasks in team %q: create it first", q.Team)
		}
		switch info, err := server.Queues().Get(r.Ctx, q.Name); {
		case api.CodeOf(err) == api.CodeQueueNotFound:
			r.missing = append(r.missing, q)
		case err != nil:
			return nil, err
		case info.Config.Durability == api.InMemory:
			return nil, fmt.Errorf("queue %q is only in memory here, but the tenant's tasks in it are durable", q.Name)
		}
		durable[[2]string{q.Team, q.Name}] = true
	}
	return durable, nil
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

// run creates the missing queues and restores the tasks. It goes on after a group that is too
// large, so that one run does not hold up all others.
func (r *taskRestore) run() error {
	for _, q := range r.missing {
		if err := r.schedulers[q.Team].Queues().Put(r.Ctx, q.Name, q.Config); err != nil {
			return fmt.Errorf("queue %q: %w", q.Name, err)
		}
	}
	var total api.RestoredTasks
	var tooLarge error
	for plan := r.plan; len(plan) > 0; {
		some := plan[:requestLength(plan)]
		plan = plan[len(some):]
		done, err := r.send(some)
		if client.StatusOf(err) == http.StatusRequestEntityTooLarge {
			tooLarge = errors.Join(tooLarge, fmt.Errorf("task or run %s is not restored: %w", some[0].group, err))
		} else if err != nil {
			return err
		}
		total.Restored, total.Existing, total.Expired = total.Restored+done.Restored, total.Existing+done.Existing, total.Expired+done.Expired
	}
	fmt.Fprintf(r.Stdout, "%s restored\n", terminal.Counted(total.Restored, "task"))
	r.note(total.Existing, "the server has them already")
	r.note(total.Expired, "they ended longer ago than their queue's result_ttl_seconds")
	r.note(r.left, "their queue was only in memory, or was deleted")
	return tooLarge
}

func (r *taskRestore) note(tasks int, reason string) {
	if tasks > 0 {
		fmt.Fprintf(r.Stderr, "note: %s not restored: %s\n", terminal.Counted(tasks, "task"), reason)
	}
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

func (r *taskRestore) send(some []plannedTask) (done api.RestoredTasks, err error) {
	var request rest.ExportedTasks
	for _, p := range some {
		text := make([]byte, p.length)
		var line taskLine
		if _, err := r.file.ReadAt(text, p.at); err != nil {
			return done, err
		}
		if err := rest.Unmarshal(text, &line); err != nil {
			return done, err
		}
		request.Tasks = append(request.Tasks, line.ExportedTask)
	}
	body, err := rest.Marshal(&request)
	if err == nil {
		err = r.schedulers[some[0].team].Do(r.Ctx, http.MethodPost, "/tasks/restore", body, &done)
	}
	return done, err
}
