package server

import (
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/rest"
)

// webhooksAPI serves the routes for the webhooks of queues.
type webhooksAPI struct {
	webhooks   backend.Webhooks // nil: the routes refuse
	schedulers *schedulers
	authorizer *auth.Authorizer
}

func (a *webhooksAPI) routes() []route {
	return []route{
		{"GET", "/queues/{queue}/webhook", permissionRead, scopeTeam, a.offered(a.schedulers.scheduled(ofQueue(a.getWebhook)))},
		{"PUT", "/queues/{queue}/webhook", permissionMaintain, scopeTeam, a.offered(a.schedulers.scheduled(ofQueue(alsoTakes(rest.ReadOwn[api.Webhook], a.putWebhook))))},
		{"DELETE", "/queues/{queue}/webhook", permissionMaintain, scopeTeam, a.offered(a.schedulers.scheduled(ofQueue(a.deleteWebhook)))},
	}
}

// of returns the webhooks of the request's team, or else the cluster's.
func (a *webhooksAPI) of(r *request) backend.Webhooks {
	if r.led != nil {
		return r.led.Webhooks
	}
	return a.webhooks
}

// offered returns h if the server has webhooks, and otherwise a handler that refuses.
func (a *webhooksAPI) offered(h handler) handler {
	return offeredIf(a.webhooks != nil, "webhooks are not offered by this server", h)
}

// getWebhook shows the URL only to callers who may change it, because many receivers have their key
// in it. Errors may quote the URL or its host.
func (a *webhooksAPI) getWebhook(r *request, queue string) error {
	info, err := a.of(r).Info(queue)
	if _, denied := a.authorizer.Authorize(&r.caller, permissionMaintain, scopeTeam, ""); denied != nil {
		info.URL, info.LastError = "", ""
	}
	return r.reply(info, err)
}

func (a *webhooksAPI) putWebhook(r *request, queue string, webhook api.Webhook) error {
	return r.reply(a.of(r).Put(r.ctx, queue, webhook))
}

func (a *webhooksAPI) deleteWebhook(r *request, queue string) error {
	return r.reply(a.of(r).Delete(r.ctx, queue))
}
