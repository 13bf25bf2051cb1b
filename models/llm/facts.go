package llm

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/vectord/vectord/api"
)

// FinderOptions configure the model. Only the operator sets them.
type FinderOptions struct {
	URL     string // of an endpoint with OpenAI's chat API, such as https://api.openai.com/v1/chat/completions
	Model   string
	Key     string        // sent as a bearer token; empty: none
	Timeout time.Duration // of one call; 0: DefaultTimeout
	Logger  *slog.Logger  // nil: slog.Default()
}

// DefaultTimeout suits a local model on a processor, which may need minutes.
const DefaultTimeout = 10 * time.Minute

const (
	responseBytesMax = 1 << 20
	// answerTokensMax ends the answer of a model that repeats itself. It leaves room for models that
	// reason before they answer.
	answerTokensMax = 4096
	// The schema's limits end such an answer sooner, and leave it readable.
	factsMax     = 50
	factRunesMax = 500
	sourcesMax   = 30
)

// Excerpt is a part of a conversation, with what a model must know to find the facts in it.
type Excerpt struct {
	Messages     []api.Message
	Earlier      []api.Message // they only explain Messages
	Zone         *time.Location
	Instructions string // of the application
}

// Fact is a sentence to remember, as the model has given it.
type Fact struct {
	Text    string
	Kind    api.MemoryKind // "": unknown
	Sources []int          // indexes of Excerpt.Messages
}

// Finder finds facts in conversations. It is safe for concurrent use, and makes as many calls at
// once as its endpoint bears, up to CallsMax.
type Finder struct {
	endpoint *Endpoint
	model    string
	limiter  *limiter
}

// NewFinder checks the options. It does not call the endpoint.
func NewFinder(o FinderOptions) (*Finder, error) {
	e, err := NewEndpoint(EndpointOptions{What: "chat endpoint", URL: o.URL, Model: o.Model, Key: o.Key,
		Timeout: cmp.Or(o.Timeout, DefaultTimeout), Attempts: 1, Logger: o.Logger})
	if err != nil {
		return nil, err
	}
	return &Finder{e, o.Model, newLimiter(e.options.Logger)}, nil
}

const anyObjectFormat = `{"type": "json_object"}`

// chatRequest is a request of the chat API.
type chatRequest struct {
	Model               string          `json:"model"`
	Messages            []api.Message   `json:"messages"`
	Temperature         *float64        `json:"temperature,omitempty"`
	Format              json.RawMessage `json:"response_format"`
	TokensMax           int             `json:"max_tokens,omitempty"`
	CompletionTokensMax int             `json:"max_completion_tokens,omitempty"`
}

// adapt replaces an option after a refusal, because no request fits all endpoints. If the endpoint
// does not name one of them in param, adapt takes the next, and keeps the earlier replacements. It
// returns false if it has nothing to replace. It never returns to a refused value.
func (r *chatRequest) adapt(param string, t *task) bool {
	isNamed := slices.Contains([]string{"response_format", "temperature", "max_tokens", "messages"}, param)
	mayBe := func(option string) bool { return param == option || !isNamed }
	switch {
	case mayBe("response_format") && string(r.Format) == string(t.format(true)):
		r.Format = t.format(false)
	case mayBe("temperature") && r.Temperature != nil:
		r.Temperature = nil
	case mayBe("response_format") && string(r.Format) != anyObjectFormat:
		r.Format = json.RawMessage(anyObjectFormat)
	case mayBe("max_tokens") && r.TokensMax != 0:
		r.TokensMax, r.CompletionTokensMax = 0, r.TokensMax
	default:
		return false
	}
	return true
}

// Facts asks the model once. Its errors have the kinds of Endpoint.Post, also for a response that
// has no answer. An answer that lacks the list of facts, or that was cut off before the end of its
// first fact, is an error of KindUnprocessable, because asking again would give the same answer.
func (f *Finder) Facts(ctx context.Context, e *Excerpt) (facts []Fact, err error) {
	answered, err := f.ask(ctx, &findTask, findTask.messages(e.input(), e.Instructions))
	for i := range answered {
		if fact, ok := answered[i].resolve(e); ok {
			facts = append(facts, fact)
		}
	}
	return facts, err
}

// Replaced asks the model which known memories the facts of an excerpt make untrue. It returns an
// index of known for each fact, or -1. It fails like Facts.
func (f *Finder) Replaced(ctx context.Context, e *Excerpt, facts, known []string) ([]int, error) {
	answered, err := f.ask(ctx, &replaceTask, replaceTask.messages(e.input().with(facts, known), ""))
	if err != nil {
		return nil, err
	}

	replaced := slices.Repeat([]int{-1}, len(facts))
	for i, a := range answered {
		at := slices.IndexFunc(facts, func(fact string) bool { return a.Text != nil && fact == strings.TrimSpace(*a.Text) })
		if at < 0 && len(answered) == len(facts) { // the model has reworded it
			at = i
		}
		if at >= 0 && a.Replaces >= 1 && a.Replaces <= len(known) {
			replaced[at] = a.Replaces - 1
		}
	}
	return replaced, nil
}

