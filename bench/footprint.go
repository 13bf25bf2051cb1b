package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench/dataset"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer"
)

// Footprint measures the memory of a running server that has everything at once: an index, agents
// that wait for tasks, a full queue, and tasks and searches for a while.
type Footprint struct {
	Client   *client.Client // client of an empty server
	URL      string
	Process  int // process ID of the server
	Points   int
	Dim      int
	Agents   int
	Queued   int     // tasks that wait the whole time; at most as many as a queue accepts by default
	Rate     float64 // tasks per second that are submitted and completed
	Searches float64 // per second
	Duration time.Duration
}

// FootprintReport is the result of Footprint. The sizes are in bytes.
type FootprintReport struct {
	Points      int              `json:"points"`
	Dim         int              `json:"dim"`
	Agents      int              `json:"agents"`
	Queued      int              `json:"queued"`
	Seconds     float64          `json:"seconds"`
	Tasks       int64            `json:"tasks"` // completed tasks
	Searches    int64            `json:"searches"`
	Empty       int64            `json:"empty_bytes"`   // resident memory of the empty server
	Loaded      int64            `json:"loaded_bytes"`  // with the index, the agents and the queue, before the load
	Highest     int64            `json:"highest_bytes"` // maximum during the load, measured every second
	End         int64            `json:"end_bytes"`
	PeakOfAll   int64            `json:"peak_bytes"` // maximum since the start of the server
	Owners      map[string]int64 `json:"owners"`     // the server's own count of its memory
	IndexBytes  int64            `json:"index_bytes"`
	TaskLatency Latency          `json:"task"` // from the planned submission until an agent has the task
}

// Fixed settings of Footprint.
const (
	footprintPayload = 1 << 10
	footprintBatch   = 10 // tasks per submission
	footprintName    = "footprint"
)

func (f *Footprint) validate() error {
	switch {
	case f.Points < 1 || f.Dim < 1 || f.Dim > api.MaxDimension:
		return fmt.Errorf("%d points of dimension %d: points must be 1 or more, the dimension from 1 to %d",
			f.Points, f.Dim, api.MaxDimension)
	case f.Agents < 1 || f.Agents > ServeConcurrencyMax:
		return fmt.Errorf("agents: %d invalid, must be from 1 to %d", f.Agents, ServeConcurrencyMax)
	case f.Queued < 0 || f.Duration <= 0:
		return fmt.Errorf("%d waiting tasks, %v: tasks must be 0 or more, the duration positive", f.Queued, f.Duration)
	case !(f.Rate > 0 && f.Rate <= rateMax && f.Searches > 0 && f.Searches <= rateMax):
		return fmt.Errorf("%v tasks and %v searches a second: must be above 0 and up to %d", f.Rate, f.Searches, rateMax)
	}
	return nil
}

