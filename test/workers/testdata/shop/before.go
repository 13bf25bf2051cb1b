//go:build !changed

package main

import (
	"context"

	"github.com/vectord/vectord/worker"
)

func renamed(ctx context.Context, user string) (any, error) {
	if _, err := worker.Step(ctx, "charge", func(context.Context) (string, error) { return charge(user) }); err != nil {
		return nil, err
	}
	return worker.Receive[any](ctx, "go", "go", 0)
}

func added(ctx context.Context, user string) (any, error) {
	if _, err := worker.Step(ctx, "charge", func(context.Context) (string, error) { return charge(user) }); err != nil {
		return nil, err
	}
	return worker.Receive[any](ctx, "go", "go", 0)
}
