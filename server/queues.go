package server

import (
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/rest"
)

// queuesAPI serves the routes that configure queues.
type queuesAPI struct {
	schedulers *schedulers
}

func (a *queuesAPI) routes() []route {
	scheduled := a.schedulers.scheduled
	return []route{
		{"GET", "/queues", permissionRead, scopeQueues, scheduled(a.listQueues)},
		{"GET", "/queues/{queue}", permissionRead, scopeQueues, scheduled(ofQueue(a.getQueue))},
		{"PUT", "/queues/{queue}", permissionMaintain, scopeTeam, scheduled(ofQueue(a.putQueue))},
		{"PATCH", "/queues/{queue}", permissionMaintain, scopeTeam, scheduled(ofQueue(a.patchQueue))},
		{"DELETE", "/queues/{queue}", permissionManage, scopeTeam, scheduled(ofQueue(a.deleteQueue))},
	}
}

// of returns the part of the request's scheduler that these routes use.
func (*queuesAPI) of(r *request) backend.Queues { return r.scheduler }

func (a *queuesAPI) listQueues(r *request) error {
	return r.json(rest.Queues{Queues: a.of(r).Queues()})
}

func (a *queuesAPI) getQueue(r *request, name string) error {
	return r.reply(a.of(r).Queue(name))
}

// putQueue creates or reconfigures a queue. Settings that the body does not contain get their
// defaults. But a paused queue stays paused, because many programs declare their queues at each
// start.
func (a *queuesAPI) putQueue(r *request, name string) error {
	base := api.DefaultQueueConfig()
	if info, err := a.of(r).Queue(name); err == nil { // otherwise the queue is new, or PutQueue fails too
		base.Paused = info.Config.Paused
	}
	return a.configureQueue(r, name, base)
}

// patchQueue changes the settings that the body contains. If two patches run at the same time, one
// may undo the other.
func (a *queuesAPI) patchQueue(r *request, name string) error {
	info, err := a.of(r).Queue(name)
	if err != nil {
		return err
	}
	return a.configureQueue(r, name, info.Config)
}

func (a *queuesAPI) configureQueue(r *request, name string, base api.QueueConfig) error {
	config, err := decodeBody(r, optional(func(body []byte) (api.QueueConfig, error) { return rest.ReadQueueConfig(base, body) }))
	if err != nil {
		return err
	}
	return r.done(a.of(r).PutQueue(r.ctx, name, config))
}

func (a *queuesAPI) deleteQueue(r *request, name string) error {
	force, err := r.params.boolean("force")
	if err != nil {
		return err
	}
	return r.done(a.of(r).DeleteQueue(r.ctx, name, force))
}
