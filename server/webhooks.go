package server

import (
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
)

// Webhooks sends messages about ended tasks. Its methods may be called concurrently.
type Webhooks interface {
	// Put creates or replaces the webhook of a queue.
	Put(ctx context.Context, queue string, w api.Webhook) (api.WebhookInfo, error)
	Delete(ctx context.Context, queue string) (existed bool, err error)
	Info(queue string) (api.WebhookInfo, error)
}

// webhooksAPI serves the routes for the webhooks of queues.
type webhooksAPI struct {
	webhooks Webhooks  // nil: the routes refuse
	cluster  Forwarder // nil: standalone
}

func (a *webhooksAPI) routes() []route {
	return []route{
		{"GET", "/queues/{queue}/webhook", permissionRead, scopeServer, byLeader(a.cluster, a.offered(ofQueue(a.getWebhook)))},
		{"PUT", "/queues/{queue}/webhook", permissionMaintain, scopeServer, byLeader(a.cluster, a.offered(ofQueue(alsoTakes(rest.ReadOwn[api.Webhook], a.putWebhook))))},
		{"DELETE", "/queues/{queue}/webhook", permissionMaintain, scopeServer, byLeader(a.cluster, a.offered(ofQueue(a.deleteWebhook)))},
	}
}

// offered returns h if the server has webhooks, and otherwise a handler that refuses.
func (a *webhooksAPI) offered(h handler) handler {
	return offeredIf(a.webhooks != nil, "webhooks are not offered by this server", h)
}

func (a *webhooksAPI) getWebhook(r *request, queue string) error {
	return r.reply(a.webhooks.Info(queue))
}

func (a *webhooksAPI) putWebhook(r *request, queue string, webhook api.Webhook) error {
	return r.reply(a.webhooks.Put(r.ctx, queue, webhook))
}

func (a *webhooksAPI) deleteWebhook(r *request, queue string) error {
	return r.reply(a.webhooks.Delete(r.ctx, queue))
}
