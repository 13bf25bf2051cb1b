package auth

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/quota"
)

// This file makes and reads the tickets for runs. run.go has what they open.
//
// Such a ticket is "ticket.RUN.TERMS.TOKEN". TOKEN has the queues of the ticket's maker, and ends
// no later than the maker's credential. Its key is derived from the server's key and from all text
// before it. So nobody can change that text, or use TOKEN alone. The server stores nothing, and all
// nodes accept the ticket.

const ticketPrefix = "ticket."

// runTicket is what a ticket for a run says. The exported fields are its TERMS.
type runTicket struct {
	Team      string          `json:"team,omitempty"`
	Tenant    string          `json:"tenant,omitempty"` // the fairness key of the run's first task
	Principal quota.Principal `json:"principal"`
	ByToken   bool            `json:"by_token,omitempty"` // its maker has sent a token, and not a key

	run    api.TaskID
	queues []token.Queue // nil: its maker may use all queues
}

// RunTicket returns a ticket for the run that a task has begun. The task must come from the
// caller's scheduler.
func (a *Authorizer) RunTicket(c *Caller, first *api.Task, lifetime time.Duration) (api.Ticket, error) {
	if err := c.CheckSubmit(first.Queue); err != nil {
		return api.Ticket{}, err
	}
	if first.RunID != (api.TaskID{}) { // the other tasks of the run may be those of other people
		return api.Ticket{}, api.Errorf(api.KindUnprocessable,
			"task %s has not begun its run: a ticket opens a whole run, so ask for that of task %s", first.ID, first.RunID)
	}

	terms := runTicket{Team: c.teamName, Tenant: first.FairnessKey, Principal: c.Principal(), ByToken: c.valid != nil}
	if terms.Principal == quota.Owner { // a browser must not escape the limits that clients share
		terms.Principal = principalOf(sha256.Sum256([]byte("run " + first.ID.String())))
	}
	encoded, err := json.Marshal(terms)
	if err != nil {
		return api.Ticket{}, err
	}
	head := ticketPrefix + first.ID.String() + "." + base64.RawURLEncoding.EncodeToString(encoded) + "."

	signer := a.fullKeys[c.credential]
	if terms.ByToken {
		signer = c.valid.signer
	}
	claims := c.ticketClaims(a.now().Add(lifetime))
	signed, err := token.Sign(ticketKey(signer, head), claims)
	if err != nil {
		return api.Ticket{}, err
	}
	return api.Ticket{Ticket: head + signed, ExpiresAt: api.Timestamp(claims.Expires.UnixMilli())}, nil
}

// ticketClaims returns the limits that a ticket inherits from the caller.
func (c *Caller) ticketClaims(expires time.Time) *token.Claims {
	claims := &token.Claims{Subject: c.subject, Expires: expires, Queues: c.queues}
	if c.usesAllQueues() {
		claims.Access = token.Manage
		claims.Queues = nil
	}

	if c.valid != nil {
		claims.Exists = c.valid.exists
		if ends := c.valid.expires; !ends.IsZero() && ends.Before(expires) {
			claims.Expires = ends
		}
	}
	claims.Expires = claims.Expires.Truncate(time.Second) // as in the token
	return claims
}

// readRunTicket returns the caller that has sent a result of RunTicket.
func (a *Authorizer) readRunTicket(text string) (Caller, error) {
	errForeign := &Denial{BadToken, "the ticket is not one that this server has made with its present keys"}
	ticket, signed, err := splitTicket(text)
	if err != nil {
		return Caller{}, errForeign
	}

	signers := a.signers // none if the server no longer accepts tokens
	if !ticket.ByToken {
		signers = slices.Collect(maps.Values(a.fullKeys))
	}

	head := strings.TrimSuffix(text, signed)
	claims, valid, err := a.parse(signed, signers, func(signer string) string { return ticketKey(signer, head) })
	if errors.Is(err, errSignature) {
		return Caller{}, errForeign
	}
	if err != nil {
		return Caller{}, err
	}

	ticket.queues = claims.Queues
	return Caller{credential: credentialTicket, subject: claims.Subject, principal: ticket.Principal, valid: valid, ticket: ticket}, nil
}

// splitTicket returns what a ticket claims to be, and its token. It checks no signature.
func splitTicket(text string) (ticket *runTicket, signed string, err error) {
	if len(text) > 2*token.MaxBytes {
		return nil, "", errors.New("the ticket is too long")
	}
	run, rest, _ := strings.Cut(strings.TrimPrefix(text, ticketPrefix), ".")
	terms, signed, _ := strings.Cut(rest, ".")

	ticket = new(runTicket)
	if ticket.run, err = api.ParseTaskID(run); err != nil {
		return nil, "", err
	}
	decoded, err := base64.RawURLEncoding.DecodeString(terms)
	if err != nil {
		return nil, "", err
	}
	return ticket, signed, json.Unmarshal(decoded, ticket)
}

// checkTicket returns an error unless the caller's ticket opens an operation.
func (c *Caller) checkTicket(needed Permission, s Scope) error {
	switch {
	case s != ScopeRun || needed < Open:
		return &Denial{Forbidden, "a ticket permits only to follow its run, to answer its questions and to cancel it"}
	case c.teamName != c.ticket.Team:
		return &Denial{Forbidden, "the ticket is for another team than the one in the path"}
	}
	return nil
}
