package service

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"
)

// This file limits a panic to the work that has raised it. Such work must defer its unlocks.
//
// Never use Try or Keep around code that applies or replicates the log. After a panic there, the
// node's data may differ from the log, so the process must end.

// panics counts the panics that Try has caught in this process.
var panics atomic.Uint64

// Panics returns how many panics this process has survived.
func Panics() uint64 { return panics.Load() }

// Panic is the error of work that has panicked.
type Panic struct {
	Value any
	stack []byte // of the goroutine in which it began
}

func (p *Panic) Error() string { return fmt.Sprintf("panic: %v", p.Value) }

// asPanic must be called by the deferred function that has recovered the value.
func asPanic(value any) *Panic {
	if p, ok := value.(relayed); ok {
		return p.of
	}
	return &Panic{value, debug.Stack()}
}

// Try returns the error of work. If work panics, Try logs the panic with its stack, counts it, and
// returns a *Panic. A nil logger means slog.Default.
func Try(logger *slog.Logger, work func() error) (err error) {
	defer func() {
		if value := recover(); value != nil {
			p := asPanic(value)
			panics.Add(1)
			cmp.Or(logger, slog.Default()).Error("a panic has ended a request or background work", "panic", p.Value,
				"stack", string(p.stack))
			err = p
		}
	}()
	return work()
}

// Do is Try for work without a result. It reports whether the work has ended without a panic.
func Do(logger *slog.Logger, work func()) (ok bool) {
	return Try(logger, func() error { work(); return nil }) == nil
}

// PanicBackoff is the pause before work that has panicked begins again.
var PanicBackoff = Backoff{First: time.Second, Max: time.Minute}

// Keep runs a service until it returns. After a panic, it pauses and starts the service again,
// unless ctx has ended.
func Keep(ctx context.Context, logger *slog.Logger, run Func) {
	for failures := 1; ; failures++ {
		began := time.Now()
		if Do(logger, func() { run(ctx) }) {
			return
		}

		if time.Since(began) > PanicBackoff.Max {
			failures = 1
		}
		if Sleep(ctx, PanicBackoff.After(failures)) != nil {
			return
		}
	}
}

// WaitGroup is a sync.WaitGroup for the parts of one piece of work. If a part panics, Wait panics
// when all parts have ended. So the panic costs what it would have cost without goroutines.
type WaitGroup struct {
	sync.WaitGroup
	first atomic.Pointer[Panic]
}

// Go runs a part in a new goroutine.
func (g *WaitGroup) Go(part func()) { g.WaitGroup.Go(func() { g.Do(part) }) }

// Do runs a part in the caller's goroutine.
func (g *WaitGroup) Do(part func()) {
	defer func() {
		if value := recover(); value != nil {
			g.first.CompareAndSwap(nil, asPanic(value))
		}
	}()
	part()
}

// Wait waits for all parts, and continues the first of their panics.
func (g *WaitGroup) Wait() {
	g.WaitGroup.Wait()
	if p := g.first.Load(); p != nil {
		panic(relayed{p})
	}
}

// relayed is the value with which Wait panics. If nobody recovers it, Go prints its text.
type relayed struct{ of *Panic }

func (r relayed) Error() string { return fmt.Sprintf("%v\n\n%s", r.of.Value, r.of.stack) }
