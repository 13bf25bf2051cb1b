package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/backend"
)

// TaskClient is a connection to the tasks of a node: inside the process, over TCP or over HTTP.
type TaskClient interface {
	Submit(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error)
	Lease(ctx context.Context, r api.LeaseRequest) ([]api.Task, error)
	Call(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error)
}

// Protocol is a way to reach a node, with its name in reports.
type Protocol struct {
	Name string
	Dial func(ctx context.Context) (TaskClient, io.Closer, error) // opens a connection
}

// OverTCP returns a TaskClient that uses a client of the TCP protocol.
func OverTCP(c *client.TCP) TaskClient { return tcpClient{c} }

type tcpClient struct{ *client.TCP }

// Submit implements TaskClient.
func (d tcpClient) Submit(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	return d.TCP.Submit(ctx, queue, tasks...)
}

// Call implements TaskClient.
func (d tcpClient) Call(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	return d.TCP.Call(ctx, calls...)
}

// OverHTTP returns a TaskClient that uses an HTTP client. HTTP has no request that completes
// several tasks, so it sends one request per task, and up to httpCalls at the same time.
func OverHTTP(c *client.Client) TaskClient { return httpClient{c.Tasks()} }

type httpClient struct{ api.Tasks }

const httpCalls = 16

// Call implements TaskClient.
func (d httpClient) Call(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	out := make([]api.CallOutcome, len(calls))
	err := Each(ctx, httpCalls, len(calls), func(i int) (err error) {
		out[i], err = d.CallOne(ctx, calls[i])
		return err
	})
	return out, err
}

// Tasks measures how many tasks per second a node can handle with each protocol. Each task is
// submitted, leased and completed. It can also measure the latencies at half of that rate.
type Tasks struct {
	Scheduler  backend.Scheduler
	Protocols  []Protocol
	Durability api.Durability
	Batch      int // tasks per request, and tasks that an agent leases at once
	Producers  int // each producer submits tasks over its own connection
	Agents     int // each agent has its own connection too
	UnderWay   int // maximum number of submitted tasks that are not completed, in the closed loop
	Payload    int // size of a task in bytes
	Duration   time.Duration
	Rounds     int  // number of repetitions; the report contains the medians
	Half       bool // also measure at a fixed rate, half of the peak
}

// TasksReport is the result of Tasks.
type TasksReport struct {
	Durability string     `json:"durability"`
	Batch      int        `json:"batch"`
	Producers  int        `json:"producers"`
	Agents     int        `json:"agents"`
	UnderWay   int        `json:"under_way"`
	Payload    int        `json:"payload_bytes"`
	Rounds     int        `json:"rounds"`
	Rows       []TasksRow `json:"rows"`
}

// TasksRow is the result for one protocol with one load.
type TasksRow struct {
	Protocol string  `json:"protocol"`
	Load     string  `json:"load"`             // "peak": as fast as possible; "half": at half of that rate
	Rate     float64 `json:"tasks_per_second"` // completed tasks
	// Messages counts three messages for each task: its submission, lease and completion.
	Messages float64 `json:"messages_per_second"`
	// CPU is the processor time per task in microseconds. It includes the clients, if they are in
	// this process. Other load on the machine lowers Rate, but has little influence on CPU.
	CPU float64 `json:"cpu_us_per_task"`
	// Acknowledged is the time from the planned submission of a task to the response. Leased is the
	// time from the planned submission until an agent has the task.
	Acknowledged Latency `json:"acknowledged"`
	Leased       Latency `json:"leased"`
}

// Limits and fixed settings of Tasks.
const (
	TasksPayloadMin = 32 // enough for the time and the quotation marks
	tasksUnderWay   = 1 << 20
	tasksRoundsMax  = 100
	tasksWaitMillis = 200              // how long an agent waits for tasks in one call
	tasksDrain      = 60 * time.Second // time to complete the remaining tasks at the end of a measurement
	tasksOutMax     = 4_096            // simultaneous requests of the open loop; further ones wait
)

