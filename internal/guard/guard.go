// Package guard stands between a Go program and a database in the same process.
//
// The engine and the scheduler rely on the servers in front of them. A server decodes each request
// into memory of its own, refuses what its protocol cannot express, fills in defaults, encodes the
// result, and ends all requests before the database closes. This package does the same for direct
// calls, together with package arguments. Each wrapper implements one interface of package api. It
// admits a call, copies its arguments and results, and forwards it. It decides nothing else.
package guard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/arguments"
	"github.com/vectord/vectord/internal/effect"
)

// The reasons why a Guard refuses calls.
var (
	ErrClosed = api.Refuse(api.KindClosed, api.CodeDatabaseClosed, "the database is closed")
	ErrFailed = api.Refuse(api.KindInternal, api.CodeDatabaseClosed, "the database has failed and must be opened again")
)

// Guard admits calls until the database closes or fails. Its methods may be called concurrently.
type Guard struct {
	stop   context.Context // ends the running calls
	cancel context.CancelFunc

	mu    sync.Mutex // guards err, and is held while a call is added to calls
	err   error      // why calls are refused; nil: they are admitted
	calls sync.WaitGroup
}

// New returns a Guard that admits calls.
func New() *Guard {
	g := &Guard{}
	g.stop, g.cancel = context.WithCancel(context.Background())
	return g
}

// Err returns nil while the Guard admits calls. Afterwards it returns ErrClosed, or an error that
// wraps ErrFailed.
func (g *Guard) Err() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.err
}

// Fail refuses further calls and interrupts the running ones. It does not wait for them, so any
// goroutine of the database may call it.
func (g *Guard) Fail(cause error) {
	g.mu.Lock()
	if g.err == nil {
		g.err = fmt.Errorf("%w: %w", ErrFailed, cause)
	}
	g.mu.Unlock()
	g.cancel()
}

// Close refuses further calls, interrupts the running ones, and waits until they have returned.
// Call it once. It returns the earlier failure, if there was one.
func (g *Guard) Close() (failure error) {
	g.mu.Lock()
	failure, g.err = g.err, ErrClosed
	g.mu.Unlock()
	g.cancel()
	g.calls.Wait()
	return failure
}

// Do calls fn unless the Guard refuses. The context of fn also ends when the database closes or
// fails.
//
// The args point to the variables that fn passes to the database. Do first replaces their values by
// copies, which it checks and completes with defaults.
func (g *Guard) Do(ctx context.Context, fn func(context.Context) error, args ...any) error {
	if err := g.enter(); err != nil {
		return err
	}
	defer g.calls.Done()
	if err := cmp.Or(ctx.Err(), arguments.Accept(args...)); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(g.stop, cancel)()
	ctx, effects := effect.Track(ctx)
	err := fn(ctx)
	// A call that succeeds during Close keeps its result. After a failure, even a successful read may
	// have seen a write that is not on the disk.
	if stopped := g.Err(); stopped != nil && (err != nil || errors.Is(stopped, ErrFailed)) {
		if err != nil {
			effect.Note(ctx, err)
		}
		err = stopped
	}
	return effects.Judge(err)
}

func (g *Guard) enter() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.err == nil {
		g.calls.Add(1)
	}
	return g.err
}

// call is Guard.Do for a function with a result. It returns a copy of the result, because the
// original may share memory with the database.
func call[T any](ctx context.Context, g *Guard, fn func(context.Context) (T, error), args ...any) (result T, err error) {
	err = g.Do(ctx, func(ctx context.Context) (err error) {
		result, err = fn(ctx)
		result = arguments.Clone(result)
		return err
	}, args...)
	return result, err
}

// read is call for a method without a context.
func read[T any](ctx context.Context, g *Guard, fn func() (T, error), args ...any) (T, error) {
	return call(ctx, g, func(context.Context) (T, error) { return fn() }, args...)
}

// peek is read for a method that cannot fail.
func peek[T any](ctx context.Context, g *Guard, fn func() T) (T, error) {
	return read(ctx, g, func() (T, error) { return fn(), nil })
}

// Copy copies a file that fn opens to w, until ctx ends or the Guard interrupts it.
func (g *Guard) Copy(ctx context.Context, w io.Writer, open func(context.Context) (io.ReadCloser, error)) error {
	return g.Do(ctx, func(ctx context.Context) error {
		file, err := open(ctx)
		if err != nil {
			return err
		}
		const chunkBytes = 1 << 20
		for err == nil {
			if err = ctx.Err(); err == nil {
				_, err = io.CopyN(w, file, chunkBytes)
			}
		}
		if errors.Is(err, io.EOF) {
			err = nil
		}
		return errors.Join(err, file.Close())
	})
}
