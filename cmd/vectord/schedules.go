package main

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/terminal"
)

// schedulesCmd has the commands for schedules.
type schedulesCmd struct {
	Set    schedulesSetCmd    `cmd:"" help:"Create or replace a schedule."`
	List   schedulesListCmd   `cmd:"" help:"List schedules with their next and last runs."`
	Show   schedulesShowCmd   `cmd:"" help:"Show a schedule and its task."`
	Pause  schedulesPauseCmd  `cmd:"" help:"Submit no more tasks of a schedule."`
	Resume schedulesResumeCmd `cmd:"" help:"Submit the tasks of a paused schedule again."`
	Delete schedulesDeleteCmd `cmd:"" help:"Delete a schedule, but not its tasks."`
}

// scheduleFlags name a schedule.
type scheduleFlags struct {
	Schedule    string `arg:"" help:"Name of the schedule."`
	serverFlags `embed:""`
}

type schedulesSetCmd struct {
	scheduleFlags `embed:""`
	taskFlags     `embed:""`
	Payload       string        `arg:"" optional:"" help:"JSON for the agent."`
	Cron          string        `help:"When to submit the task: minute, hour, day of month, month and day of week." placeholder:"FIELDS"`
	Every         time.Duration `help:"Instead of --cron: an interval, such as 10m or 24h." placeholder:"TIME"`
	TimeZone      string        `help:"Time zone, such as Europe/Berlin; default: UTC." placeholder:"NAME"`
	Missed        string        `help:"Runs to make up after an outage: last, all or none." enum:"last,all,none" default:"last"`
	SkipIfRunning bool          `help:"Skip a run while the last task is unfinished."`
	Paused        bool          `help:"Submit nothing until it is resumed. Without this flag, a paused schedule runs again."`
}

// Help is shown by schedules set --help.
func (schedulesSetCmd) Help() string {
	return `Examples:

    vectord schedules set sales reports '{"about": "sales"}' --cron '0 9 * * MON-FRI' --time-zone Europe/Berlin
    vectord schedules set tidy chores --type clean_up --every 10m --skip-if-running`
}

// Validate checks the flags. kong calls it.
func (c *schedulesSetCmd) Validate() error {
	if (c.Cron == "") == (c.Every == 0) {
		return errors.New("give either --cron or --every")
	}
	if c.Every < 0 || c.Every%time.Second != 0 {
		return fmt.Errorf("--every: %v is not a positive number of whole seconds", c.Every)
	}
	return nil
}

// Run stores the schedule.
func (c *schedulesSetCmd) Run(s *session, server *client.Client) error {
	task, err := c.task(s)
	if err != nil {
		return err
	}
	if task.Payload, err = parsePayload(c.Payload); err != nil {
		return err
	}
	return c.put(s, server, api.Schedule{Queue: c.Queue, Task: task, Cron: c.Cron, EverySeconds: int(c.Every / time.Second),
		TimeZone: c.TimeZone, Missed: api.MissedRuns(c.Missed), SkipIfRunning: c.SkipIfRunning, Paused: c.Paused}, nil)
}

// put stores the schedule, and prints its next run.
func (f *scheduleFlags) put(s *session, server *client.Client, schedule api.Schedule, ifVersion *uint64) error {
	info, err := server.PutSchedule(s.Ctx, f.Schedule, schedule, ifVersion)
	if err != nil {
		return err
	}
	text := nextRun(&info)
	if info.NextRun != 0 {
		text = fmt.Sprintf("next run %s, at %s", text, info.NextRun.Time().Local().Format(time.DateTime+" MST"))
	}
	_, err = fmt.Fprintln(s.Stdout, text)
	return err
}

func nextRun(info *api.ScheduleInfo) string {
	switch {
	case info.Schedule.Paused:
		return "paused"
	case info.NextRun == 0:
		return "never due"
	}
	return "in " + terminal.InOneUnit(time.Until(info.NextRun.Time()).Round(time.Second))
}

func lastRun(info *api.ScheduleInfo) string {
	switch run := info.LastRun; {
	case info.Error != "":
		return "failing: " + info.Error
	case run == nil:
		return ""
	case run.TaskID == nil:
		return fmt.Sprintf("%s ago, skipped: %s", age(run.At), run.Skipped)
	default:
		return fmt.Sprintf("%s ago, task %s", age(run.At), run.TaskID)
	}
}

type schedulesListCmd struct {
	listFlags   `embed:""`
	serverFlags `embed:""`
}

// Run prints a row for each schedule.
func (c *schedulesListCmd) Run(s *session, server *client.Client) error {
	all, err := server.Schedules(s.Ctx)
	if err != nil {
		return err
	}
	list := c.listing(s, "SCHEDULE", "QUEUE", "WHEN", "NEXT", "LAST")
	for i := range all {
		info, when := &all[i], all[i].Schedule.Cron
		if when == "" {
			interval := time.Duration(info.Schedule.EverySeconds) * time.Second
			when = "every " + strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(interval.String())
		}
		if err := list.add(info, info.Name, info.Schedule.Queue, when+" "+info.Schedule.TimeZone, nextRun(info), lastRun(info)); err != nil {
			return err
		}
	}
	return list.end("no schedules")
}

type schedulesShowCmd struct {
	scheduleFlags `embed:""`
	listFlags     `embed:""`
}

// Run prints the schedule.
func (c *schedulesShowCmd) Run(s *session, server *client.Client) error {
	info, err := server.Schedule(s.Ctx, c.Schedule)
	if err != nil {
		return err
	}
	if c.JSON {
		return c.listing(s).add(info)
	}
	return fieldsOf(s, info, "schedule")
}

type schedulesPauseCmd struct {
	scheduleFlags `embed:""`
}

// Run pauses the schedule.
func (c *schedulesPauseCmd) Run(s *session, server *client.Client) error {
	return c.setPaused(s, server, true)
}

type schedulesResumeCmd struct {
	scheduleFlags `embed:""`
}

// Run resumes the schedule.
func (c *schedulesResumeCmd) Run(s *session, server *client.Client) error {
	return c.setPaused(s, server, false)
}

// setPaused fails rather than undo a change that another client makes meanwhile.
func (f *scheduleFlags) setPaused(s *session, server *client.Client, paused bool) error {
	info, err := server.Schedule(s.Ctx, f.Schedule)
	if err != nil {
		return err
	}
	info.Schedule.Paused = paused
	return f.put(s, server, info.Schedule, &info.Version)
}

type schedulesDeleteCmd struct {
	scheduleFlags `embed:""`
}

// Run deletes the schedule.
func (c *schedulesDeleteCmd) Run(s *session, server *client.Client) error {
	existed, err := server.DeleteSchedule(s.Ctx, c.Schedule, nil)
	if err != nil {
		return err
	}
	if !existed {
		return fmt.Errorf("there is no schedule %q", c.Schedule)
	}
	_, err = fmt.Fprintln(s.Stdout, "deleted")
	return err
}