func (t *Tasks) validate() error {
	switch {
	case len(t.Protocols) == 0:
		return errors.New("protocols: none given")
	case t.Batch < 1 || t.Batch > api.MaxTaskBatch:
		return fmt.Errorf("batch: %d invalid, must be from 1 to %d", t.Batch, api.MaxTaskBatch)
	case t.Producers < 1 || t.Producers > ServeConcurrencyMax:
		return fmt.Errorf("producers: %d invalid, must be from 1 to %d", t.Producers, ServeConcurrencyMax)
	case t.Agents < 1 || t.Agents > ServeConcurrencyMax:
		return fmt.Errorf("agents: %d invalid, must be from 1 to %d", t.Agents, ServeConcurrencyMax)
	case t.UnderWay < t.Batch || t.UnderWay > tasksUnderWay:
		return fmt.Errorf("under way: %d tasks invalid, must be from a batch (%d) to %d", t.UnderWay, t.Batch, tasksUnderWay)
	case t.Payload < TasksPayloadMin || t.Payload > api.MaxTaskBytes:
		return fmt.Errorf("payload: %d bytes invalid, must be from %d to %d",
			t.Payload, TasksPayloadMin, api.MaxTaskBytes)
	case t.Duration <= 0:
		return fmt.Errorf("duration: %v invalid, must be positive", t.Duration)
	case t.Rounds < 1 || t.Rounds > tasksRoundsMax:
		return fmt.Errorf("rounds: %d invalid, must be from 1 to %d", t.Rounds, tasksRoundsMax)
	}
	return nil
}

// Run runs the benchmark. The protocols take turns. progress is called with each step.
func (t *Tasks) Run(ctx context.Context, progress func(step string)) (TasksReport, error) {
	report := TasksReport{Durability: string(t.Durability), Batch: t.Batch, Producers: t.Producers, Agents: t.Agents,
		UnderWay: t.UnderWay, Payload: t.Payload, Rounds: t.Rounds}
	if err := t.validate(); err != nil {
		return report, err
	}
	loads := []string{"peak"}
	if t.Half {
		loads = append(loads, "half")
	}
	rows := make([][]TasksRow, len(t.Protocols)*len(loads))
	for round := range t.Rounds {
		for i, protocol := range t.Protocols {
			rate := 0.0
			for j, load := range loads {
				progress(fmt.Sprintf("round %d of %d: %s, %s, %v", round+1, t.Rounds, protocol.Name, load, t.Duration))
				row, err := t.measure(ctx, protocol, rate)
				if err != nil {
					return report, fmt.Errorf("%s: %w", protocol.Name, err)
				}
				row.Load = load
				rate = row.Rate / 2
				rows[i*len(loads)+j] = append(rows[i*len(loads)+j], row)
			}
		}
	}
	for _, of := range rows {
		report.Rows = append(report.Rows, medianTasks(of))
	}
	return report, nil
}

// medianTasks returns the median of each number.
func medianTasks(rows []TasksRow) TasksRow {
	return TasksRow{
		Protocol:     rows[0].Protocol,
		Load:         rows[0].Load,
		Rate:         median(rows, func(r *TasksRow) float64 { return r.Rate }),
		Messages:     median(rows, func(r *TasksRow) float64 { return r.Messages }),
		CPU:          median(rows, func(r *TasksRow) float64 { return r.CPU }),
		Acknowledged: medianLatency(rows, func(r *TasksRow) *Latency { return &r.Acknowledged }),
		Leased:       medianLatency(rows, func(r *TasksRow) *Latency { return &r.Leased })}
}

// tasksRun is one measurement.
type tasksRun struct {
	*Tasks
	queue     string
	connected []TaskClient
	begin     time.Time
	room      room
	submitted atomic.Int64
	completed atomic.Int64
	failed    atomic.Pointer[error]

	mu                   sync.Mutex // guards the fields below
	acknowledged, leased *hdrhistogram.Histogram
}

// room limits the number of submitted tasks that are not completed.
type room struct {
	mu   sync.Mutex
	more sync.Cond
	free int
	over bool
}

// take waits until there is room for n tasks. It returns false if the measurement has ended.
func (r *room) take(n int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.free < n && !r.over {
		r.more.Wait()
	}
	r.free -= n
	return !r.over
}

func (r *room) give(n int) {
	r.mu.Lock()
	r.free += n
	r.mu.Unlock()
	r.more.Broadcast()
}

// end makes all calls of the method take return false.
func (r *room) end() {
	r.mu.Lock()
	r.over = true
	r.mu.Unlock()
	r.more.Broadcast()
}

var tasksQueues atomic.Int64

