package workers

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/worker"
)

// configVariable gives a worker its workerConfig as JSON. It turns the test binary into the worker
// for Go.
const configVariable = "SCENARIO_WORKER"

// keyVariable gives a worker the API key.
const keyVariable = "VECTORD_API_KEY"

type workerConfig struct {
	URL       string         `json:"url"`
	Queue     string         `json:"queue"`
	Name      string         `json:"name"`
	Version   string         `json:"version"`
	Dir       string         `json:"dir"` // for gates and notes
	Places    int            `json:"places"`
	Functions []api.Function `json:"functions"`
	TCP       string         `json:"tcp,omitempty"` // an address for runAgent; empty: the worker library runs
}

func runWorker(configJSON string) error {
	var config workerConfig
	if err := json.Unmarshal([]byte(configJSON), &config); err != nil {
		return err
	}
	c, err := client.New(config.URL, client.Options{APIKey: os.Getenv(keyVariable)})
	if err != nil {
		return err
	}
	if config.TCP != "" {
		return runAgent(context.Background(), c, config)
	}

	w := worker.New(c, worker.Options{Queues: []string{config.Queue}, Name: config.Name, Version: config.Version, Concurrency: config.Places})
	for _, f := range config.Functions {
		worker.Register(w, f, func(ctx context.Context, script any) (any, error) {
			return interpreter{c, config.Dir, f.Name, &counters{last: map[string]int{}}}.run(ctx, script)
		})
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	return w.Run(ctx)
}

// interpreter runs the scripts that doc.go describes.
type interpreter struct {
	client   *client.Client
	dir      string
	function string
	counters *counters
}

// counters belong to one run of a function.
type counters struct {
	mu   sync.Mutex // guards last
	last map[string]int
}

func (c *counters) next(word string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last[word]++
	return fmt.Sprint(word, " ", c.last[word])
}

func (in interpreter) run(ctx context.Context, script any) (any, error) {
	list, ok := script.([]any)
	if !ok {
		return script, nil
	}
	op, args := list[0], list[1:]
	text := func(i int) string { return args[i].(string) }
	number := func(i int) int { return int(args[i].(float64)) }
	with := func(use func(value any) (any, error)) (any, error) {
		value, err := in.run(ctx, args[0])
		if err != nil {
			return nil, err
		}
		return use(value)
	}
	switch op {
	case "do":
		return in.last(ctx, args)
	case "list":
		return in.all(ctx, args)
	case "parallel":
		return in.limit(ctx, len(args), args)
	case "limit":
		return in.limit(ctx, number(0), args[1:])
	case "pool":
		return in.pool(ctx, number(0), args[1:])
	case "as completed":
		return in.asCompleted(ctx, args[0], args[1:])
	case "race":
		first := <-in.start(ctx, args)
		return first.value, first.err
	case "catch":
		if value, err := in.run(ctx, args[0]); err == nil {
			return value, nil
		}
		return "caught", nil
	case "rescue":
		value, err := in.run(ctx, args[0])
		_, ofStep := errors.AsType[*worker.StepFailed](err)
		_, ofChild := errors.AsType[*worker.ChildFailed](err)
		if ctx.Err() == nil && (ofStep || ofChild) {
			return in.run(ctx, args[1])
		}
		return value, err
	case "if":
		if in.isOpen(text(0)) {
			return in.run(ctx, args[1])
		}
		return in.run(ctx, args[2])
	case "old":
		if worker.HasStep(ctx, text(0)) {
			return in.run(ctx, args[1])
		}
		return in.run(ctx, args[2])
	case "park":
		return nil, worker.Park(ctx, text(0))
	case "once":
		return in.run(ctx, []any{"if", args[0], nil, []any{"do", []any{"open", args[0]}, args[1]}})
	case "open":
		return with(func(gate any) (any, error) { return nil, in.append(gate.(string), "") })
	case "await":
		for !in.isOpen(text(0)) {
			if err := pause(ctx, 10); err != nil {
				return nil, err
			}
		}
		return nil, nil
	case "pause":
		return nil, pause(ctx, number(0))
	case "note":
		return with(func(note any) (any, error) { return note, in.append("notes", fmt.Sprintln(note)) })
	case "show":
		return with(func(value any) (any, error) { return value, in.append("notes", string(asJSON(value))+"\n") })
	case "next":
		return in.counters.next(text(0)), nil
	case "lag":
		return in.run(ctx, []any{"if", "slow", []any{"pause", 100.0}, nil})
	case "text":
		return strings.Repeat("x", number(0)), nil
	case "no json":
		return make(chan int), nil
	case "hang":
		select {}
	case "crash":
		return nil, syscall.Kill(os.Getpid(), syscall.SIGKILL)
	case "explode":
		return explode(text(0))
	case "flaky":
		err := in.append(text(0), ".")
		calls, _ := os.ReadFile(filepath.Join(in.dir, text(0)))
		if len(calls) <= number(1) {
			return explode(fmt.Sprint("call ", len(calls)))
		}
		return len(calls), err
	case "retry":
		return nil, &worker.Retry{Err: errors.New("busy"), AfterHeader: text(0), WholeQueue: args[1].(bool)}
	case "fail":
		return nil, &worker.Fail{Code: text(0)}

	case "step":
		return with(func(name any) (any, error) {
			work := func(ctx context.Context) (any, error) { return in.last(ctx, args[1:]) }
			return worker.Step(ctx, name.(string), work, optionsIn(args).ofStep())
		})
	case "pay":
		o := optionsIn(args[1:]).ofStep()
		o.Input = args[1]
		to := args[1].(map[string]any)["to"]
		return worker.Step(ctx, text(0), func(context.Context) (any, error) { return to, in.append("notes", fmt.Sprintln(to)) }, o)
	case "undoing":
		value, err := in.run(ctx, args[0])
		if errors.Is(err, worker.ErrCancelled) || errors.Is(context.Cause(ctx), worker.ErrCancelled) {
			_, undoErr := worker.Step(ctx, text(1), func(ctx context.Context) (any, error) { return in.run(ctx, args[2]) },
				worker.StepOptions{Undo: true})
			err = cmp.Or(undoErr, err)
		}
		return value, err
	case "sleep":
		return nil, worker.Sleep(ctx, text(0), millis(number(1)))
	case "ask":
		o := optionsIn(args)
		return with(func(question any) (any, error) {
			return worker.Ask[any](ctx, question, worker.AskOptions{Name: o.Name, Choices: o.Choices, Timeout: millis(o.TimeoutMS)})
		})
	case "receive":
		return worker.Receive[any](ctx, text(0), text(1), 0)
	case "first":
		child, err := worker.Spawn(ctx, text(0)+" child", in.function, args[4], nil)
		if err != nil {
			return nil, err
		}
		key, value, err := worker.First[any](ctx, text(0), worker.Wait{Key: "answer", Question: args[1]},
			worker.Wait{Key: "message", Topic: text(2)}, worker.Wait{Key: "sleep", Sleep: millis(number(3))},
			worker.Wait{Key: "child", Child: child})
		return []any{key, value}, err
	case "call":
		return worker.Call[any](ctx, text(0), in.function, args[1], nil, optionsIn(args[1:]).ofChild())
	case "gather":
		var children []worker.Child
		for i, arg := range args {
			child, err := worker.Spawn(ctx, fmt.Sprint("child ", i+1), in.function, arg, nil)
			if err != nil {
				return nil, err
			}
			children = append(children, child)
		}
		return worker.Gather[any](ctx, children...)
	case "client wait":
		child, err := worker.Spawn(ctx, "child", in.function, args[0], nil)
		if err != nil {
			return nil, err
		}
		task, err := in.client.Tasks().Result(ctx, child.ID, 30*time.Second)
		return task.Result, err
	case "submit":
		return nil, worker.Submit(ctx, in.function, args[0], nil)
	case "remember":
		return nil, worker.Remember(ctx, text(0), nil, api.Memory{Text: "a fact"})
	case "stream":
		for n := number(0); n <= number(1); n++ {
			if err := worker.Stream(ctx, n); err != nil {
				return nil, err
			}
		}
		return nil, nil
	case "progress":
		return with(func(value any) (any, error) { return nil, worker.Progress(ctx, value) })
	case "log":
		worker.Logger(ctx).Info(text(0))
		return nil, nil
	case "key":
		return worker.IdempotencyKey(ctx), nil
	case "attempt":
		return worker.Task(ctx).Attempt, nil
	case "function":
		return in.function, nil
	case "parents":
		total := 0
		for _, parent := range worker.Task(ctx).Parents {
			total += len(strings.Trim(string(parent.Result), `"`))
		}
		return total, nil
	}
	return nil, &worker.Fail{Err: fmt.Errorf("unknown operation %q", op)}
}

// options are the second argument of a step or a question, if that is an object.
type options struct {
	Retries   *int     `json:"retries"`
	BackoffMS int      `json:"backoff_ms"`
	TimeoutMS int      `json:"timeout_ms"`
	Name      string   `json:"name"`
	Choices   []string `json:"choices"`

	Ignore      []string `json:"ignore"`
	RenamedFrom string   `json:"renamed_from"`
	New         bool     `json:"new"`
}

func optionsIn(args []any) (o options) {
	if len(args) > 1 {
		data, _ := json.Marshal(args[1])
		_ = json.Unmarshal(data, &o) // other values are no options
	}
	return o
}

func (o options) ofStep() worker.StepOptions {
	step := worker.StepOptions{Backoff: millis(o.BackoffMS), Timeout: millis(o.TimeoutMS),
		Ignore: o.Ignore, RenamedFrom: o.RenamedFrom, New: o.New}
	if o.Retries != nil {
		step.Retries = cmp.Or(*o.Retries, worker.NoRetries)
	}
	return step
}

func (o options) ofChild() worker.ChildOptions {
	return worker.ChildOptions{Ignore: o.Ignore, RenamedFrom: o.RenamedFrom, New: o.New}
}

func (in interpreter) all(ctx context.Context, scripts []any) (values []any, err error) {
	values = make([]any, len(scripts))
	for i := 0; i < len(scripts) && err == nil; i++ {
		values[i], err = in.run(ctx, scripts[i])
	}
	return values, err
}

// limit runs scripts concurrently, at most so many at a time.
func (in interpreter) limit(ctx context.Context, places int, scripts []any) ([]any, error) {
	values := make([]any, len(scripts))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(places)
	for i, script := range scripts {
		group.Go(func() (err error) {
			defer func() { // as the worker does for the function's own goroutine
				if value := recover(); value != nil {
					err = fmt.Errorf("panic: %v", value)
				}
			}()
			values[i], err = in.run(ctx, script)
			return err
		})
	}
	return values, group.Wait()
}

// pool gives each branch one of the first scripts, and lets them share the others.
func (in interpreter) pool(ctx context.Context, branches int, scripts []any) ([][]any, error) {
	left := make(chan any, len(scripts))
	for _, script := range scripts[branches:] {
		left <- script
	}
	close(left)

	values := make([][]any, branches)
	group, ctx := errgroup.WithContext(ctx)
	for i, script := range scripts[:branches] {
		group.Go(func() error {
			for more := true; more; script, more = <-left {
				value, err := in.run(ctx, script)
				if err != nil {
					return err
				}
				values[i] = append(values[i], value)
			}
			return nil
		})
	}
	return values, group.Wait()
}

func (in interpreter) asCompleted(ctx context.Context, each any, scripts []any) (values []any, err error) {
	ended := in.start(ctx, scripts)
	for range scripts {
		next := <-ended
		if next.err != nil {
			return nil, next.err
		}
		values = append(values, next.value)
		if _, err := in.run(ctx, each); err != nil {
			return nil, err
		}
	}
	return values, nil
}

type outcome struct {
	value any
	err   error
}

// start starts scripts, and returns a channel that gets the outcome of each when it ends.
func (in interpreter) start(ctx context.Context, scripts []any) <-chan outcome {
	ended := make(chan outcome, len(scripts))
	for _, script := range scripts {
		go func() {
			value, err := in.run(ctx, script)
			ended <- outcome{value, err}
		}()
	}
	return ended
}

func (in interpreter) last(ctx context.Context, scripts []any) (any, error) {
	values, err := in.all(ctx, scripts)
	return values[len(values)-1], err
}

func (in interpreter) isOpen(gate string) bool {
	_, err := os.Stat(filepath.Join(in.dir, gate))
	return err == nil
}

func (in interpreter) append(name, text string) error {
	file, err := os.OpenFile(filepath.Join(in.dir, name), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	_, err = file.WriteString(text)
	return errors.Join(err, file.Close())
}

func pause(ctx context.Context, ms int) error {
	select {
	case <-time.After(millis(ms)):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func millis(n int) time.Duration { return time.Duration(n) * time.Millisecond }

func explode(message string) (any, error) { panic(message) }
