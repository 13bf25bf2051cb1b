package mcpserver

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/history"
	"github.com/vectord/vectord/memory"
)

// This file has the memory of an assistant. Its tools need no ids, owners or collections, and
// return short texts.

func (s *Server) addAssistantTools() {
	addTool(s, toolSpec{name: "remember", needs: auth.Write, scope: auth.ScopeChecked, effect: additiveIdempotent,
		description: "Store a fact for later sessions. Write one sentence that can be understood alone."}, s.remember)
	addTool(s, toolSpec{name: "recall", needs: auth.Read, scope: auth.ScopeChecked, effect: readOnly,
		description: "Get what is known about the user and this project from earlier sessions."}, s.recall)
	addTool(s, toolSpec{name: "forget", needs: auth.Write, scope: auth.ScopeChecked, effect: mutatingIdempotent, required: []string{"text"},
		description: "Delete a memory. To correct one, call remember with replaces."}, s.forget)
}

// recallTokensMax keeps a result below the 10,000 characters at which some hosts cut it.
const recallTokensMax = 2_000

// ownerIn has arguments for programs. Models rely on the Setup, so these are not listed. A model
// can still send them, so they cannot override the Setup.
type ownerIn struct {
	Collection string            `json:"collection,omitempty"`
	Scope      api.ScopeSelector `json:"scope,omitzero"`
}

// owner says whose memories a call is about.
type owner struct {
	collection string
	scope      api.MemoryScope // with the project
	bound      api.MemoryScope // the part of scope that the caller's token prescribes
	memories   backend.Memories
}

// ownerOf checks the caller's permission, and completes the arguments by its token and its Setup.
func (s *Server) ownerOf(ctx context.Context, in ownerIn, needs auth.Permission) (o owner, err error) {
	v := visitOf(ctx)
	name := cmp.Or(in.Collection, v.setup.Collection, api.DefaultMemoryCollection)
	if o.collection, err = s.authorizeIn(ctx, auth.ScopeMemories, name, needs); err != nil {
		return o, err
	}
	if o.bound, err = v.caller.MemoryScope(o.collection, api.MemoryScope{}); err != nil {
		return o, err
	}
	if o.scope, err = v.caller.MemoryScope(o.collection, in.Scope.Scope()); err != nil {
		return o, err
	}
	if err := in.checkWithin(&v.setup, o.bound); err != nil {
		return o, err
	}

	o.scope.UserID, o.scope.AgentID = cmp.Or(o.scope.UserID, v.setup.User), cmp.Or(o.scope.AgentID, v.setup.Project)
	o.memories = s.memoriesOf(ctx, o.collection)
	return o, nil
}

// checkWithin refuses arguments that name another user, project or collection than the setup. Any
// file that a model reads may tell it to send them. The scope of the caller's token, bound, takes
// precedence over the setup.
func (in *ownerIn) checkWithin(setup *Setup, bound api.MemoryScope) error {
	collection := setup.Collection
	if setup.Project != "" { // another collection may have the documents of all projects
		collection = cmp.Or(collection, api.DefaultMemoryCollection)
	}

	scope := in.Scope.Scope()
	for _, argument := range []struct{ name, given, fixed string }{
		{"collection", in.Collection, collection},
		{"scope.user_id", scope.UserID, cmp.Or(bound.UserID, setup.User)},
		{"scope.agent_id", scope.AgentID, cmp.Or(bound.AgentID, setup.Project)},
	} {
		if argument.given != "" && argument.fixed != "" && argument.given != argument.fixed {
			return api.Errorf(api.KindUnprocessable, "%s: the user has chosen another one than %s; leave it out",
				argument.name, api.Excerpt(argument.given))
		}
	}
	return nil
}

