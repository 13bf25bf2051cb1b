package server

import (
	"context"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/testutil/oracle"
)

// sameVectors is an engine that gives all texts the same vector.
type sameVectors struct{ *oracle.Model }

func (e sameVectors) StoreMemories(ctx context.Context, name string, memories []api.Memory, d *api.MemoryDedup,
	o api.WriteOptions) ([]api.MemoryResult, error) {
	memories = slices.Clone(memories)
	for i := range memories {
		memories[i].Vector = new(api.Dense([]float32{1, 0}))
	}
	return e.Model.StoreMemories(ctx, name, memories, d, o)
}

func (e sameVectors) SearchMemories(ctx context.Context, name string, q api.MemoryQuery) ([]backend.MemoryHit, error) {
	if err := q.Check(); err != nil {
		return nil, err
	}
	if q.Text == "\u200b" {
		return nil, api.Errorf(api.KindUnprocessable, "has nothing to embed")
	}
	q.Text, q.Vector = "", new(api.Dense([]float32{1, 0}))
	return e.Model.SearchMemories(ctx, name, q)
}

// finder returns the same facts for every conversation, and notes what it was told.
type finder struct {
	facts    []api.Fact
	known    []string
	messages []api.Message
}

func (f *finder) Facts(_ context.Context, messages []api.Message, known []string) ([]api.Fact, error) {
	f.known, f.messages = known, messages
	return f.facts, nil
}

// TestLearnMemories stores the facts of a conversation. They may only replace memories of the same
// scope, and what they replace stays available.
func TestLearnMemories(t *testing.T) {
	facts := &finder{facts: []api.Fact{{Text: "Ada drinks coffee.", Replaces: 0}, {Text: "Ada gave up tea.", Replaces: 0},
		{Text: "Ada was in Oslo.", Kind: api.MemoryEpisodic, Replaces: -1}}}
	h := start(t, sameVectors{oracle.New()}, Options{Facts: facts})
	h.ok("PUT", "/collections/c", `{"vectors":{"size":2,"distance":"Cosine"}}`, "true")
	h.ok("PUT", memoriesOfC, `{"memories":[{"id":1,"text":"Ada drinks tea.","scope":{"user_id":"ada"}},
		{"id":2,"text":"Bob drinks tea.","scope":{"user_id":"bob"}},
		{"id":3,"text":"Ada is tired.","scope":{"user_id":"ada","session_id":"s"}}]}`, "")
	const conversation = `"messages":[{"role":"user","content":"No tea, please. Coffee!"},{"role":"assistant","content":"Noted."}]`
	h.ok("POST", memoriesOfC, `{"scope":{"user_id":"ada"},`+conversation+`}`, "")
	if !slices.Equal(facts.known, []string{"Ada drinks tea."}) {
		t.Errorf("the language model was told %q", facts.known)
	}
	h.ok("POST", "/collections/c/points", `{"ids":[1],"with_payload":["text"]}`, `[{"id":1,"payload":{"text":"Ada drinks tea."}}]`)
	h.ok("POST", "/collections/c/points/count", `{"filter":{"must":[{"key":"supersedes","match":{"value":1}}]}}`, `{"count":1}`)
	h.ok("POST", "/collections/c/points/count", `{}`, `{"count":6}`)

	facts.facts = nil
	h.ok("POST", memoriesOfC, `{`+conversation+`}`, `{"memories":[]}`)
	if len(facts.known) > 0 {
		t.Errorf("without a scope, the language model was told %q", facts.known)
	}
	h.refused(400, "POST", memoriesOfC, `{}`, "Format error in JSON body: missing field `messages`")
	withMemories(t, Options{}).refused(400, "POST", memoriesOfC, `{`+conversation+`}`,
		"Bad request: this server has no language model: start it with --llm-url and --llm-model, or store single texts with PUT")
}

// TestLearnFromTranscript sends a conversation as OpenAI's chat API records it.
func TestLearnFromTranscript(t *testing.T) {
	facts := &finder{}
	h := start(t, sameVectors{oracle.New()}, Options{Facts: facts})
	h.ok("PUT", "/collections/c", `{"vectors":{"size":2,"distance":"Cosine"}}`, "true")
	h.ok("POST", memoriesOfC, `{"messages":[{"role":"user","content":" "}]}`, `{"memories":[]}`)
	h.ok("POST", memoriesOfC, `{"messages":[
		{"role":"user","name":"ada","content":[{"type":"text","text":"My cat."},
			{"type":"image_url","image_url":{"url":"x"}},{"type":"text","text":"Tom."}]},
		{"role":"assistant","content":null,"refusal":null,"tool_calls":[{"id":"1","type":"function","function":{"name":"f"}}]},
		{"role":"tool","tool_call_id":"1","content":"\u200b"},
		{"role":"assistant"},{"role":"user","content":" "}]}`, `{"memories":[]}`)
	want := []api.Message{{Role: "user", Name: "ada", Content: "My cat.\nTom."}, {Role: "tool", Content: "\u200b"}}
	if !slices.Equal(facts.messages, want) {
		t.Errorf("the language model got %q", facts.messages)
	}
	h.refused(422, "POST", memoriesOfC, `{"messages":[{"content":"x"}]}`,
		"Validation error in JSON body: [messages[0]: needs a role]")
}
