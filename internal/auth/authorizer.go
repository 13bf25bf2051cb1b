package auth

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/quota"
)

// The kinds of credentials, as they appear in the log.
const (
	credentialNone        = "none" // the server requires none
	credentialKey         = "api-key"
	credentialAlternative = "alt-api-key"
	credentialReadOnly    = "read-only-api-key"
	credentialToken       = "token"
	credentialTicket      = "ticket" // for a run
)

// Authorizer checks credentials and permissions. Its methods may be called from any goroutine.
type Authorizer struct {
	keys    []key
	signers []string // the keys with which tokens may be signed; empty: tokens are not accepted
	now     func() time.Time
	exists  *existsChecks
	engine  Engine

	// fullKeys has the keys that permit everything, by the kind of credential. They sign tickets. A
	// server without keys signs with an empty one, so that a page behaves as it will in production.
	fullKeys map[string]string
}

// key is one of the server's keys. It holds a digest, so that a comparison takes the same time for
// keys of any length.
type key struct {
	name   string
	digest [sha256.Size]byte
	grants Permission
}

// Engine answers the questions of an Authorizer about collections.
type Engine interface {
	// ResolveAlias returns the collection that an alias stands for, and any other name unchanged.
	ResolveAlias(name string) string
	// HasMatch reports whether any point matches. The collection's limits for clients do not apply.
	HasMatch(ctx context.Context, collection string, f *api.Filter) (bool, error)
}

// Keys are the keys of a server. If all keys are empty, clients need no key.
type Keys struct {
	APIKey         string // permits everything
	AltAPIKey      string // permits everything, too, so that keys can be replaced one after the other
	ReadOnlyAPIKey string // permits reading
	JWTRBAC        bool   // accept tokens (see package token); they are signed with APIKey, which must not be empty, or AltAPIKey

	Now func() time.Time // by which tokens expire; nil: time.Now
}

// New returns an Authorizer for keys. The Authorizer uses e to resolve aliases, and to look up
// points that tokens depend on. New panics if JWTRBAC is set without an APIKey, because everybody
// could then sign tokens.
func New(keys Keys, e Engine) *Authorizer {
	a := &Authorizer{engine: e, now: keys.Now, exists: newExistsChecks(e), fullKeys: map[string]string{}}
	if a.now == nil {
		a.now = time.Now
	}
	for _, k := range []struct {
		name, text string
		grants     Permission
	}{
		{credentialKey, keys.APIKey, Manage},
		{credentialAlternative, keys.AltAPIKey, Manage},
		{credentialReadOnly, keys.ReadOnlyAPIKey, Read},
	} {
		if k.text == "" {
			continue
		}
		a.keys = append(a.keys, key{k.name, sha256.Sum256([]byte(k.text)), k.grants})
		if k.grants == Manage {
			a.fullKeys[k.name] = k.text
		}
	}
	if len(a.keys) == 0 {
		a.fullKeys[credentialNone] = ""
	}
	if keys.JWTRBAC {
		if keys.APIKey == "" {
			panic("access: JWTRBAC without an APIKey")
		}
		a.signers = []string{keys.APIKey}
		if keys.AltAPIKey != "" {
			a.signers = append(a.signers, keys.AltAPIKey)
		}
	}
	return a
}

// Authenticate returns the caller that a credential belongs to. An empty credential means that the
// client has sent none. The error is a *Denial, or an error of the engine if a token depends on a
// point that could not be looked up.
func (a *Authorizer) Authenticate(credential string) (Caller, error) {
	isTicket := strings.HasPrefix(credential, ticketPrefix)
	if len(a.keys) == 0 && !isTicket {
		return Caller{credential: credentialNone, everywhere: Manage}, nil
	}
	if credential == "" {
		return Caller{}, &Denial{NoKey, "Must provide an API key or an Authorization bearer token"}
	}
	digest := sha256.Sum256([]byte(credential))
	var found *key
	for i := range a.keys { // compare all of them, so that the time reveals nothing
		if subtle.ConstantTimeCompare(digest[:], a.keys[i].digest[:]) == 1 {
			found = &a.keys[i]
		}
	}
	principal := principalOf(digest)
	switch {
	case found != nil:
		return Caller{credential: found.name, principal: principal, everywhere: found.grants}, nil
	case isTicket:
		return a.readRunTicket(credential)
	case len(a.signers) > 0 && strings.Count(credential, ".") == 2: // tokens have two dots
		return a.readToken(credential, principal)
	}
	return Caller{}, &Denial{NoKey, "Invalid API key or token"}
}

