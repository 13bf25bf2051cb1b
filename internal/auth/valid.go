package auth

import (
	"crypto/hmac"
	"crypto/sha256"
	"sync"
	"time"

	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/service"
)

// A key lasts as long as the process. A token can end while a request waits or a stream is open,
// because it expires or its point is deleted. This file notices that.

// validity says how long the token of a Caller lasts.
type validity struct {
	authorizer *Authorizer
	signer     string        // the key that has signed the token
	expires    time.Time     // zero: never
	exists     *token.Exists // nil: it depends on no point
}

// check returns an error if the token has ended, or if that cannot be found out. Otherwise it
// returns how long this result lasts. See existsChecks.check for fresh.
func (v *validity) check(fresh bool) (lasts time.Duration, err error) {
	lasts = existsFor // also the limit for expiry, because the time may jump
	if !v.expires.IsZero() {
		left := v.expires.Add(token.Leeway).Sub(v.authorizer.now())
		if left <= 0 {
			return 0, &Denial{BadToken, token.ErrExpired.Error()}
		}
		lasts = min(lasts, left)
	}
	if v.exists == nil {
		return lasts, nil
	}
	exists, age, err := v.authorizer.exists.check(v.exists, fresh)
	if err == nil && !exists {
		err = &Denial{BadToken, "the token is not valid any more: no point has the values that it depends on"}
	}
	return min(lasts, existsFor-age), err
}

// CanEnd reports whether the caller's credential can end while the server runs.
func (c *Caller) CanEnd() bool {
	return c.valid != nil && (c.valid.exists != nil || !c.valid.expires.IsZero())
}

// Recheck returns the error of Authenticate if the caller's credential has ended. Unlike
// Authenticate, it looks for the token's point again, unless that is slow.
func (c *Caller) Recheck() error {
	if !c.CanEnd() {
		return nil
	}
	_, err := c.valid.check(true)
	return err
}

// Watch calls the function ended on another goroutine as soon as Authenticate would return an error
// for the caller's credential. After stop has returned, there is no call.
func (c *Caller) Watch(ended func(error)) (stop func()) {
	if !c.CanEnd() {
		return func() {}
	}
	w := &watch{valid: c.valid, ended: ended}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.timer = time.AfterFunc(watchAfter, w.look)
	return w.stop
}

// watchAfter is how long Watch waits before its first look. Most waits are shorter.
const watchAfter = 100 * time.Millisecond

type watch struct {
	valid *validity
	ended func(error)

	mu      sync.Mutex // guards the fields below, and is held during the call of ended
	timer   *time.Timer
	stopped bool
}

func (w *watch) look() {
	var lasts time.Duration
	err := service.Try(nil, func() (err error) {
		lasts, err = w.valid.check(false)
		return err
	})
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.stopped:
	case err != nil:
		service.Do(nil, func() { w.ended(err) })
	default:
		w.timer.Reset(lasts)
	}
}

func (w *watch) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stopped = true
	w.timer.Stop()
}

// Ticket returns a text that ends together with the caller's token, but has none of its
// permissions. So it may be part of a URL. The result is empty unless the caller has sent a token.
func (c *Caller) Ticket() (string, error) {
	if c.valid == nil {
		return "", nil
	}
	return token.Sign(ticketKey(c.valid.signer, ""), &token.Claims{Access: token.Read, Expires: c.valid.expires, Exists: c.valid.exists})
}

// Redeem checks a result of Ticket. The caller that it returns has no permissions, but can be
// watched. It returns the same errors as Authenticate.
func (a *Authorizer) Redeem(ticket string) (Caller, error) {
	_, valid, err := a.parse(ticket, a.signers, func(signer string) string { return ticketKey(signer, "") })
	return Caller{valid: valid}, err
}

// ticketKey derives the key that signs tickets, so that a ticket is never a valid token. The
// key differs for each thing that a ticket opens; "" stands for nothing.
func ticketKey(signer, opens string) string {
	h := hmac.New(sha256.New, []byte(signer))
	h.Write([]byte("ticket" + opens))
	return string(h.Sum(nil))
}
