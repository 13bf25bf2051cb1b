package client

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/internal/service"
)

func eventsPath(s api.EventSource) string {
	switch {
	case s.Task != api.TaskID{}:
		return taskPath(s.Task, "/events")
	case s.Queue != "":
		return "/events?queue=" + url.QueryEscape(s.Queue)
	}
	return "/events"
}

const (
	// eventBytesMax limits a line of the stream. It has room for the largest progress of a task.
	eventBytesMax = 4 << 20
	// streamSteadyAfter is how long a stream without events must last to count as a success. Proxies
	// close such streams regularly.
	streamSteadyAfter = 5 * time.Second
	// streamSilenceMax is how long a stream may be silent. The server sends something every 5 seconds.
	streamSilenceMax = 10 * time.Second
)

// Events connects again if the connection breaks, and continues after the last event. It can lose
// events only if the connection breaks before any has arrived.
func (c tasks) Events(ctx context.Context, s api.EventSource, f func(api.TaskEvent) error) error {
	var last api.TaskEvent
	hasEnded := false // whether the task had ended before the current connection
	return follow(ctx, c.Client, eventsPath(s), s.After, func(event api.TaskEvent) (uint64, error) {
		last = event
		return event.ID, f(event)
	}, func() (bool, error) { // the stream ends with its task, but also if the server stops
		if s.Task == (api.TaskID{}) {
			return false, nil
		}
		if hasEnded || last.Status.Terminal() {
			return true, nil
		}

		// If the task has ended meanwhile, one more connection fetches its last events.
		task, err := c.Get(ctx, s.Task)
		hasEnded = task.Status.Terminal()
		return hasEnded && last.ID == 0 && s.After == 0, err
	})
}

// follow passes the server-sent events of a path to f, which returns the id of each. Whenever the
// server ends the response, complete says whether that is the end. Otherwise follow connects again.
func follow[E any](ctx context.Context, c *Client, path string, after uint64, f func(E) (uint64, error),
	complete func() (bool, error)) error {

	var stop error // result of the last call of f
	failingSince := time.Now()
	for attempt := 1; ; attempt++ {
		at, before, lasted := c.servers.at(), after, time.Duration(0)
		r := eventsRequest(path, after)
		err := c.whileAlive(ctx, c.servers.list[at], &r, func(alive context.Context, silence *watchdog) error {
			silence.start(streamSilenceMax)
			resp, err := c.open(alive, c.servers.list[at], r)
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			defer func(opened time.Time) { lasted = time.Since(opened) }(time.Now())
			return readEvents(silence.reader(resp.Body, streamSilenceMax), func(kind string, data []byte) error {
				event, err := readEvent[E](kind, data)
				if err != nil {
					return err
				}
				after, stop = f(event)
				return stop
			})
		})
		if err == nil {
			if done, err := complete(); done || err != nil {
				return err
			}
		}
		switch {
		case stop != nil:
			return stop
		case ctx.Err() != nil:
			return withoutEffect(ctx.Err())
		case err == nil:
			err = io.ErrUnexpectedEOF // the server is stopping
		}
		if after != before || lasted >= streamSteadyAfter { // the attempt has succeeded for a while
			attempt, failingSince = 1, time.Now()
		}
		if errors.Is(err, errSilent) {
			err = errHangs // which counts as an attempt, because the next one gets no more time
		}
		if !retryable(err) || c.givesUp(attempt, failingSince, err) {
			return r.failed(err, api.EffectNone)
		}
		if err := service.Sleep(ctx, c.moveOn(at, attempt, err)); err != nil {
			return withoutEffect(err)
		}
	}
}

// eventsRequest returns the request for the events after an id.
func eventsRequest(path string, after uint64) request {
	r := request{method: http.MethodGet, path: path, header: http.Header{}}
	if after > 0 {
		r.header.Set("Last-Event-ID", strconv.FormatUint(after, 10))
	}
	return r
}

// readEvents reads one response with events until it ends.
func readEvents(body io.Reader, f func(kind string, data []byte) error) error {
	lines := bufio.NewScanner(body)
	lines.Buffer(nil, eventBytesMax)
	kind, data := "", []byte(nil) // of the event that is being read; an empty line ends it
	for lines.Scan() {
		if name, ok := bytes.CutPrefix(lines.Bytes(), []byte("event: ")); ok {
			kind = string(name)
		}
		if part, ok := bytes.CutPrefix(lines.Bytes(), []byte("data: ")); ok {
			data = append(data[:0], part...)
		}
		if len(lines.Bytes()) > 0 || len(data) == 0 {
			continue
		}
		if err := f(kind, data); err != nil {
			return err
		}
		data = data[:0]
	}
	return lines.Err()
}

// readEvent decodes the data of an event. It returns an error if the server reports one.
func readEvent[E any](kind string, data []byte) (event E, err error) {
	var r rest.Refusal
	if kind == "error" {
		err = json.Unmarshal(data, &r)
	} else {
		err = rest.Unmarshal(data, &event)
	}
	if err == nil {
		r.HTTPStatus = cmp.Or(r.HTTPStatus, http.StatusServiceUnavailable) // the next connection tells more
		r.Effect = api.EffectNone.String()
		err = errorOf(r)
	}
	if kind := api.KindOf(err); err != nil && (kind == api.KindClosed || kind == api.KindTimeout) {
		return event, &Error{Status: http.StatusServiceUnavailable, Text: r.Error, Code: r.Code} // another node may go on
	}
	if err != nil {
		err = fmt.Errorf("%w: event %s: %w", errResponse, quoted(data), err)
	}
	return event, err
}