// principalOf returns the principal for the digest of a credential or a tenant. It is never
// quota.Owner.
func principalOf(digest [sha256.Size]byte) quota.Principal {
	return quota.Principal(binary.BigEndian.Uint64(digest[:]) | 1)
}

func (a *Authorizer) readToken(text string, principal quota.Principal) (Caller, error) {
	claims, valid, err := a.parse(text, a.signers, func(signer string) string { return signer })
	if err != nil {
		return Caller{}, err
	}
	if claims.Tenant != "" { // more tokens give it no more shares
		principal = principalOf(sha256.Sum256([]byte("tenant " + claims.Tenant)))
	}

	c := Caller{credential: credentialToken, subject: claims.Subject, principal: principal, everywhere: permissionOf[claims.Access],
		tenant: claims.Tenant, staff: claims.Staff, listed: listed{claims.Collections, claims.Memories}.resolved(a.engine),
		allTeams: claims.Teams, allQueues: claims.Queues, valid: valid}
	if len(claims.Collections) == 0 && len(claims.Memories)+len(c.allTeams)+len(c.allQueues) > 0 {
		c.everywhere = 0 // the token permits only the parts that it lists, and no operation with ScopeListed
	}
	return c, nil
}

// parse checks a token or a ticket. The function keyOf returns the key of its signature.
func (a *Authorizer) parse(text string, signers []string, keyOf func(signer string) string) (*token.Claims, *validity, error) {
	for _, signer := range signers {
		claims, err := token.ParseAt(keyOf(signer), text, a.now())
		if errors.Is(err, token.ErrSignature) {
			continue
		}
		if err != nil {
			return nil, nil, &Denial{BadToken, err.Error()}
		}
		valid := &validity{authorizer: a, signer: signer, expires: claims.Expires, exists: claims.Exists}
		_, err = valid.check(false)
		return claims, valid, err
	}
	return nil, nil, errSignature
}

// errSignature denies a token or a ticket that none of the signers has signed.
var errSignature error = &Denial{BadToken, token.ErrSignature.Error()}

// Authorize returns an error if the caller does not have the permission that an operation needs.
// Otherwise it returns the name of the collection that the operation must use. If the caller may
// use only single collections, Authorize replaces an alias by the collection's own name, because
// somebody could change the alias before the operation uses it. For a tenant's token, the name is
// that of the tenant's part. collection matters only if s.OfCollection is true.
func (a *Authorizer) Authorize(c *Caller, needed Permission, s Scope, collection string) (name string, err error) {
	if c.ticket != nil {
		return collection, c.checkTicket(needed, s)
	}

	who, what := "key", needed.String()
	if c.credential == credentialToken {
		who = "token"
	}
	declared := needed >= Open && s >= ScopeServer
	switch {
	case declared && c.everywhere >= needed:
		return collection, nil
	case !declared:
	case s == ScopeListed && needed == Read && c.everywhere >= Open:
		return collection, nil
	case s.OfScheduler() && c.team >= needed,
		(s == ScopeQueues || s == ScopeRun) && len(c.queues) > 0,
		s == ScopeChecked && c.credential != "":
		return collection, nil
	case s == ScopeCollection && c.tenant != "":
		return "", &Denial{Forbidden, "the token of a tenant does not permit this, because it concerns all tenants of the collection"}
	case s == ScopeTeam && c.tenant != "":
		return "", &Denial{Forbidden, "the token of a tenant does not permit this, because all tenants of a team " +
			"share its schedules, states, routing and settings"}
	case s.OfCollection():
		name = c.Within(a.engine.ResolveAlias(collection))
		if c.May(needed, name) || s == ScopeMemories && c.memoriesOf(name).may(needed) {
			return name, nil
		}
		if c.everywhere < Read { // otherwise the permission is missing for all collections
			what += fmt.Sprintf(" collection `%s`", collection)
		}
		if s == ScopeTenant && c.memoriesOf(name) != nil {
			what += ", because points and documents have no scope: a token with a tenant can separate them"
		}
	}
	return "", &Denial{Forbidden, fmt.Sprintf("the %s does not permit to %s", who, what)}
}
