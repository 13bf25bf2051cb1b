// Package token creates and reads tokens, which permit less than the API key. They are JSON Web
// Tokens (RFC 7519), signed by HS256 with the server's API key.
package token

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/golang-jwt/jwt/v5"

	"github.com/vectord/vectord/api"
)

// The limits of a token.
const (
	MaxBytes        = 8 << 10 // of its text, which is sent in a header
	MaxSubjectBytes = 256
	MaxElements     = 100 // collections, teams and queues
	MaxMatches      = 16  // of Exists

	// Leeway is how far the clocks of the token's creator and of the server may differ.
	Leeway = 30 * time.Second
)

// maxUnixSeconds is the last second of the year 9999, and the latest time in a token.
const maxUnixSeconds = 253402300799

// Access says what a token permits. Each value also permits everything that the values before it
// permit.
type Access uint8

// The values of Access, with their spelling in tokens.
const (
	None        Access = iota
	Read               // "r": read points and settings
	WritePoints        // "prw", for a collection: also change points
	Write              // "rw", for a collection: also create payload indexes and snapshots
	Manage             // "m", for the whole server: everything
)

// String returns the access as it is spelled in tokens.
func (a Access) String() string { return [...]string{"none", "r", "prw", "rw", "m"}[a] }

// ParseAccess parses a result of String, except for None.
func ParseAccess(text string) (Access, error) {
	for a := Read; a <= Manage; a++ {
		if a.String() == text {
			return a, nil
		}
	}
	return None, api.Errorf(api.KindInvalid, "access %q is unknown, expected r, prw, rw or m", shorten(text))
}

// Claims are the content of a token.
type Claims struct {
	Subject     string       // for whom the token was made, for the log; may be empty
	Expires     time.Time    // zero means never
	Access      Access       // to the whole server: Read or Manage; None if the fields below list what the token permits
	Collections []Collection // if Access is None: the token gives access only to these collections,
	Memories    []Memories   // these memories,
	Teams       []Team       // these teams
	Queues      []Queue      // and these queues
	Tenant      string       // if not empty, it gives access only to this tenant's part of them
	Staff       bool         // with Tenant: it also opens the steps, logs, tracebacks and all questions of tasks
	Exists      *Exists      // if not nil, the token is valid only while a matching point exists
}

// Collection is a collection that a token gives access to. If Name is an alias, the token follows
// it.
type Collection struct {
	Name   string
	Access Access // Read, WritePoints or Write
}

// Exists requires that a collection has a point whose payload matches all of Matches.
type Exists struct {
	Collection string  `json:"collection"`
	Matches    []Match `json:"matches"`
}

// Match requires a value at a payload path: a string, an integer or a bool, as JSON.
type Match struct {
	Key   string          `json:"key"`
	Value json.RawMessage `json:"value"`
}

// Filter returns the filter that the point must match.
func (e *Exists) Filter() (*api.Filter, error) {
	type match struct {
		Value json.RawMessage `json:"value"`
	}
	type condition struct {
		Key   string `json:"key"`
		Match match  `json:"match"`
	}
	var must []condition
	for _, m := range e.Matches {
		must = append(must, condition{m.Key, match{m.Value}})
	}
	text, err := json.Marshal(map[string]any{"must": must})
	if err != nil {
		return nil, api.Errorf(api.KindInvalid, "value_exists: %v", err)
	}
	f, err := api.ParseFilter(text)
	if err != nil {
		return nil, fmt.Errorf("value_exists: %w", err)
	}
	return f, nil
}

// check returns an error for claims that contradict themselves or exceed the limits.
func (c *Claims) check() error {
	if len(c.Subject) > MaxSubjectBytes {
		return api.Errorf(api.KindInvalid, "subject: %d bytes, at most %d are accepted",
			len(c.Subject), MaxSubjectBytes)
	}
	switch c.Access {
	case None:
	case Read, Manage:
		if len(c.elements()) > 0 {
			return api.Errorf(api.KindInvalid,
				"access: %v is for the whole server, so the token cannot list collections or anything else", c.Access)
		}
	default:
		return api.Errorf(api.KindInvalid,
			"access: %v is for single collections; for the whole server, expected r or m", c.Access)
	}
	return cmp.Or(c.checkElements(), c.checkTenant(), c.Exists.check())
}

