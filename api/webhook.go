package api

import (
	"encoding/base64"
	"net/url"
	"strings"
)

// Limits of webhooks.
const (
	MaxWebhooks       = 1_000
	MaxWebhookURL     = 2_000 // bytes
	MaxWebhookSecrets = 4
	// The key in a secret has as many bytes as the Standard Webhooks specification asks for.
	minWebhookKey = 24
	maxWebhookKey = 64
)

// webhookSecretPrefix begins every secret. The key follows in Base64.
const webhookSecretPrefix = "whsec_"

// Webhook says where the server sends a message when a task of a queue has ended.
type Webhook struct {
	URL string `json:"url"`
	// Secrets sign the messages, as the Standard Webhooks specification says. Each message has one
	// signature for each secret, so a receiver can change over to a new secret at any time. The
	// server never returns them. nil: the secrets stay as they are.
	Secrets []string `json:"secrets,omitempty"`
}

// Check returns an error unless the webhook is valid. The error never contains a secret.
func (w *Webhook) Check() error {
	if err := CheckText("url", w.URL, MaxWebhookURL); err != nil {
		return err
	}
	u, err := url.Parse(w.URL)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil || u.Fragment != "" {
		return Errorf(KindUnprocessable,
			"url: must begin with https:// or http:// and a host, and have neither a user nor a fragment")
	}
	if w.Secrets == nil {
		return nil
	}
	if err := checkRanges("", rangeCheck{"secrets", len(w.Secrets), 1, MaxWebhookSecrets}); err != nil {
		return err
	}
	for i, secret := range w.Secrets {
		text, ok := strings.CutPrefix(secret, webhookSecretPrefix)
		key, err := base64.StdEncoding.DecodeString(text)
		if !ok || err != nil || len(key) < minWebhookKey || len(key) > maxWebhookKey {
			return Errorf(KindUnprocessable, "secrets[%d]: must be %s and then %d to %d bytes in Base64",
				i, webhookSecretPrefix, minWebhookKey, maxWebhookKey)
		}
	}
	return nil
}

// WebhookInfo is the current state of a queue's webhook. The last three fields only cover the time
// since the current leader was elected.
type WebhookInfo struct {
	Queue        string    `json:"queue"`
	URL          string    `json:"url"`
	CreatedAt    Timestamp `json:"created_at"`              // tasks that ended before cause no messages
	Waiting      int       `json:"waiting"`                 // messages that are not delivered yet, as far as they are counted
	LastDelivery Timestamp `json:"last_delivery,omitempty"` // when the receiver accepted a message; 0: never
	LastError    string    `json:"last_error,omitempty"`    // why the last failed attempt has failed
	LastErrorAt  Timestamp `json:"last_error_at,omitempty"`
}

// EndedTask is a task that has ended, with the time at which it did.
type EndedTask struct {
	ID TaskID
	At Timestamp
}