// measure measures one protocol. rate is in tasks per second; 0 means as fast as
// possible.
func (t *Tasks) measure(ctx context.Context, protocol Protocol, rate float64) (row TasksRow, err error) {
	r := &tasksRun{Tasks: t, queue: fmt.Sprintf("bench-%d", tasksQueues.Add(1)), acknowledged: newHistogram(),
		leased: newHistogram()}
	r.room.free, r.room.more.L = t.UnderWay, &r.room.mu
	config := api.DefaultQueueConfig()
	config.Durability, config.MaxDepth = t.Durability, api.MaxQueueTasks
	if err := t.Scheduler.Queues().Put(ctx, r.queue, config); err != nil {
		return row, err
	}
	defer func() { err = errors.Join(err, t.Scheduler.Queues().Delete(ctx, r.queue, true)) }()
	for i := range t.Agents {
		id := r.agent(i)
		if err := t.Scheduler.Agents().Register(ctx, id,
			api.AgentConfig{Queues: []string{r.queue}, Capacity: api.MaxAgentCapacity}); err != nil {
			return row, err
		}
		defer func() { err = errors.Join(err, t.Scheduler.Agents().Remove(context.WithoutCancel(ctx), id)) }()
	}
	for range t.Producers + t.Agents {
		connected, closer, err := protocol.Dial(ctx)
		if err != nil {
			return row, err
		}
		if closer != nil {
			defer closer.Close()
		}
		r.connected = append(r.connected, connected)
	}

	over, stop := context.WithCancel(ctx) // for the agents, which first complete the remaining tasks
	defer stop()
	var agents, producers sync.WaitGroup
	before := CPUTime()
	r.begin = time.Now()
	for i := range t.Agents {
		agents.Go(func() { r.work(over, ctx, r.connected[t.Producers+i], r.agent(i)) })
	}
	end := r.begin.Add(t.Duration)
	if rate > 0 {
		producers.Go(func() { r.submitByClock(ctx, end, rate) })
	} else {
		for i := range t.Producers {
			producers.Go(func() { r.submitAll(ctx, end, r.connected[i]) })
		}
	}
	SleepUntil(ctx, end)
	r.await(ctx, func() bool { return r.completed.Load() > 0 }) // on a slow machine, even one task may take longer
	elapsed, completed, took := time.Since(r.begin), r.completed.Load(), CPUTime()-before
	r.room.end()
	producers.Wait()
	r.await(ctx, func() bool { return r.completed.Load() >= r.submitted.Load() })
	stop()
	agents.Wait()
	if ctx.Err() != nil {
		return row, ctx.Err()
	}
	if failed := r.failed.Load(); failed != nil {
		return row, *failed
	}
	if lost := r.submitted.Load() - r.completed.Load(); lost != 0 {
		return row, fmt.Errorf("%d of %d tasks were submitted and not completed", lost, r.submitted.Load())
	}
	if completed == 0 {
		return row, fmt.Errorf("no task was completed within %v", t.Duration)
	}
	perSecond := float64(completed) / elapsed.Seconds()
	return TasksRow{Protocol: protocol.Name, Rate: perSecond, Messages: 3 * perSecond, CPU: micros(took) / float64(completed),
		Acknowledged: latencyOfHistogram(r.acknowledged), Leased: latencyOfHistogram(r.leased)}, nil
}

func (r *tasksRun) agent(i int) string { return fmt.Sprintf("%s-agent-%d", r.queue, i) }

// fail stores the first error.
func (r *tasksRun) fail(err error) {
	r.failed.CompareAndSwap(nil, &err)
	r.room.end()
}

// await waits until the function done returns true, but not longer than tasksDrain.
func (r *tasksRun) await(ctx context.Context, done func() bool) {
	for within := time.Now().Add(tasksDrain); !done() && r.failed.Load() == nil && ctx.Err() == nil && time.Now().Before(within); {
		SleepUntil(ctx, time.Now().Add(time.Millisecond))
	}
}

// submitAll submits tasks as soon as there is room, at least once.
func (r *tasksRun) submitAll(ctx context.Context, end time.Time, c TaskClient) {
	took := newHistogram()
	defer r.merge(r.acknowledged, took)
	for first := true; (first || time.Now().Before(end)) && r.room.take(r.Batch); first = false {
		begin := time.Now()
		if !r.submit(ctx, c, begin) {
			return
		}
		record(took, time.Since(begin))
	}
}

