package webhook

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/vectord/vectord/api"
)

const (
	// responseTimeout is how long a receiver may take for its whole response.
	responseTimeout = 15 * time.Second
	// responseBytes and responseHeaderBytes are how much of a response is read. The body is not used,
	// but the connection can be reused only after the whole body was read.
	responseBytes       = 16 << 10
	responseHeaderBytes = 16 << 10
	// resultBytes is the size up to which a message contains the result of a task.
	resultBytes = 256 << 10
	idleTimeout = 90 * time.Second // of a connection
)

// event is the body of a message, in the form that the Standard Webhooks specification recommends.
type event struct {
	Type      string        `json:"type"` // task.completed, task.failed or task.cancelled
	Timestamp api.Timestamp `json:"timestamp"`
	Data      ended         `json:"data"`
}

// ended says which task has ended and how. Its fields are named like the fields of a task.
type ended struct {
	TaskID         api.TaskID      `json:"task_id"`
	Team           string          `json:"team,omitempty"`
	Queue          string          `json:"queue"`
	Status         api.TaskStatus  `json:"status"`
	Type           string          `json:"type,omitempty"`
	Tags           []string        `json:"tags,omitempty"`
	FairnessKey    string          `json:"fairness_key,omitempty"`
	IdempotencyKey string          `json:"idempotency_key,omitempty"`
	Metadata       json.RawMessage `json:"metadata,omitempty"`
	CreatedAt      api.Timestamp   `json:"created_at"`
	Attempt        int             `json:"attempt"`
	AgentID        string          `json:"agent_id,omitempty"`
	Result         json.RawMessage `json:"result,omitempty"`
	ResultOmitted  bool            `json:"result_omitted,omitempty"` // it was too large: read the task
	Error          *api.TaskError  `json:"error,omitempty"`
}

// eventOf returns the message about a task of a queue. The queue may not exist any more.
func eventOf(t *api.Task, team, queue string) event {
	e := event{Type: "task." + t.Status.String(), Timestamp: t.UpdatedAt, Data: ended{TaskID: t.ID, Team: team, Queue: queue,
		Status: t.Status, Type: t.Type, Tags: t.Tags, IdempotencyKey: t.IdempotencyKey, Metadata: t.Metadata,
		FairnessKey: t.FairnessKey, CreatedAt: t.CreatedAt, Attempt: t.Attempt, AgentID: t.Agent, Result: t.Result}}
	if len(t.Result) > resultBytes {
		e.Data.Result, e.Data.ResultOmitted = nil, true
	}
	if t.Status != api.TaskCompleted {
		e.Data.Error = t.Error
	}
	return e
}

// attempt sends a message once. It returns errGone if the message is not needed any more.
func (w *worker) attempt(ctx context.Context, m *message) error {
	h := w.manager.get(w.queue)
	if h == nil {
		return errGone
	}
	t, err := w.manager.scheduler.Tasks().Get(ctx, m.ID)
	if api.CodeOf(err) == api.CodeTaskNotFound || err == nil && (!t.Status.Terminal() || t.UpdatedAt != m.At) {
		return errGone
	}
	if err != nil {
		return err
	}
	if err := w.manager.check(h.Webhook.URL); err != nil { // the operator may have changed the setting
		return err
	}
	body, err := json.Marshal(eventOf(&t, w.manager.o.Team, w.queue))
	if err != nil {
		return err
	}
	// A task that is queued again ends more than once. So the id contains the time of the end.
	id := fmt.Sprintf("%s_%d", m.ID, int64(m.At))
	return w.sender.send(ctx, &h.Webhook, id, body)
}

// sender sends messages to the receiver of one queue.
type sender struct{ client *http.Client }

// newTransport returns the connections to one receiver.
func newTransport() http.RoundTripper {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.MaxIdleConnsPerHost, transport.MaxConnsPerHost = sendsMax, sendsMax
	transport.IdleConnTimeout = idleTimeout
	transport.MaxResponseHeaderBytes = responseHeaderBytes
	transport.DisableCompression = true
	return transport
}

func newSender(connections http.RoundTripper) *sender {
	return &sender{&http.Client{Transport: connections, Timeout: responseTimeout,
		// A redirect could lead to a URL that the operator has not allowed.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}}
}

func (s *sender) close() { s.client.CloseIdleConnections() }

// send returns nil if the receiver has accepted the message. Errors contain neither secrets nor the
// URL.
func (s *sender) send(ctx context.Context, hook *api.Webhook, id string, body []byte) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, hook.URL, strings.NewReader(string(body)))
	if err != nil {
		return errors.New("the URL is not valid")
	}
	now := time.Now()
	signatures := make([]string, len(hook.Secrets))
	for i, secret := range hook.Secrets {
		signer, err := standardwebhooks.NewWebhook(secret)
		if err != nil {
			return fmt.Errorf("secret %d is not valid", i)
		}
		if signatures[i], err = signer.Sign(id, now, body); err != nil {
			return fmt.Errorf("secret %d does not sign", i)
		}
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("User-Agent", "vectord")
	request.Header.Set(standardwebhooks.HeaderWebhookID, id)
	request.Header.Set(standardwebhooks.HeaderWebhookTimestamp, strconv.FormatInt(now.Unix(), 10))
	request.Header.Set(standardwebhooks.HeaderWebhookSignature, strings.Join(signatures, " "))
	// With this entry, the client may repeat the request at once if the receiver has just closed an
	// idle connection. The entry has no values, so the header is not sent.
	request.Header["Idempotency-Key"] = []string{}
	response, err := s.client.Do(request)
	if err != nil {
		var withURL *url.Error
		if errors.As(err, &withURL) {
			err = withURL.Err // a URL may contain a password of the receiver
		}
		return err
	}
	defer response.Body.Close()
	_, _ = io.CopyN(io.Discard, response.Body, responseBytes) // the status says everything
	if response.StatusCode/100 == 2 {
		return nil
	}
	return &statusError{response.StatusCode, retryAfter(response.Header.Get("Retry-After"), now)}
}

// statusError is a response that does not accept the message.
type statusError struct {
	status     int
	retryAfter time.Duration // how long the receiver asks the server to wait, or 0
}

func (e *statusError) Error() string {
	return strings.TrimSpace(fmt.Sprintf("the receiver answered with %d %s", e.status, http.StatusText(e.status)))
}

// refused reports whether the receiver works, but does not want this message.
func (e *statusError) refused() bool {
	switch e.status {
	case http.StatusBadRequest, http.StatusConflict, http.StatusRequestEntityTooLarge, http.StatusUnprocessableEntity:
		return true
	}
	return false
}

// retryAfter reads the header Retry-After, which has seconds or a time.
func retryAfter(header string, now time.Time) time.Duration {
	if seconds, err := strconv.Atoi(header); err == nil {
		return time.Duration(min(max(seconds, 0), int(retryAfterMax/time.Second))) * time.Second
	}
	if at, err := http.ParseTime(header); err == nil {
		return max(at.Sub(now), 0)
	}
	return 0
}
