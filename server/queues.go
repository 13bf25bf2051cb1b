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
	readSettings := optional(rest.ReadQueueSettings)
	return []route{
		{"GET", "/queues", permissionRead, scopeQueues, scheduled(a.listQueues)},
		{"GET", "/queues/{queue}", permissionRead, scopeQueues, scheduled(ofQueue(a.getQueue))},
		{"PUT", "/queues/{queue}", permissionMaintain, scopeTeam, scheduled(ofQueue(alsoTakes(readSettings, a.putQueue)))},
		{"PATCH", "/queues/{queue}", permissionMaintain, scopeTeam, scheduled(ofQueue(alsoTakes(readSettings, a.patchQueue)))},
		{"DELETE", "/queues/{queue}", permissionManage, scopeTeam, scheduled(ofQueue(a.deleteQueue))},
	}
}

// of returns the part of the request's scheduler that these routes use.
func (*queuesAPI) of(r *request) backend.Queues { return r.scheduler.Queues() }

func (a *queuesAPI) listQueues(r *request) error {
	queues, err := a.of(r).List(r.ctx)
	return r.reply(rest.Queues{Queues: queues}, err)
}

func (a *queuesAPI) getQueue(r *request, name string) error {
	return r.reply(a.of(r).Get(r.ctx, name))
}

// putQueue creates or reconfigures a queue. Settings that the body does not contain get their
// defaults.
func (a *queuesAPI) putQueue(r *request, name string, settings []byte) error {
	patch := api.QueuePatch{Settings: settings, Initial: new(api.DefaultQueueConfig()), Replace: true}
	return r.done(a.of(r).Patch(r.ctx, name, patch))
}

// patchQueue changes the settings that the body contains.
func (a *queuesAPI) patchQueue(r *request, name string, settings []byte) error {
	return r.done(a.of(r).Patch(r.ctx, name, api.QueuePatch{Settings: settings}))
}

func (a *queuesAPI) deleteQueue(r *request, name string) error {
	force, err := r.params.boolean("force")
	if err != nil {
		return err
	}
	return r.done(a.of(r).Delete(r.ctx, name, force))
}