// checkTenant refuses a tenant together with permissions that would show the data of others.
func (c *Claims) checkTenant() error {
	works := func(q Queue) bool { return q.Access&QueueWork == QueueWork }
	switch {
	case c.Tenant == "" && c.Staff:
		return api.Errorf(api.KindInvalid, "staff: belongs to a tenant, because all other tokens have this right")
	case c.Tenant == "":
		return nil
	case c.Access != None:
		return api.Errorf(api.KindInvalid, "tenant: access must list the collections and queues that the tenant may use")
	case len(c.Teams) > 0:
		return api.Errorf(api.KindInvalid, "tenant: the states and agents of a team belong to no tenant, so list its queues instead")
	case slices.ContainsFunc(c.Queues, works):
		return api.Errorf(api.KindInvalid, "tenant: a worker gets the tasks of all tenants of its queue, so expected r or submit: "+
			"a tenant with workers of its own needs a queue of its own, and a token for that")
	}
	return api.CheckTenant(c.Tenant)
}

func (e *Exists) check() error {
	switch {
	case e == nil:
		return nil
	case len(e.Matches) == 0 || len(e.Matches) > MaxMatches:
		return api.Errorf(api.KindInvalid, "value_exists: %d matches, from 1 to %d are accepted",
			len(e.Matches), MaxMatches)
	}
	if err := api.CheckCollectionName(e.Collection); err != nil {
		return fmt.Errorf("value_exists: %w", err)
	}
	_, err := e.Filter()
	return err
}

// Sign returns the text of a token. key is the server's API key.
func Sign(key string, c *Claims) (string, error) {
	if key == "" {
		return "", errors.New("a token is signed with the API key, which is empty")
	}
	if err := c.check(); err != nil {
		return "", err
	}
	wire := jwt.MapClaims{"access": c.Access.String()}
	if c.Access == None {
		wire["access"] = c.elements()
	}
	if c.Subject != "" {
		wire["subject"] = c.Subject
	}
	if c.Tenant != "" {
		wire["tenant"] = c.Tenant
	}
	if c.Staff {
		wire["staff"] = true
	}
	if !c.Expires.IsZero() {
		wire["exp"] = c.Expires.Unix()
	}
	if c.Exists != nil {
		wire["value_exists"] = c.Exists
	}
	text, err := jwt.NewWithClaims(jwt.SigningMethodHS256, wire).SignedString([]byte(key))
	if err != nil {
		return "", fmt.Errorf("sign the token: %w", err)
	}
	if len(text) > MaxBytes {
		return "", api.Errorf(api.KindInvalid, "the token would have %d bytes, at most %d are accepted",
			len(text), MaxBytes)
	}
	return text, nil
}

// unread stores the claims as they came, so that nothing in them is used before the signature was
// checked.
type unread struct {
	jwt.RegisteredClaims // satisfies jwt.Claims
	text                 []byte
}

// UnmarshalJSON implements json.Unmarshaler.
func (u *unread) UnmarshalJSON(b []byte) error {
	u.text = append(u.text, b...)
	return nil
}

// signed checks signatures. The function decode checks the times.
var signed = jwt.NewParser(jwt.WithValidMethods([]string{jwt.SigningMethodHS256.Alg()}),
	jwt.WithoutClaimsValidation(), jwt.WithStrictDecoding())

// Errors of Parse.
var (
	ErrSignature = api.Errorf(api.KindInvalid, "the token is not one that was signed by HS256 with the API key")
	ErrExpired   = api.Errorf(api.KindInvalid, "the token has expired")
)

// Parse checks a token, starting with its signature, and returns its claims. key is the server's
// API key and must not be empty. Errors may be shown to a client. Parse checks exp and nbf, and
// ignores the other claims that RFC 7519 registers. It refuses unknown claims, because a misspelt
// claim may be a restriction, which would then have no effect.
func Parse(key, text string) (*Claims, error) { return ParseAt(key, text, time.Now()) }

// ParseAt does the same as Parse at a given time.
func ParseAt(key, text string, now time.Time) (*Claims, error) {
	if len(text) > MaxBytes {
		return nil, api.Errorf(api.KindInvalid, "the token is longer than %d bytes", MaxBytes)
	}
	var u unread
	if _, err := signed.ParseWithClaims(text, &u, func(*jwt.Token) (any, error) { return []byte(key), nil }); err != nil {
		return nil, ErrSignature
	}
	return decode(u.text, now)
}

