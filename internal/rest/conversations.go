package rest

import (
	"cmp"
	"encoding/json"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/history"
)

// defaultRememberWaitMillis lets a person with curl see the facts of a conversation at once.
// Programs should not wait, so the clients always send wait_ms.
const defaultRememberWaitMillis = 10_000

type conversationJSON[M any] struct {
	Messages     []M               `json:"messages"`
	Scope        api.ScopeSelector `json:"scope,omitzero"`
	Created      zonedTime         `json:"created_at,omitzero"`
	TimeZone     string            `json:"time_zone,omitempty"`
	Instructions string            `json:"instructions,omitempty"`
	TTL          secondsJSON       `json:"ttl_seconds,omitempty"`
	WaitMS       *int64            `json:"wait_ms,omitzero"`
}

// ReadConversation reads the body of POST memories.
func ReadConversation(body []byte) (c api.Conversation, err error) {
	var b conversationJSON[json.RawMessage]
	if err := decodeOwn(body, &b); err != nil {
		return c, err
	}
	if b.Messages == nil {
		return c, missing("messages")
	}
	c = api.Conversation{Scope: b.Scope.Scope(), Instructions: b.Instructions, TTL: int64(b.TTL),
		WaitMS: *cmp.Or(b.WaitMS, new(int64(defaultRememberWaitMillis)))}
	c.Created, c.TimeZone = b.Created.in(b.TimeZone)
	c.Messages, err = history.Read(b.Messages, c.TimeZone)
	return c, err
}

// MarshalConversation is the reverse of ReadConversation.
func MarshalConversation(c *api.Conversation) ([]byte, error) {
	return Marshal(&conversationJSON[api.Message]{c.Messages, api.SelectScope(c.Scope), zonedTime{Datetime: c.Created},
		c.TimeZone, c.Instructions, secondsJSON(c.TTL), &c.WaitMS})
}

type recallQueryJSON struct {
	Text      question          `json:"text,omitzero"`
	Scope     api.ScopeSelector `json:"scope,omitzero"`
	OwnOnly   bool              `json:"own_only,omitempty"`
	Filter    *filterJSON       `json:"filter,omitempty"`
	Documents string            `json:"documents,omitempty"`
	Recent    int               `json:"recent,omitzero"`
	Known     []string          `json:"known,omitempty"`
	Tokens    *int              `json:"tokens,omitzero"`
	MinScore  *float64          `json:"min_score,omitzero"`
	AsOf      zonedTime         `json:"as_of,omitzero"`
	TimeZone  string            `json:"time_zone,omitempty"`
}

// question may come in any form that history.ReadQuestion knows.
type question history.Question

func (q *question) UnmarshalJSON(raw []byte) error {
	read, err := history.ReadQuestion(raw)
	*q = question(read)
	return err
}

func (q question) MarshalJSON() ([]byte, error) {
	if q.Text == "" || q.Before == "" && q.Speaker == "" {
		return json.Marshal(q.Text)
	}
	return json.Marshal([]api.Message{{Role: api.RoleUser, Name: q.Speaker, Content: q.Before},
		{Role: api.RoleUser, Name: q.Speaker, Content: q.Text}})
}

// ReadRecallQuery reads the body of POST memories/recall.
func ReadRecallQuery(body []byte) (q api.RecallQuery, err error) {
	var b recallQueryJSON
	if err := decodeOwn(body, &b); err != nil {
		return q, err
	}
	q = api.RecallQuery{Text: b.Text.Text, Before: b.Text.Before, Speaker: b.Text.Speaker, Recent: b.Recent, Known: b.Known,
		Scope: b.Scope.Scope(), OwnOnly: b.OwnOnly, Filter: b.Filter.filter(),
		Documents: b.Documents, MinScore: b.MinScore, Tokens: *cmp.Or(b.Tokens, new(api.DefaultRecallTokens))}
	q.AsOf, q.TimeZone = b.AsOf.in(b.TimeZone)
	return q, api.CheckRange("tokens", q.Tokens, api.MinRecallTokens, api.MaxRecallTokens) // 0 is no default here
}

// MarshalRecallQuery is the reverse of ReadRecallQuery.
func MarshalRecallQuery(q *api.RecallQuery) ([]byte, error) {
	return Marshal(&recallQueryJSON{question{Text: q.Text, Before: q.Before, Speaker: q.Speaker}, api.SelectScope(q.Scope), q.OwnOnly,
		filterOf(q.Filter), q.Documents, q.Recent, q.Known, new(cmp.Or(q.Tokens, api.DefaultRecallTokens)),
		q.MinScore, zonedTime{Datetime: q.AsOf}, q.TimeZone})
}