// ask returns the model's answer to a chat.
func (f *Finder) ask(ctx context.Context, t *task, messages []api.Message) ([]answeredFact, error) {
	var response []byte
	err := f.limiter.do(ctx, func() (err error) {
		response, err = f.post(ctx, t, messages)
		return err
	})
	if err != nil {
		return nil, err
	}

	answered, cutOff, err := decodeResponse(response)
	if errors.Is(err, errNoAnswer) { // such as the page of a proxy
		return nil, f.endpoint.Errorf(api.KindOverloaded, ": %v", err)
	}
	if err != nil {
		return nil, f.endpoint.Errorf(api.KindUnprocessable, "'s answer is not as requested: %v", err)
	}
	if cutOff || len(answered) == factsMax {
		f.endpoint.options.Logger.Warn("the model's answer reached a limit, so facts may be missing; use a larger model or context",
			"model", f.model, "facts", len(answered))
	}
	return answered, nil
}

// post sends a chat, and adapts the request until the endpoint accepts its options.
func (f *Finder) post(ctx context.Context, t *task, messages []api.Message) ([]byte, error) {
	request := chatRequest{Model: f.model, Temperature: new(0.0), Format: t.format(true), TokensMax: answerTokensMax, Messages: messages}
	var unexplained error // the first refusal that names no option; later ones may be about a replacement
	for {
		body, err := json.Marshal(request)
		if err != nil {
			return nil, err
		}
		response, err := f.endpoint.Post(ctx, body, responseBytesMax)
		refused, ok := errors.AsType[*invalidRequestError](err)
		if !ok {
			return response, err
		}

		if refused.param == "" {
			unexplained = cmp.Or(unexplained, err)
		}
		if !request.adapt(refused.param, t) {
			return nil, cmp.Or(unexplained, err)
		}
	}
}

var errNoAnswer = errors.New("the response has no answer of a model")

// decodeResponse returns the facts in a response of the chat API. If the answer was cut off, it
// returns the complete ones.
func decodeResponse(response []byte) (facts []answeredFact, cutOff bool, err error) {
	var chat struct {
		Choices []struct {
			Message struct {
				Content string `json:"content"`
				Refusal string `json:"refusal"`
			} `json:"message"`
			Finish string `json:"finish_reason"`
		} `json:"choices"`
	}
	if json.Unmarshal(response, &chat) != nil || len(chat.Choices) == 0 {
		return nil, false, fmt.Errorf("%w: %s", errNoAnswer, shorten(string(response)))
	}
	choice := chat.Choices[0]
	switch {
	case choice.Finish == "length":
		if facts = completeFacts(choice.Message.Content); len(facts) == 0 {
			return nil, false, fmt.Errorf("it was cut off after %d tokens or at the end of the model's context; "+
				"use a larger model or context", answerTokensMax)
		}
	case choice.Finish == "content_filter", choice.Message.Refusal != "":
		return nil, false, fmt.Errorf("the model refuses: %s", shorten(cmp.Or(choice.Message.Refusal, choice.Finish)))
	default:
		var answer struct {
			Facts []answeredFact `json:"facts"`
		}
		if err := json.Unmarshal([]byte(objectIn(choice.Message.Content)), &answer); err != nil {
			return nil, false, err
		}
		facts = answer.Facts
	}
	switch {
	case facts == nil:
		return nil, false, errors.New(`it has no list of "facts"`)
	case len(facts) > 0 && !slices.ContainsFunc(facts, func(f answeredFact) bool { return f.Text != nil }):
		return nil, false, errors.New(`none of its facts has a "text"`)
	}
	return facts, choice.Finish == "length", nil
}

// listStart matches an answer up to its list, but not a draft in a model's reasoning.
var listStart = regexp.MustCompile(`^\s*(\x60{3}\w*\s*)?\{\s*"facts"\s*:\s*`)

// completeFacts returns the facts before the place where an answer breaks off.
func completeFacts(answer string) (facts []answeredFact) {
	start := listStart.FindString(answer)
	list := json.NewDecoder(strings.NewReader(answer[len(start):]))
	if token, _ := list.Token(); start == "" || token != json.Delim('[') {
		return nil
	}
	for {
		var fact answeredFact
		if list.Decode(&fact) != nil {
			return facts
		}
		facts = append(facts, fact)
	}
}

// answeredFact is a fact in the form that one of the tasks asks for.
type answeredFact struct {
	Text     *string        `json:"text"`
	Kind     api.MemoryKind `json:"kind"`
	Sources  []int          `json:"sources"`
	Replaces int            `json:"replaces"`
}

// resolve returns the fact without references to messages that do not exist. ok is false if the
// text is empty or an example, or if the schema's limit has ended it.
func (a *answeredFact) resolve(e *Excerpt) (fact Fact, ok bool) {
	if a.Text == nil || utf8.RuneCountInString(*a.Text) == factRunesMax {
		return fact, false
	}
	fact = Fact{Text: strings.TrimSpace(*a.Text)}
	if a.Kind != api.MemoryMessage && slices.Contains(api.MemoryKinds(), a.Kind) {
		fact.Kind = a.Kind
	}
	for i := range e.Messages {
		if slices.Contains(a.Sources, i+1) {
			fact.Sources = append(fact.Sources, i)
		}
	}
	return fact, fact.Text != "" && !e.isExample(fact.Text)
}

// objectIn returns the JSON of an answer. Some models begin with their reasoning, or put the JSON
// into a Markdown code block.
func objectIn(text string) string {
	if _, rest, ok := strings.Cut(text, "</think>"); ok && strings.HasPrefix(strings.TrimSpace(text), "<think>") {
		text = rest
	}
	begin, end := strings.IndexByte(text, '{'), strings.LastIndexByte(text, '}')
	if begin < 0 || end < begin {
		return text
	}
	return text[begin : end+1]
}