// Run runs the benchmark. progress is called with each step.
func (f *Footprint) Run(ctx context.Context, progress func(step string)) (report FootprintReport, err error) {
	report = FootprintReport{Points: f.Points, Dim: f.Dim, Agents: f.Agents, Queued: f.Queued}
	if err := f.validate(); err != nil {
		return report, err
	}
	if report.Empty, err = f.resident("VmRSS"); err != nil {
		return report, err
	}
	progress(fmt.Sprintf("writing %d points", f.Points))
	if err := f.Client.Collections().Create(ctx, footprintName,
		api.DefaultCollectionConfig(f.Dim, api.Cosine)); err != nil {
		return report, err
	}
	load := importer.Load{Client: f.Client, Collection: footprintName, Batch: fillBatch, Concurrency: fillConcurrency}
	if _, err := load.Run(ctx, dataset.NewClustered(1, f.Points, f.Dim)); err != nil {
		return report, err
	}
	progress("waiting for the index")
	if err := Settle(ctx, f.Client, footprintName); err != nil {
		return report, err
	}
	progress("submitting the waiting tasks and registering the agents")
	for _, name := range []string{footprintName, footprintName + "-waiting"} {
		if err := f.Client.Queues().Put(ctx, name, api.DefaultQueueConfig()); err != nil {
			return report, err
		}
	}
	payload := footprintText("0")
	for left := f.Queued; left > 0; {
		tasks := make([]api.NewTask, min(left, api.MaxTaskBatch))
		for i := range tasks {
			tasks[i].Payload = payload
		}
		left -= len(tasks)
		if err := submitted(f.Client.Tasks().Submit(ctx, footprintName+"-waiting", tasks)); err != nil {
			return report, err
		}
	}
	r := footprintRun{Footprint: f, begin: time.Now(), rng: rand.New(rand.NewPCG(1, 9))}
	for i := range f.Agents {
		err := f.Client.Agents().Register(ctx, r.agent(i),
			api.AgentConfig{Queues: []string{footprintName}, Vectors: [][]float32{r.vector()}, Capacity: 5})
		if err != nil {
			return report, err
		}
	}
	if report.Loaded, err = f.resident("VmRSS"); err != nil {
		return report, err
	}
	progress(fmt.Sprintf("%v tasks and %v searches a second for %v", f.Rate, f.Searches, f.Duration))
	if err := r.load(ctx, &report); err != nil {
		return report, err
	}
	if report.PeakOfAll, err = f.resident("VmHWM"); err != nil {
		return report, err
	}
	report.Owners, err = f.owners(ctx)
	report.IndexBytes = report.Owners["graph"] + report.Owners["fresh"]
	return report, err
}

func (f *Footprint) resident(what string) (int64, error) {
	return processBytes(strconv.Itoa(f.Process), what)
}

// owners reads the memory by owner from the metrics of the server.
func (f *Footprint) owners(ctx context.Context) (map[string]int64, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, f.URL+"/metrics", http.NoBody)
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, responseBytesMax))
	if err != nil || response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("metrics: status %d: %w", response.StatusCode, err)
	}
	owners := map[string]int64{}
	for line := range strings.Lines(string(text)) {
		if rest, ok := strings.CutPrefix(line, `vectord_memory_bytes{owner="`); ok {
			owner, value, _ := strings.Cut(rest, `"} `)
			bytes, err := strconv.ParseFloat(strings.TrimSpace(value), 64)
			if err != nil {
				return nil, fmt.Errorf("metrics: %q: %w", line, err)
			}
			owners[owner] = int64(bytes)
		}
	}
	return owners, nil
}

// footprintRun is the load on the server.
type footprintRun struct {
	*Footprint
	begin  time.Time
	rng    *rand.Rand
	tasks  atomic.Int64
	finds  atomic.Int64
	failed atomic.Pointer[error]
}

func (r *footprintRun) agent(i int) string { return fmt.Sprintf("%s-%d", footprintName, i) }

func (r *footprintRun) vector() []float32 {
	v := make([]float32, r.Dim)
	for i := range v {
		v[i] = float32(r.rng.NormFloat64())
	}
	return v
}

// footprintText returns a payload that starts with the given number.
func footprintText(number string) []byte {
	b := append(make([]byte, 0, footprintPayload), `"`+number+` `...)
	b = append(b, bytes.Repeat([]byte("lorem "), footprintPayload/6)...)
	return append(b[:footprintPayload-1], '"')
}

