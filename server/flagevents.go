package server

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"hash/maphash"
	"io"
	"sync"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/internal/quota"
)

// This file notifies open browser pages of changes to feature flags.
//
// A browser cannot send a key with a request for events. So the URL of the events contains a
// separate key. A page gets this URL when it evaluates its flags. The separate key is derived from
// the server's key and permits nothing else. All nodes accept it, because they have the same server
// keys. A page with a token gets a ticket instead, which ends together with the token.

const flagEventsPath = "/ofrep/v1/events"

// flagEventsTarget returns the address of the events for the caller of a request, without the host.
func (a *evaluationAPI) flagEventsTarget(r *request) (string, error) {
	if len(a.keys) == 0 {
		return flagEventsPath, nil
	}
	key, err := r.caller.Ticket()
	if key == "" {
		key = flagEventsKey(credential(&r.http.Request.Header))
	}
	return flagEventsPath + "?key=" + key, err
}

// flagEventsKey derives the key for the events from one of the server's keys.
func flagEventsKey(key string) string {
	h := hmac.New(sha256.New, []byte(key))
	h.Write([]byte(flagEventsPath))
	return base64.RawURLEncoding.EncodeToString(h.Sum(nil))
}

// admitPage checks the key in the address of the events. The result can only be watched.
func (a *evaluationAPI) admitPage(got []byte) (auth.Caller, error) {
	known := len(a.keys) == 0
	for _, key := range a.keys {
		known = known || hmac.Equal([]byte(flagEventsKey(key)), got)
	}
	switch {
	case known:
		return auth.Caller{}, nil
	case bytes.ContainsRune(got, '.'):
		return a.authorizer.Redeem(string(got))
	}
	return auth.Caller{}, &refusal{status: fasthttp.StatusForbidden, reason: reasonForbidden,
		text: "Forbidden: key: is not the one in eventStreams of an evaluation"}
}

// flagEvents tells a page when flags have changed, as server-sent events.
func (a *evaluationAPI) flagEvents(r *request) error {
	page, err := a.admitPage(r.http.QueryArgs().Peek("key"))
	if err != nil {
		return err
	}
	client, principal := conns.Of(r.http.Conn()), quota.Owner
	if len(a.keys) > 0 { // all pages have the same key, so only their addresses tell them apart
		principal = quota.Principal(maphash.Comparable(clientSeed, client.From()) | 1)
	}
	if client.Spare() {
		return a.pages.errFull()
	}
	release, err := a.pages.acquire(principal)
	if err != nil {
		return err
	}
	e := &flagEventStream{flags: a.flags, timeout: r.timeout, http: r.http, release: release}
	e.ctx, e.cancel = context.WithCancel(context.Background())
	e.detach = r.atEndOfStreams(e.cancel)
	e.unwatch = page.Watch(func(error) { e.cancel() })
	client.Trust(principal)
	e.refetch() // the page may have missed changes while it was not connected, and does not check that itself
	r.http.Response.Header.SetContentType(eventContentType)
	sendEvents(r, e, e.cancel)
	return nil
}

// flagEventStream is the body of a response that tells a page about changes. fasthttp reads and
// closes it.
type flagEventStream struct {
	flags   FlagEvaluator
	timeout time.Duration // of each write
	http    *fasthttp.RequestCtx
	release func()          // stops counting the page
	ctx     context.Context // ends when the page leaves, its token ends or the server ends its streams
	detach  func()
	unwatch func()
	cancel  context.CancelFunc
	next    <-chan struct{} // closed at the next change
	pending []byte          // bytes for the next Read
	closed  sync.Once
}

// refetch makes the page evaluate the flags again. The event contains the version of the flags. The
// page sends this version back with its next request, so that a node that does not have it yet
// waits for it.
func (e *flagEventStream) refetch() {
	version, next := e.flags.Version()
	e.next = next
	e.pending = fmt.Appendf(e.pending[:0], "data: {\"type\":\"refetchEvaluation\",\"etag\":\"%d\"}\n\n", version)
}

// Read implements io.Reader.
func (e *flagEventStream) Read(b []byte) (int, error) {
	if len(e.pending) == 0 {
		timer := time.NewTimer(keepAlive)
		defer timer.Stop()
		select {
		case <-e.next:
			e.refetch()
		case <-timer.C:
			e.pending = append(e.pending, ": nothing new\n\n"...)
		case <-e.ctx.Done():
			return 0, io.EOF
		}
	}
	if err := e.http.SetWriteDeadline(time.Now().Add(e.timeout)); err != nil {
		return 0, err
	}
	n := copy(b, e.pending)
	e.pending = e.pending[n:]
	return n, nil
}

// Close implements io.Closer.
func (e *flagEventStream) Close() error {
	e.closed.Do(func() {
		e.unwatch()
		e.detach()
		e.cancel()
		e.release()
	})
	return nil
}