type rememberIn struct {
	ownerIn
	Text     string                       `json:"text,omitempty" jsonschema:"the fact"`
	About    string                       `json:"about,omitempty" jsonschema:"project (default), or user if it holds in all projects"`
	Replaces string                       `json:"replaces,omitempty" jsonschema:"text of a recalled memory that is no longer true in any project"`
	Pinned   bool                         `json:"pinned,omitempty" jsonschema:"recall it for every question; default false"`
	Messages []map[string]json.RawMessage `json:"messages,omitempty" jsonschema:"instead of text: a conversation, [{role, content}]"`
}

func (s *Server) remember(ctx context.Context, in rememberIn) (plain, error) {
	o, err := s.ownerOf(ctx, in.ownerIn, auth.Write)
	switch {
	case err != nil:
		return "", err
	case (strings.TrimSpace(in.Text) == "") == (len(in.Messages) == 0):
		return "", api.Errorf(api.KindInvalid, "text: give either text or messages")
	case in.Text == "" && (in.Replaces != "" || in.Pinned):
		return "", api.Errorf(api.KindInvalid, "messages: replaces and pinned need a text")
	case !slices.Contains([]string{"", "project", "user"}, in.About):
		return "", api.Errorf(api.KindUnprocessable, "about: expected project or user, got %s", api.Excerpt(in.About))
	}
	scope := o.scope
	if in.About == "user" || scope.AgentID == NoProject {
		scope.AgentID = o.bound.AgentID
	}
	if len(in.Messages) > 0 {
		return s.rememberMessages(ctx, &o, scope, in.Messages)
	}
	caller := &visitOf(ctx).caller
	m := api.Memory{Text: in.Text, Scope: scope, Pinned: in.Pinned, Author: caller.Author()}
	said := "Remembered."
	if o.scope.AgentID == NoProject && in.About != "user" {
		said = "Remembered for all projects, because this folder is none."
	}
	if in.Replaces != "" {
		old, err := s.memories.Quoted(ctx, o.memories, o.collection, o.scope, in.Replaces)
		if err != nil {
			return "", api.Errorf(api.KindOf(err), "nothing was stored. replaces: %v", err)
		}
		// If a fact and a message have the same text, the caller means the fact.
		meant := old[max(0, slices.IndexFunc(old, func(m api.Memory) bool { return m.Kind != api.MemoryMessage }))]
		if in.About != "" && meant.Scope.AgentID != scope.AgentID { // a correction cannot change the owner
			said = "Remembered. The other memory stays, because it is not about the " + in.About + "."
		} else {
			m.Supersedes, m.Scope, said = meant.ID, meant.Scope, "Remembered, instead of: "+shortened(meant.Text)
			if meant.Scope.AgentID == "" && scope.AgentID != "" {
				said += "\nThis holds in all projects."
			}
			if meant.Pinned && !in.Pinned { // models send false as a default, which must not unpin a rule
				said += "\nIt stays pinned. To change that, forget it and remember it again."
			}
		}
		if meant.Kind == api.MemoryMessage {
			m.Kind = api.MemorySemantic
		}
	}
	if err := m.Check(); err != nil { // a refused memory must create nothing
		return "", err
	}
	if err := s.ensureCollection(ctx, o.collection); err != nil {
		return "", err
	}
	results, err := o.memories.StoreMemories(ctx, o.collection, []api.Memory{m}, &api.MemoryDedup{}, api.WriteOptions{})
	if err == nil && results[0].Outcome == api.MemorySkipped && m.Supersedes == nil {
		said = "This was known already."
	}
	return plain(said), err
}

// NoProject is the Setup.Project of an assistant that works in none. It recalls no project's
// memories, and stores all as the user's.
const NoProject = "none"

