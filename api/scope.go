package api

import (
	"bytes"
	"cmp"
	"encoding/json"
)

// ScopeSelector is the JSON form of a MemoryScope in a request. Decoding refuses a part that is
// empty or null, and a scope without parts. The usual cause of these errors is a variable in the
// client that was not set. Such a scope must not select the memories of other users, and a new
// memory must not become visible to them.
type ScopeSelector struct {
	UserID    ScopePart `json:"user_id,omitempty"`
	AgentID   ScopePart `json:"agent_id,omitempty"`
	SessionID ScopePart `json:"session_id,omitempty"`
	RunID     ScopePart `json:"run_id,omitempty"`
}

// UnmarshalJSON implements json.Unmarshaler.
func (s *ScopeSelector) UnmarshalJSON(b []byte) error {
	type parts ScopeSelector
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err := d.Decode((*parts)(s)); err != nil {
		if KindOf(err) != KindInternal {
			return err
		}
		// The decoder has no type for the error of an unknown field, so look for one here.
		_, wrong := object(b, "scope", "user_id", "agent_id", "session_id", "run_id")
		return cmp.Or(wrong, wrongForm(err, "scope", "an object", b))
	}
	if *s == (ScopeSelector{}) {
		return selectsNobody(b)
	}
	return nil
}

// SelectScope returns the ScopeSelector for a scope.
func SelectScope(s MemoryScope) ScopeSelector {
	return ScopeSelector{UserID: ScopePart(s.UserID), AgentID: ScopePart(s.AgentID),
		SessionID: ScopePart(s.SessionID), RunID: ScopePart(s.RunID)}
}

// Scope converts the selector to a MemoryScope.
func (s ScopeSelector) Scope() MemoryScope {
	return MemoryScope{UserID: string(s.UserID), AgentID: string(s.AgentID), SessionID: string(s.SessionID),
		RunID: string(s.RunID)}
}

// ScopePart is a field of a ScopeSelector. Decoding refuses null and the empty string.
type ScopePart string

// UnmarshalJSON implements json.Unmarshaler.
func (p *ScopePart) UnmarshalJSON(b []byte) error {
	var s *string
	if json.Unmarshal(b, &s) != nil {
		return Errorf(KindInvalid, "scope: got %.60s, expected an id as a string", b)
	}
	if s == nil || *s == "" {
		return selectsNobody(b)
	}
	*p = ScopePart(*s)
	return nil
}

func selectsNobody(value []byte) error {
	return Errorf(KindUnprocessable,
		"scope: got %.60s, which selects nobody; perhaps a variable was not set", value)
}