func (r *footprintRun) load(ctx context.Context, report *FootprintReport) error {
	over, stop := context.WithCancel(ctx)
	defer stop()
	fail := func(err error) {
		if err != nil && over.Err() == nil {
			r.failed.CompareAndSwap(nil, &err)
			stop()
		}
	}
	begin := time.Now()
	var all sync.WaitGroup
	var mu sync.Mutex // guards took
	took := newHistogram()
	for i := range r.Agents {
		all.Go(func() {
			for over.Err() == nil {
				held, err := r.Client.Tasks().Lease(over, api.LeaseRequest{AgentID: r.agent(i), MaxTasks: 1, WaitMS: 5_000})
				fail(err)
				for j := range held {
					at, _, _ := strings.Cut(strings.Trim(string(held[j].Payload), `"`), " ")
					if nanos, err := strconv.ParseInt(at, 10, 64); err == nil {
						mu.Lock()
						record(took, time.Since(begin)-time.Duration(nanos))
						mu.Unlock()
					}
					_, err := r.Client.Tasks().CallOne(over,
						api.TaskCall{Kind: api.CallComplete, ID: held[j].ID, LeaseID: held[j].LeaseID, Result: []byte(`"done"`)})
					fail(err)
					if err == nil {
						r.tasks.Add(1)
					}
				}
			}
		})
	}
	// repeat calls the function do at a fixed rate until the load ends. The calls do not overlap.
	repeat := func(rate float64, do func(at time.Time) error) {
		all.Go(func() {
			for at := begin; over.Err() == nil; at = at.Add(time.Duration(float64(time.Second) / rate)) {
				if SleepUntil(over, at) {
					fail(do(at))
				}
			}
		})
	}
	repeat(r.Rate/footprintBatch, func(at time.Time) error {
		tasks := make([]api.NewTask, footprintBatch)
		for i := range tasks {
			tasks[i].Payload = footprintText(strconv.FormatInt(int64(at.Sub(begin)), 10))
		}
		return submitted(r.Client.Tasks().Submit(over, footprintName, tasks))
	})
	repeat(r.Searches, func(time.Time) error {
		_, err := r.Client.Points().Search(over, footprintName,
			api.Query{Nearest: &api.Example{Vector: api.Dense(r.vector())}, Limit: 10})
		if err == nil {
			r.finds.Add(1)
		}
		return err
	})
	idle := func() bool { return r.tasks.Load() == 0 || r.finds.Load() == 0 }
	sampleAt := func(at time.Time) {
		SleepUntil(over, at)
		now, err := r.resident("VmRSS")
		fail(err)
		report.Highest, report.End = max(report.Highest, now), now
	}
	for end := begin.Add(r.Duration); time.Now().Before(end) && over.Err() == nil; {
		sampleAt(earliest(end, time.Now().Add(time.Second)))
	}
	// On a slow machine, even one task may take longer than that.
	for (idle() || report.End == 0) && time.Since(begin) < tasksDrain && over.Err() == nil {
		sampleAt(time.Now().Add(time.Second))
	}
	report.Seconds = time.Since(begin).Seconds()
	stop()
	all.Wait()
	report.Tasks, report.Searches, report.TaskLatency = r.tasks.Load(), r.finds.Load(), latencyOfHistogram(took)
	if failed := r.failed.Load(); failed != nil {
		return *failed
	}
	if idle() && ctx.Err() == nil {
		return errors.New("no task or no search was completed")
	}
	return ctx.Err()
}

// WriteTable prints the report as a table.
func (r *FootprintReport) WriteTable(w io.Writer) error {
	fmt.Fprintf(w, "%d × %d vectors · %d agents · %d waiting tasks · %d tasks and %d searches in %.0f s · tasks reach an agent in %.1f ms (p50), %.1f ms (p99)\n\n",
		r.Points, r.Dim, r.Agents, r.Queued, r.Tasks, r.Searches, r.Seconds, r.TaskLatency.P50/1000, r.TaskLatency.P99/1000)
	mib := func(b int64) string { return fmt.Sprintf("%.1f", float64(b)/(1<<20)) }
	return Table(w, []string{"resident MiB: empty", "loaded", "highest under load", "at its end", "peak of all", "index"},
		[][]string{{mib(r.Empty), mib(r.Loaded), mib(r.Highest), mib(r.End), mib(r.PeakOfAll), mib(r.IndexBytes)}})
}
