package workers

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/sync/errgroup"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/worker"
)

// replayVariable turns the test binary into the Go program. It has a replayConfig.
const replayVariable = "REPLAY_PROGRAM"

// replayConfig is the same for the programs of all libraries.
type replayConfig struct {
	URL       string `json:"url"` // of the real server, which the program names in its code
	Queue     string `json:"queue"`
	Version   string `json:"version"`
	New       bool   `json:"new"`       // the program is the new code
	Effects   string `json:"effects"`   // the file in which each step's function adds a line
	Processes int    `json:"processes"` // for Python
}

// replayProgram is the Go program. replay_test.go describes its functions.
type replayProgram struct {
	replayConfig
	client *client.Client
}

func runReplayProgram(config string) (err error) {
	var p replayProgram
	if err := json.Unmarshal([]byte(config), &p.replayConfig); err != nil {
		return err
	}
	if p.client, err = client.New(p.URL, client.Options{APIKey: os.Getenv("VECTORD_API_KEY")}); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()

	queue := api.DefaultQueueConfig()
	queue.MaxAttempts = either(p.New, 9, 3)
	if err := p.client.Queues().Put(ctx, p.Queue, queue); err != nil {
		return err
	}
	w := worker.New(p.client, worker.Options{Queues: []string{p.Queue}, Name: p.Queue + "-" + p.Version, Version: p.Version})
	for name, steps := range p.functions() {
		worker.Register(w, api.Function{Name: name}, func(ctx context.Context, _ any) (any, error) {
			return nil, inTurn(steps...)(ctx)
		})
	}
	return w.Run(ctx)
}

func either[T any](first bool, a, b T) T {
	if first {
		return a
	}
	return b
}

// action is a part of a function.
type action = func(context.Context) error

func inTurn(actions ...action) action {
	return func(ctx context.Context) error {
		for _, do := range actions {
			if err := do(ctx); err != nil {
				return err
			}
		}
		return nil
	}
}

func (p *replayProgram) functions() map[string][]action {
	usual := worker.StepOptions{Input: 950}
	charge, finish := stepOf("charge", p.charge, usual), inTurn(askFor("approval"), stepOf("ship", p.ship, usual))
	payment, nothing := either(p.New, "payment", "charge"), inTurn()

	all := map[string][]action{
		"same":     {charge, spawnOf("child", "nobody"), finish},
		"parallel": {p.parallel},
		"running":  {charge, stepOf("hang", p.hang, usual)},
		"undoing": {charge, func(ctx context.Context) error {
			err := finish(ctx)
			if errors.Is(err, worker.ErrCancelled) {
				return errors.Join(err, stepOf("refund", p.pay, worker.StepOptions{Undo: true})(ctx))
			}
			return err
		}},
		"renamed":          {stepOf(payment, p.charge, usual), finish},
		"rewritten":        {stepOf(payment, either(p.New, p.pay, p.charge), usual), finish},
		"declined":         {stepOf(payment, either(p.New, p.pay, p.charge), usual), stepOf("ship", p.decline, usual)},
		"declared_renamed": {stepOf(payment, p.charge, worker.StepOptions{Input: 950, RenamedFrom: either(p.New, "charge", "")}), finish},
		"declared_new":     {either(p.New, stepOf("fee", p.pay, worker.StepOptions{New: true}), nothing), charge, finish},
		"moved":            {either(p.New, inTurn(askFor("approval"), stepOf(payment, p.pay, usual)), inTurn(charge, finish))},
		"new_child":        {either(p.New, spawnOf("audit", "nobody", worker.ChildOptions{New: true}), nothing), charge, finish},
		"renamed_child":    {either(p.New, spawnOf("helper", "somebody"), spawnOf("child", "nobody")), finish},
		"removed":          {either(p.New, nothing, stepOf("fee", p.pay, worker.StepOptions{Input: 10})), charge, finish},
		"other_input":      {stepOf("charge", p.charge, worker.StepOptions{Input: either(p.New, 1000, 950)}), finish},
		"other_result":     {either(p.New, stepOf("charge", p.receipt, usual), charge), finish},
		"raises":           {charge, either(p.New, func(context.Context) error { return errors.New("no \x1b[2J way") }, nothing), finish},
		"writes":           {p.read, charge, either(p.New, p.write, nothing), finish},
	}
	if !p.New {
		all["gone"] = []action{finish}
	}
	return all
}

func stepOf[T any](name string, fn func(context.Context) (T, error), o worker.StepOptions) action {
	return func(ctx context.Context) error {
		_, err := worker.Step(ctx, name, fn, o)
		return err
	}
}

func askFor(name string) action {
	return func(ctx context.Context) error {
		_, err := worker.Ask[any](ctx, "Ship it?", worker.AskOptions{Name: name})
		return err
	}
}

func spawnOf(name, function string, o ...worker.ChildOptions) action {
	return func(ctx context.Context) error {
		_, err := worker.Spawn(ctx, name, function, nil, &api.NewTask{OtherQueue: "elsewhere"}, o...)
		return err
	}
}

func (p *replayProgram) parallel(ctx context.Context) error {
	var branches errgroup.Group
	for _, name := range []string{"a", "bb"} {
		o := worker.StepOptions{Input: name}
		branch := inTurn(stepOf(name, p.charge, o), askFor("approval of "+name), stepOf("ship "+name, p.ship, o))
		branches.Go(func() error { return branch(ctx) })
	}
	return branches.Wait()
}

func (p *replayProgram) effect(name string) error {
	file, err := os.OpenFile(p.Effects, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = file.WriteString(name + "\n")
	return err
}

func (p *replayProgram) charge(context.Context) (int, error) { return 950, p.effect("charge") }
func (p *replayProgram) pay(context.Context) (int, error)    { return 950, p.effect("pay") }
func (p *replayProgram) ship(context.Context) (any, error)   { return nil, p.effect("ship") }

func (p *replayProgram) receipt(context.Context) (r struct{ ID string }, _ error) {
	return r, p.effect("receipt")
}

func (p *replayProgram) decline(context.Context) (any, error) {
	return nil, &worker.Fail{Code: "declined", Err: p.effect("decline")}
}

func (p *replayProgram) hang(ctx context.Context) (any, error) {
	err := p.effect("hang")
	<-ctx.Done()
	return nil, errors.Join(err, ctx.Err())
}

func (p *replayProgram) read(ctx context.Context) error {
	_, err := p.client.States().Get(ctx, "greeting")
	return err
}

func (p *replayProgram) write(ctx context.Context) error {
	_, err := p.client.States().Put(ctx, "greeting", []byte(`"bye"`), api.StateWrite{})
	return err
}
