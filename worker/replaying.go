package worker

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"sync"

	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/replaying"
)

// This file has what a worker does in a program that the command vectord replay has started.

// traceClaim notes that the function has come to a step. past is nil for a new one. The caller
// holds t.mu.
func (t *task) traceClaim(c *claim, past *pastStep) {
	if !replaying.Active() {
		return
	}

	t.trace.Reached = append(t.trace.Reached, c.name)
	if c.isNew {
		t.trace.DeclaredNew = append(t.trace.DeclaredNew, c.name)
	}
	if past != nil && hasOtherInput(past.Step, c) {
		t.trace.OtherInput = append(t.trace.OtherInput, c.name)
	}
}

// sendTrace tells the command what the function has done with the stored steps.
func (t *task) sendTrace() {
	if !replaying.Active() {
		return
	}
	t.mu.Lock()
	trace := t.trace
	t.mu.Unlock()

	trace.LeaseID = t.info.LeaseID
	if err := postTrace(t.lease, &trace); err != nil {
		t.log(slog.LevelWarn, "vectord replay has not learned which steps a task has reached", "error", err)
	}
}

// commandClient needs no URL, because the command overrides it.
var commandClient = sync.OnceValues(func() (*client.Client, error) { return client.New("", client.Options{}) })

func postTrace(ctx context.Context, trace *replaying.Trace) error {
	c, err := commandClient()
	if err != nil {
		return err
	}
	body, err := json.Marshal(trace)
	if err != nil {
		return err
	}
	return c.Do(ctx, http.MethodPost, replaying.TracePath, body, nil)
}