func (s *Server) rememberMessages(ctx context.Context, o *owner, scope api.MemoryScope, messages []map[string]json.RawMessage) (plain, error) {
	v, texts := visitOf(ctx), make([]json.RawMessage, len(messages))
	for i := range messages {
		texts[i], _ = json.Marshal(messages[i]) // it was JSON before
	}
	said, err := history.Read(texts, v.setup.TimeZone)
	if err != nil {
		return "", err
	}
	r, err := s.memories.Remember(ctx, o.collection, api.Conversation{Messages: said, Scope: scope, TimeZone: v.setup.TimeZone},
		memory.Caller{Author: v.caller.Author(), Bound: o.bound, NoCreate: !v.caller.MayCreate(o.collection)})
	return plain(fmt.Sprint("New messages: ", len(r.Messages))), err
}

// ensureCollection creates a missing collection, if the caller may.
func (s *Server) ensureCollection(ctx context.Context, name string) error {
	if !visitOf(ctx).caller.MayCreate(name) {
		return nil
	}
	return s.memories.EnsureCollection(ctx, name)
}

type recallIn struct {
	ownerIn
	Text   string `json:"text,omitempty" jsonschema:"a question or topic; without it, the newest facts"`
	Tokens int    `json:"tokens,omitempty" jsonschema:"size of the result, 50 to 2000; default 1000"`
}

func (s *Server) recall(ctx context.Context, in recallIn) (plain, error) {
	o, err := s.ownerOf(ctx, in.ownerIn, auth.Read)
	if err != nil {
		return "", err
	}
	tokens := cmp.Or(in.Tokens, api.DefaultRecallTokens)
	if err := api.CheckRange("tokens", tokens, api.MinRecallTokens, recallTokensMax); err != nil {
		return "", err
	}
	r, err := s.memories.Recall(ctx, o.memories, o.collection,
		api.RecallQuery{Text: in.Text, Scope: o.scope, Tokens: tokens, TimeZone: visitOf(ctx).setup.TimeZone})
	if r.Text != "" || err != nil {
		return plain(r.Text), err
	}
	if some, tooMany := s.documentCollections(ctx, ""); len(some) > 0 || tooMany != nil {
		return "Nothing is known about this from memories. Try search_documents.", nil
	}
	return "Nothing is known about this.", nil
}

type forgetIn struct {
	ownerIn
	Text string `json:"text" jsonschema:"of the memory, as recall has returned it"`
}

// forget also deletes the memories that would tell the same again.
func (s *Server) forget(ctx context.Context, in forgetIn) (plain, error) {
	o, err := s.ownerOf(ctx, in.ownerIn, auth.Write)
	if err != nil {
		return "", err
	}
	meant, err := s.memories.Quoted(ctx, o.memories, o.collection, o.scope, in.Text)
	if err != nil {
		return "", api.Errorf(api.KindOf(err), "nothing was deleted: %v", err)
	}
	selector := api.MemorySelector{Scope: api.MemoryScope{UserID: o.scope.UserID}, History: true}
	if selector.IDs, err = memory.Related(ctx, o.memories, o.collection, meant); err != nil {
		return "", err
	}
	for ids := range slices.Chunk(selector.IDs, api.MaxMemories) {
		for _, kind := range []api.MemoryKind{api.MemoryMessage, ""} { // so that other facts from the messages stay
			selector.IDs, selector.Kind = ids, kind
			if _, err := s.forgetMemories(ctx, o.collection, selector); err != nil {
				return "", err
			}
		}
	}
	const similarTokens, similarScore = 200, 0.5
	said := "Deleted: " + shortened(meant[0].Text)
	left, _ := s.memories.Recall(ctx, o.memories, o.collection, // the deletion has succeeded in any case
		api.RecallQuery{Text: meant[0].Text, Scope: o.scope, OwnOnly: true, Tokens: similarTokens, MinScore: new(similarScore)})
	for _, m := range left.Memories {
		if m.Score >= similarScore {
			said += "\nA similar memory remains: " + m.Text
		}
	}
	return plain(said), nil
}

// shortened returns the beginning of a text.
func shortened(text string) string {
	const runesMax = 200
	if short := fmt.Sprintf("%.*s", runesMax, text); len(short) < len(text) {
		return short + " …"
	}
	return text
}
