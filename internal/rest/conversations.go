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
	c = api.Conversation{Scope: b.Scope.Scope(), Instructions: b.Instructions, WaitMS: *cmp.Or(b.WaitMS, new(int64(defaultRememberWaitMillis)))}
	c.Created, c.TimeZone = b.Created.in(b.TimeZone)
	c.Messages, err = history.Read(b.Messages, c.TimeZone)
	return c, err
}

// MarshalConversation is the reverse of ReadConversation.
func MarshalConversation(c *api.Conversation) ([]byte, error) {
	return Marshal(&conversationJSON[api.Message]{c.Messages, api.SelectScope(c.Scope), zonedTime{Datetime: c.Created},
		c.TimeZone, c.Instructions, &c.WaitMS})
}

type recallQueryJSON struct {
	Text      question          `json:"text,omitempty"`
	Scope     api.ScopeSelector `json:"scope,omitzero"`
	OwnOnly   bool              `json:"own_only,omitempty"`
	Filter    *filterJSON       `json:"filter,omitempty"`
	Documents string            `json:"documents,omitempty"`
	Tokens    *int              `json:"tokens,omitzero"`
	MinScore  *float64          `json:"min_score,omitzero"`
	AsOf      zonedTime         `json:"as_of,omitzero"`
	TimeZone  string            `json:"time_zone,omitempty"`
}

// question is a text that may come in any form of history.Question.
type question string

func (q *question) UnmarshalJSON(raw []byte) error {
	text, err := history.Question(raw)
	*q = question(text)
	return err
}

// ReadRecallQuery reads the body of POST memories/recall.
func ReadRecallQuery(body []byte) (q api.RecallQuery, err error) {
	var b recallQueryJSON
	if err := decodeOwn(body, &b); err != nil {
		return q, err
	}
	q = api.RecallQuery{Text: string(b.Text), Scope: b.Scope.Scope(), OwnOnly: b.OwnOnly, Filter: b.Filter.filter(),
		Documents: b.Documents, MinScore: b.MinScore, Tokens: *cmp.Or(b.Tokens, new(api.DefaultRecallTokens))}
	q.AsOf, q.TimeZone = b.AsOf.in(b.TimeZone)
	return q, api.CheckRange("tokens", q.Tokens, api.MinRecallTokens, api.MaxRecallTokens) // 0 is no default here
}

// MarshalRecallQuery is the reverse of ReadRecallQuery.
func MarshalRecallQuery(q *api.RecallQuery) ([]byte, error) {
	return Marshal(&recallQueryJSON{question(q.Text), api.SelectScope(q.Scope), q.OwnOnly, filterOf(q.Filter), q.Documents, new(cmp.Or(q.Tokens, api.DefaultRecallTokens)),
		q.MinScore, zonedTime{Datetime: q.AsOf}, q.TimeZone})
}
