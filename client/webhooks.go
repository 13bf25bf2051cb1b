package client

import (
	"context"
	"net/http"
	"net/url"

	"github.com/vectord/vectord/api"
)

func webhookPath(queue string) string { return "/queues/" + url.PathEscape(queue) + "/webhook" }

// PutWebhook creates or replaces the webhook of a queue. From then on, the webhook gets a message
// whenever a task of the queue ends.
func (c *Client) PutWebhook(ctx context.Context, queue string, w api.Webhook) (info api.WebhookInfo, err error) {
	err = c.change(ctx, http.MethodPut, webhookPath(queue), w, &info)
	return info, err
}

// Webhook returns the webhook of a queue, without its secrets, and the state of its deliveries.
func (c *Client) Webhook(ctx context.Context, queue string) (info api.WebhookInfo, err error) {
	err = c.get(ctx, webhookPath(queue), &info)
	return info, err
}

// DeleteWebhook deletes the webhook of a queue and reports whether there was one. Messages that are
// not delivered yet are lost.
func (c *Client) DeleteWebhook(ctx context.Context, queue string) (existed bool, err error) {
	err = c.call(ctx, deletion(webhookPath(queue), nil), &existed)
	return existed, err
}
