package assistant

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/vectord/vectord/api"
)

const (
	eventBytesMax    = 32 << 20
	questionBytesMax = 8 << 10 // of a prompt; the rest is usually a pasted file
)

// Event is what a host gives to a hook.
type Event struct {
	Name    string `json:"hook_event_name"`
	Session string `json:"session_id,omitempty"`
	Folder  string `json:"cwd,omitempty"`
	Prompt  string `json:"prompt,omitempty"`
	Reply   string `json:"last_assistant_message,omitempty"`
}

// The moments at which a host calls a hook.
const (
	atStart = iota + 1
	atPrompt
	atReply
)

// moments has the names of the events in Codex and Claude Code, and then those in Gemini CLI.
var moments = map[string]int{"SessionStart": atStart, "UserPromptSubmit": atPrompt, "Stop": atReply,
	"BeforeAgent": atPrompt, "AfterAgent": atReply}

// ownOutput matches the context of the first hook, which Gemini CLI puts before the prompt.
var ownOutput = regexp.MustCompile(`(?s)^(\s*<hook_context>.*?</hook_context>)+\s*`)

// ReadEvent reads one event. It does not wait for the end of the input.
func ReadEvent(r io.Reader) (Event, error) {
	var e struct {
		Event
		GeminiReply string `json:"prompt_response"`
	}
	if err := json.NewDecoder(io.LimitReader(r, eventBytesMax)).Decode(&e); err != nil {
		return Event{}, fmt.Errorf("read the event from stdin: %w", err)
	}
	if moments[e.Name] == 0 {
		return Event{}, fmt.Errorf("the hook is not for the event %s", api.Excerpt(e.Name))
	}
	e.Prompt, e.Reply = ownOutput.ReplaceAllString(e.Prompt, ""), e.Reply+e.GeminiReply
	return e.Event, nil
}

// Said returns the message that is new with the event. ok is false if there is none.
func (e *Event) Said() (m api.Message, ok bool) {
	switch moments[e.Name] {
	case atPrompt:
		m = api.Message{Role: api.RoleUser, Content: e.Prompt}
	case atReply:
		m = api.Message{Role: api.RoleAssistant, Content: e.Reply}
	}
	return m, strings.TrimSpace(m.Content) != ""
}

// Recall writes the hook's output for an event, or nothing. q has all but the question.
func (e *Event) Recall(ctx context.Context, out io.Writer, memories api.Memories, collection string, q api.RecallQuery) error {
	switch moments[e.Name] {
	case atPrompt:
		q.Text = beginning(e.Prompt, questionBytesMax)
	case atReply:
		return nil
	}
	if q.Text == "" {
		q.Documents = "" // only a question finds passages
	}
	if e.Session != "" { // the model has the messages of this session
		q.Filter = &api.Filter{MustNot: []api.Condition{{Field: &api.FieldCondition{Key: "scope.session_id",
			Match: &api.Match{Value: &api.Scalar{Kind: api.ScalarString, String: e.Session}}}}}}
	}
	recalled, err := memories.Recall(ctx, collection, q)
	if err != nil || recalled.Text == "" {
		return err
	}
	return json.NewEncoder(out).Encode(map[string]any{"hookSpecificOutput": map[string]string{"hookEventName": e.Name,
		"additionalContext": "Notes from your long-term memory (vectord). " + recalled.Text}})
}

func beginning(text string, bytesMax int) string {
	return strings.ToValidUTF8(text[:min(len(text), bytesMax)], "")
}
