package auth

import (
	"context"
	"time"

	"github.com/vectord/vectord/api"
)

// This file has the calls that a token for single queues may never make. Only the operator may
// change settings of queues. Calls about routing name agents that may serve other queues. States
// belong to no queue.

func (ownQueues) Put(context.Context, string, api.QueueConfig) error {
	return forbidden("change queues")
}

func (ownQueues) Patch(context.Context, string, api.QueuePatch) error {
	return forbidden("change queues")
}

func (ownQueues) Pause(context.Context, string, bool) error {
	return forbidden("change queues")
}

func (ownQueues) Delete(context.Context, string, bool) error {
	return forbidden("delete queues")
}

func (ownTasks) Export(context.Context, api.TaskID) (api.ExportedTask, error) {
	return api.ExportedTask{}, forbidden("export tasks")
}

func (ownTasks) Restore(context.Context, []api.ExportedTask) (api.RestoredTasks, error) {
	return api.RestoredTasks{}, forbidden("restore tasks")
}

func (ownTasks) Decisions(context.Context, api.TaskID) ([]api.Decision, error) {
	return nil, forbidden("see how tasks are routed")
}

func (noRouter) Route(context.Context, api.RouteRequest) (api.Decision, error) {
	return api.Decision{}, forbidden("see how tasks are routed")
}

func (noRouter) Reassign(context.Context, api.TaskID, string) (api.Task, error) {
	return api.Task{}, forbidden("change how tasks are routed")
}

func (noRouter) Trades(context.Context, string) ([]api.Trade, error) {
	return nil, forbidden("see how tasks are routed")
}

func (noRouter) Examples(context.Context, string, api.TradeID) ([]api.RoutingExample, error) {
	return nil, forbidden("see how tasks are routed")
}

func (noRouter) ForgetExamples(context.Context, string, api.ExampleSelector) (int, error) {
	return 0, forbidden("change how tasks are routed")
}

func (noRouter) ForgetAllExamples(context.Context, string) (int, error) {
	return 0, forbidden("change how tasks are routed")
}

func (noRouter) RestoreExamples(context.Context, string, []api.RoutingExample) (int, error) {
	return 0, forbidden("change how tasks are routed")
}

func (noStates) Put(context.Context, string, []byte, api.StateWrite) (api.State, error) {
	return api.State{}, forbidden("use states")
}

func (noStates) Get(context.Context, string) (api.State, error) {
	return api.State{}, forbidden("use states")
}

func (noStates) Wait(context.Context, string, uint64, time.Duration) (api.State, bool, error) {
	return api.State{}, false, forbidden("use states")
}

func (noStates) Delete(context.Context, string, *uint64) (bool, error) {
	return false, forbidden("use states")
}

func (noStates) List(context.Context, api.StateList) ([]api.State, error) {
	return nil, forbidden("use states")
}

func (noStates) Read(context.Context, []string) ([]api.State, error) {
	return nil, forbidden("use states")
}

func (noStates) ReadPage(context.Context, []string) ([]api.State, *string, error) {
	return nil, nil, forbidden("use states")
}

func (noStates) Write(context.Context, []api.StateChange) ([]api.State, error) {
	return nil, forbidden("use states")
}
