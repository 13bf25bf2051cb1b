package main

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/terminal"
)

// queuesCmd has the commands for queues.
type queuesCmd struct {
	List   queuesListCmd   `cmd:"" help:"List queues with their tasks and agents."`
	Show   queuesShowCmd   `cmd:"" help:"Show the configuration of a queue."`
	Pause  queuesPauseCmd  `cmd:"" help:"Give no more tasks of a queue to agents."`
	Resume queuesResumeCmd `cmd:"" help:"Give tasks of a paused queue to agents again."`
}

type queuesListCmd struct {
	listFlags   `embed:""`
	serverFlags `embed:""`
}

// Run prints a row for each queue.
func (c *queuesListCmd) Run(s *session, server *client.Client) error {
	queues, err := server.Queues().List(s.Ctx)
	if err != nil {
		return err
	}
	list := c.listing(s, "QUEUE", "WAITING", "RUNNING", "FAILED", "OLDEST", "AGENTS", "STATE")
	for _, q := range queues {
		waiting, oldest, state := 0, "", ""
		for status, n := range q.Counts {
			if !status.Terminal() && status != api.TaskRunning {
				waiting += n
			}
		}
		if q.OldestMS > 0 {
			oldest = terminal.InOneUnit(time.Duration(q.OldestMS) * time.Millisecond)
		}
		parked := 0
		for _, version := range q.Versions {
			parked += version.Parked
		}
		if q.Config.Halted() {
			state = "paused"
		} else if parked > 0 {
			state = fmt.Sprint(parked, " parked")
		}
		if err := list.add(q, q.Name, waiting, q.Counts[api.TaskRunning], q.Counts[api.TaskFailed], oldest, q.Agents, state); err != nil {
			return err
		}
	}
	return list.end("no queues")
}

type queuesShowCmd struct {
	Queue       string `arg:"" help:"Name of the queue."`
	listFlags   `embed:""`
	serverFlags `embed:""`
}

// Run prints the queue.
func (c *queuesShowCmd) Run(s *session, server *client.Client) error {
	queue, err := server.Queues().Get(s.Ctx, c.Queue)
	if err != nil {
		return err
	}
	if c.JSON {
		return c.listing(s).add(queue)
	}
	versions := queue.Versions
	queue.Versions = nil
	if err := fieldsOf(s, queue, "config"); err != nil || len(versions) == 0 {
		return err
	}
	fmt.Fprintln(s.Stdout)
	list := c.listing(s, "VERSION", "AGENTS", "UNFINISHED", "PARKED")
	for _, v := range versions {
		if err := list.add(v, v.Version, v.Agents, v.Tasks, v.Parked); err != nil {
			return err
		}
	}
	return list.end("")
}

type queuesPauseCmd struct {
	Queue       string `arg:"" help:"Name of the queue."`
	serverFlags `embed:""`
}

// Run pauses the queue.
func (c *queuesPauseCmd) Run(s *session, server *client.Client) error {
	if err := server.Queues().Pause(s.Ctx, c.Queue, true); err != nil {
		return err
	}
	_, err := fmt.Fprintln(s.Stdout, "paused")
	return err
}

type queuesResumeCmd struct {
	Queue       string `arg:"" help:"Name of the queue."`
	serverFlags `embed:""`
}

// Run resumes the queue.
func (c *queuesResumeCmd) Run(s *session, server *client.Client) error {
	if err := server.Queues().Pause(s.Ctx, c.Queue, false); err != nil {
		return err
	}
	_, err := fmt.Fprintln(s.Stdout, "resumed")
	return err
}

// agentsCmd has the commands for agents.
type agentsCmd struct {
	List   agentsListCmd   `cmd:"" help:"List agents with their load."`
	Show   agentsShowCmd   `cmd:"" help:"Show an agent and the tasks that it holds."`
	Drain  agentsDrainCmd  `cmd:"" help:"Give an agent no more tasks; it completes those that it has."`
	Resume agentsResumeCmd `cmd:"" help:"Give tasks to a drained agent again."`
}

type agentsListCmd struct {
	listFlags   `embed:""`
	serverFlags `embed:""`
}

// Run prints a row for each agent.
func (c *agentsListCmd) Run(s *session, server *client.Client) error {
	agents, err := server.Agents().List(s.Ctx)
	if err != nil {
		return err
	}
	list := c.listing(s, "AGENT", "STATUS", "TASKS", "CAPACITY", "COMPLETED", "FAILED", "SEEN", "VERSION", "QUEUES")
	for _, a := range agents {
		if err := list.add(a, a.ID, statusOf(&a), a.InFlight, a.Capacity, a.Completed, a.Failed, age(a.LastSeen), a.Version, strings.Join(a.Queues, " ")); err != nil {
			return err
		}
	}
	return list.end("no agents")
}

// statusOf returns the status of an agent, and says if it fails tasks that others complete.
func statusOf(a *api.Agent) string {
	if len(a.Outliers) > 0 {
		return string(a.Status) + ", failing"
	}
	return string(a.Status)
}

// agentFlags name an agent.
type agentFlags struct {
	Agent       string `arg:"" help:"Id of the agent."`
	serverFlags `embed:""`
}

type agentsShowCmd struct {
	agentFlags `embed:""`
	listFlags  `embed:""`
}

// Run prints the agent and its tasks.
func (c *agentsShowCmd) Run(s *session, server *client.Client) error {
	agent, err := server.Agents().Get(s.Ctx, c.Agent)
	if err != nil {
		return err
	}
	if c.JSON {
		return c.listing(s).add(agent)
	}
	if err := fieldsOf(s, agent); err != nil {
		return err
	}
	tasks, _, err := server.Tasks().Scroll(s.Ctx, api.HeldBy(c.Agent))
	if err != nil || len(tasks) == 0 {
		return err
	}
	fmt.Fprintln(s.Stdout, "\nIts tasks:")
	list := c.listing(s, "TASK", "QUEUE", "TYPE/FUNCTION", "AGE", "NOTE")
	for i := range tasks {
		t := &tasks[i]
		if err := list.add(nil, t.ID, t.Queue, cmp.Or(t.Type, t.Function), age(t.CreatedAt), remark(t)); err != nil {
			return err
		}
	}
	return list.end("")
}

type agentsDrainCmd struct {
	agentFlags `embed:""`
	Wait       bool `help:"Wait until the agent holds no more tasks."`
}

// drainPoll is the time between two looks at a draining agent.
const drainPoll = 500 * time.Millisecond

// Run drains the agent.
func (c *agentsDrainCmd) Run(s *session, server *client.Client) error {
	if err := server.Agents().Drain(s.Ctx, c.Agent, true); err != nil {
		return err
	}
	for c.Wait {
		agent, err := server.Agents().Get(s.Ctx, c.Agent)
		if err != nil {
			return err
		}
		if agent.InFlight == 0 {
			break
		}
		if service.Sleep(s.Ctx, drainPoll) != nil {
			return s.Ctx.Err()
		}
	}
	_, err := fmt.Fprintln(s.Stdout, "drained")
	return err
}

type agentsResumeCmd struct {
	agentFlags `embed:""`
}

// Run ends the draining.
func (c *agentsResumeCmd) Run(s *session, server *client.Client) error {
	if err := server.Agents().Drain(s.Ctx, c.Agent, false); err != nil {
		return err
	}
	_, err := fmt.Fprintln(s.Stdout, "resumed")
	return err
}
