package mcpserver

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"strconv"

	"github.com/vectord/vectord/api"
)

// An agent can send a question to the submitter of its task, in any JSON form. But the tasks
// extension expects a map of MCP requests. An agent that knows MCP sends such a map or a single MCP
// request. Any other JSON becomes a question to a person.

// soleInput is the name of the request if the agent sent only one.
const soleInput = "input"

// inputs holds the requests of an agent and the answers so far.
type inputs struct {
	requests map[string]json.RawMessage
	sole     bool // the agent sent one request and gets one response, not a map
	plain    bool // the one request is the result of question
	answers  map[string]json.RawMessage
	version  uint64 // version of the state that stores the answers; 0: no state
}

// ofAttempt returns a name that is unique over the life of a task, so that a late answer never
// fits a later question.
func ofAttempt(name string, attempt int) string {
	if attempt <= 1 {
		return name
	}
	return name + "#" + strconv.Itoa(attempt)
}

// open returns the requests of an attempt that have no answer, by the names that clients see.
func (in *inputs) open(attempt int) map[string]json.RawMessage {
	open := map[string]json.RawMessage{}
	for name, request := range in.requests {
		if in.answers[name] == nil {
			open[ofAttempt(name, attempt)] = request
		}
	}
	return open
}

// inputsOf decodes the requests of an agent.
func inputsOf(request json.RawMessage) *inputs {
	var several map[string]json.RawMessage
	if json.Unmarshal(request, &several) == nil && len(several) > 0 {
		all := true
		for _, r := range several {
			all = all && isRequest(r)
		}
		if all {
			return &inputs{requests: several}
		}
	}
	plain := !isRequest(request)
	if plain {
		request = question(request)
	}
	return &inputs{requests: map[string]json.RawMessage{soleInput: request}, sole: true, plain: plain}
}

// isRequest reports whether text is an MCP request.
func isRequest(text json.RawMessage) bool {
	var r struct {
		Method string `json:"method"`
	}
	return json.Unmarshal(text, &r) == nil && r.Method != ""
}

// question returns an MCP request that asks a person for a text.
func question(request json.RawMessage) json.RawMessage {
	message := string(request)
	var text string
	var object struct {
		Message  string   `json:"message"`
		Question string   `json:"question"` // as an api.Question has it
		Choices  []string `json:"choices"`
	}
	switch {
	case json.Unmarshal(request, &text) == nil:
		message = text
	case json.Unmarshal(request, &object) == nil && object.Message+object.Question != "":
		message = cmp.Or(object.Message, object.Question)
	}
	response := map[string]any{"type": "string"}
	if len(object.Choices) > 0 {
		response["enum"] = object.Choices
	}
	asked, err := json.Marshal(map[string]any{"method": "elicitation/create",
		"params": map[string]any{"mode": "form", "message": message,
			"requestedSchema": map[string]any{"type": "object", "required": []string{"response"},
				"properties": map[string]any{"response": response}}}})
	if err != nil {
		panic("a question without a JSON form: " + err.Error()) // it consists of strings
	}
	return asked
}

// typed returns what a person has typed into the form of question, as the command line and the
// console send it: JSON if it is valid, or else a text. It returns other answers unchanged, such as
// a refusal to answer.
func typed(answer json.RawMessage) json.RawMessage {
	var form struct {
		Action  string `json:"action"`
		Content struct {
			Response json.RawMessage `json:"response"`
		} `json:"content"`
	}
	if json.Unmarshal(answer, &form) != nil || form.Action != "accept" || form.Content.Response == nil {
		return answer
	}
	var text string
	if json.Unmarshal(form.Content.Response, &text) == nil && json.Valid([]byte(text)) {
		return json.RawMessage(text)
	}
	return form.Content.Response
}

// inputsKey is the key of the state with the answers so far. Tokens for single queues permit no
// states, so this state is used with wholeSchedulerOf, after a check of the permission for the
// task.
func inputsKey(t *api.Task) string { return ofAttempt("mcp/inputs/"+t.ID.String(), t.Attempt) }

// inputsOfTask returns the requests of a task that the caller may read, with the answers so far.
func (s *Server) inputsOfTask(ctx context.Context, t api.Task) (*inputs, error) {
	in := inputsOf(t.InputRequest)
	if len(in.requests) == 1 {
		return in, nil
	}
	state, err := s.wholeSchedulerOf(ctx).States().Get(ctx, inputsKey(&t))
	switch {
	case api.CodeOf(err) == api.CodeStateNotFound:
		return in, nil
	case err != nil:
		return nil, err
	}
	in.version = state.Version
	return in, json.Unmarshal(state.Value, &in.answers)
}

// inputsKeptSeconds is how long partial answers are stored.
const inputsKeptSeconds = 7 * 24 * 3600

// giveInputs stores answers. When every request is answered, it passes all answers to the agent. It
// ignores answers to unknown requests.
func (s *Server) giveInputs(ctx context.Context, t api.Task, answers map[string]json.RawMessage) error {
	if err := visitOf(ctx).caller.CheckSubmit(t.Queue); err != nil {
		return err
	}
	in, err := s.inputsOfTask(ctx, t)
	if err != nil {
		return err
	}
	all := maps.Clone(in.answers)
	if all == nil {
		all = map[string]json.RawMessage{}
	}
	for name := range in.requests {
		if answer, given := answers[ofAttempt(name, t.Attempt)]; given {
			all[name] = answer
		}
	}
	if len(all) == len(in.answers) {
		return nil
	}
	var response json.RawMessage
	if in.plain {
		response = typed(all[soleInput])
	} else if in.sole {
		response = all[soleInput]
	} else if response, err = json.Marshal(all); err != nil {
		return api.Errorf(api.KindInvalid, "inputResponses: %v", err)
	}
	if len(response) > api.MaxTaskBytes {
		return api.Errorf(api.KindTooLarge, "inputResponses: %d bytes, at most %d are accepted",
			len(response), api.MaxTaskBytes)
	}
	if len(all) < len(in.requests) {
		_, err := s.wholeSchedulerOf(ctx).States().Put(ctx, inputsKey(&t), response,
			api.StateWrite{ContentType: jsonType, TTLSeconds: inputsKeptSeconds, IfVersion: &in.version, StateOwner: api.StateOwner{TaskID: t.ID}})
		return err
	}
	if _, err := s.schedulerOf(ctx).Tasks().GiveInput(ctx, t.ID, api.Answer{Response: response, Attempt: t.Attempt, Sender: visitOf(ctx).caller.Sender()}); err != nil {
		return err
	}
	if in.version != 0 {
		_, err = s.wholeSchedulerOf(ctx).States().Delete(ctx, inputsKey(&t), nil)
	}
	return err
}