// submitByClock submits tasks at a fixed rate, even if earlier requests are not answered yet.
// Latencies count from the planned time of a request.
func (r *tasksRun) submitByClock(ctx context.Context, end time.Time, rate float64) {
	every := time.Duration(float64(r.Batch) / rate * float64(time.Second))
	out := make(chan struct{}, tasksOutMax)
	var all sync.WaitGroup
	var mu sync.Mutex
	took := newHistogram()
	i := 0
	for at := r.begin; at.Before(end) && r.failed.Load() == nil; at = at.Add(every) {
		if !SleepUntil(ctx, at) {
			break
		}
		c := r.connected[i%r.Producers]
		i++
		out <- struct{}{}
		all.Go(func() {
			if r.submit(ctx, c, at) {
				mu.Lock()
				record(took, time.Since(at))
				mu.Unlock()
			}
			<-out
		})
	}
	all.Wait()
	r.merge(r.acknowledged, took)
}

// submit submits a batch. The payload of each task contains its planned time.
func (r *tasksRun) submit(ctx context.Context, c TaskClient, at time.Time) bool {
	payload := r.payload(at)
	tasks := make([]api.NewTask, r.Batch)
	for i := range tasks {
		tasks[i].Payload = payload
	}
	r.submitted.Add(int64(len(tasks)))
	out, err := c.Submit(ctx, r.queue, tasks)
	for i := range out {
		err = errors.Join(err, out[i].Err)
	}
	if err != nil {
		r.fail(fmt.Errorf("submit: %w", err))
	}
	return err == nil
}

// payload returns a JSON string that starts with a time.
func (r *tasksRun) payload(at time.Time) []byte {
	b := append(make([]byte, 0, r.Payload), '"')
	b = strconv.AppendInt(b, int64(at.Sub(r.begin)), 10)
	b = append(b, ' ')
	for len(b) < r.Payload-1 {
		b = append(b, "lorem ipsum dolor sit amet "[len(b)%27])
	}
	return append(b, '"')
}

// since returns how long ago the time in the payload was.
func (r *tasksRun) since(payload []byte) time.Duration {
	at := int64(0)
	for _, c := range payload[min(1, len(payload)):] {
		if c < '0' || c > '9' {
			break
		}
		at = at*10 + int64(c-'0')
	}
	return time.Since(r.begin) - time.Duration(at)
}

// work leases tasks and completes them.
func (r *tasksRun) work(over, ctx context.Context, c TaskClient, agent string) {
	took := newHistogram()
	defer r.merge(r.leased, took)
	for over.Err() == nil && r.failed.Load() == nil {
		held, err := c.Lease(ctx,
			api.LeaseRequest{Queue: r.queue, AgentID: agent, MaxTasks: r.Batch, WaitMS: tasksWaitMillis})
		if err := backend.IgnoreInterruption(ctx, err); err != nil {
			r.fail(fmt.Errorf("lease: %w", err))
			return
		}
		if len(held) == 0 {
			continue
		}
		calls := make([]api.TaskCall, len(held))
		for i := range held {
			record(took, r.since(held[i].Payload))
			calls[i] = api.TaskCall{Kind: api.CallComplete, ID: held[i].ID, LeaseID: held[i].LeaseID,
				Result: []byte("1")}
		}
		out, err := c.Call(ctx, calls)
		for i := range out {
			err = errors.Join(err, out[i].Err)
		}
		if err != nil {
			r.fail(fmt.Errorf("complete: %w", err))
			return
		}
		r.completed.Add(int64(len(held)))
		r.room.give(len(held))
	}
}

func (r *tasksRun) merge(into, from *hdrhistogram.Histogram) {
	r.mu.Lock()
	into.Merge(from)
	r.mu.Unlock()
}

// WriteTable prints the report as a table.
func (r *TasksReport) WriteTable(w io.Writer) error {
	fmt.Fprintf(w, "durability %s · payloads of %d bytes · batches of %d · %d producers, %d agents · %d tasks under way at most · medians of %d\n\n",
		r.Durability, r.Payload, r.Batch, r.Producers, r.Agents, r.UnderWay, r.Rounds)
	var rows [][]string
	for _, row := range r.Rows {
		rows = append(rows,
			append(append([]string{row.Protocol, row.Load, fmt.Sprintf("%.0f", row.Rate), fmt.Sprintf("%.0f", row.Messages),
				fmt.Sprintf("%.1f", row.CPU)}, row.Acknowledged.millisCells()...), row.Leased.millisCells()...))
	}
	return Table(w, strings.Split("protocol|load|tasks/s|messages/s|CPU µs/task|acknowledged ms p50|p95|p99|leased ms p50|p95|p99",
		"|"), rows)
}

func (l Latency) millisCells() []string {
	cell := func(us float64) string { return fmt.Sprintf("%.2f", us/1000) }
	return []string{cell(l.P50), cell(l.P95), cell(l.P99)}
}