// decodeAccess decodes the claim "access", which is a string or a list.
func (c *Claims) decodeAccess(b json.RawMessage) (err error) {
	c.Access = None
	if b[0] != '[' {
		var text *string
		if err := jsonv2.Unmarshal(b, &text); err != nil || text == nil {
			return api.Errorf(api.KindInvalid, "access: expected a string or an array, got %s",
				shorten(string(b)))
		}
		c.Access, err = ParseAccess(*text)
		return err
	}
	var list []element
	if err := jsonv2.Unmarshal(b, &list, jsonv2.RejectUnknownMembers(true)); err != nil {
		return api.Errorf(api.KindInvalid, "access: expected a list of {collection, access}: %v", err)
	}
	for i := range list {
		if payload := list[i].Payload; payload != nil && string(payload) != "null" {
			return api.Errorf(api.KindInvalid,
				"access: payload filters are not offered, and without it the token would open more")
		}
		if err := c.add(&list[i]); err != nil {
			return err
		}
	}
	return nil
}

// decode decodes and checks claims whose signature was valid.
func decode(text []byte, now time.Time) (*Claims, error) {
	var wire struct {
		Exp     *float64        `json:"exp"`
		Nbf     *float64        `json:"nbf"`
		Access  json.RawMessage `json:"access"`
		Exists  json.RawMessage `json:"value_exists"`
		Subject string          `json:"subject"`
		Tenant  name            `json:"tenant"`
		Staff   bool            `json:"staff"`

		// Registered claims that say nothing about access.
		Issuer    json.RawMessage `json:"iss"`
		Principal json.RawMessage `json:"sub"`
		Audience  json.RawMessage `json:"aud"`
		IssuedAt  json.RawMessage `json:"iat"`
		ID        json.RawMessage `json:"jti"`
	}
	if len(text) == 0 || text[0] != '{' {
		return nil, api.Errorf(api.KindInvalid, "the token's claims are not an object")
	}
	if err := jsonv2.Unmarshal(text, &wire, jsonv2.RejectUnknownMembers(true)); err != nil {
		return nil, api.Errorf(api.KindInvalid, "the token's claims: %v", err)
	}
	exp, err := numericDate("exp", wire.Exp)
	if err != nil {
		return nil, err
	}
	nbf, err := numericDate("nbf", wire.Nbf)
	if err != nil {
		return nil, err
	}
	times := jwt.NewValidator(jwt.WithLeeway(Leeway), jwt.WithTimeFunc(func() time.Time { return now }))
	switch err := times.Validate(jwt.RegisteredClaims{ExpiresAt: exp, NotBefore: nbf}); {
	case errors.Is(err, jwt.ErrTokenExpired):
		return nil, ErrExpired
	case err != nil:
		return nil, api.Errorf(api.KindInvalid, "the token is not valid yet")
	}
	c := &Claims{Subject: wire.Subject, Tenant: string(wire.Tenant), Staff: wire.Staff, Access: Manage}
	if exp != nil {
		c.Expires = exp.Time
	}
	if wire.Access != nil {
		if err := c.decodeAccess(wire.Access); err != nil {
			return nil, err
		}
	}
	if wire.Exists != nil && string(wire.Exists) != "null" {
		c.Exists = new(Exists)
		if err := jsonv2.Unmarshal(wire.Exists, c.Exists, jsonv2.RejectUnknownMembers(true)); err != nil {
			return nil, api.Errorf(api.KindInvalid, "value_exists: expected {collection, matches}: %v", err)
		}
	}
	if err := c.check(); err != nil {
		return nil, err
	}
	return c, nil
}

// numericDate returns the time of a claim in seconds since 1970, or nil if there is none.
func numericDate(claim string, seconds *float64) (*jwt.NumericDate, error) {
	if seconds == nil {
		return nil, nil
	}
	if !(*seconds >= 0 && *seconds <= maxUnixSeconds) {
		return nil, api.Errorf(api.KindInvalid,
			"%s: %v is not a number of seconds since 1970 between 0 and %d", claim, *seconds, int64(maxUnixSeconds))
	}
	whole, fraction := math.Modf(*seconds)
	return &jwt.NumericDate{Time: time.Unix(int64(whole), int64(fraction*1e9))}, nil
}

// maxExcerpt is how many bytes of a wrong value an error quotes.
const maxExcerpt = 60

func shorten(text string) string {
	if len(text) > maxExcerpt {
		return text[:maxExcerpt] + "…"
	}
	return text
}
