// Package history reads what people and assistants have said from the message histories of agent
// frameworks.
//
// It knows the JSON of OpenAI's chat and Responses APIs, Anthropic, Gemini, Google's ADK,
// LangChain, Pydantic AI and Vercel's AI SDK. They all have a speaker and parts, under different
// names, so one rule reads them. Reasoning, tool calls, their results and system prompts are
// nobody's words.
package history

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
)

type object = map[string]any

// Read returns the messages with a text among the items of a history. A plain string is a message
// of the user. An item in an unknown form is an error, because it might hold somebody's words.
// Times without an offset count in the time zone; see api.ParseTimeZone.
func Read(items []json.RawMessage, timeZone string) (messages []api.Message, err error) {
	zone, err := api.ParseTimeZone(timeZone)
	if err != nil {
		return nil, err
	}
	for i, raw := range items {
		var item any
		if err := json.Unmarshal(raw, &item); err != nil {
			return nil, api.Errorf(api.KindInvalid, "messages[%d]: %v", i, err)
		}
		m, known := read(item, zone)
		if !known {
			return nil, api.Errorf(api.KindUnprocessable,
				`messages[%d]: its form is unknown, expected one such as {"role": "user", "content": "…"}`, i)
		}
		if m.Role == api.RoleAssistant {
			m.Content = thinking.ReplaceAllString(m.Content, "")
		}
		if m.Content = strings.TrimSpace(m.Content); m.Content != "" {
			m.Item = hashOf(item)
			messages = append(messages, m)
		}
	}
	return messages, nil
}

// Question is what a user asks.
type Question struct {
	Text    string // empty if there are no words, for example in a picture
	Before  string // the user's message before it
	Speaker string
}

// ReadQuestion returns the user's last words in a text, the parts of one message, or a history.
func ReadQuestion(raw json.RawMessage) (Question, error) {
	var content any
	if err := json.Unmarshal(raw, &content); err != nil {
		return Question{}, api.Errorf(api.KindInvalid, "%v", err)
	}
	unknown := api.Errorf(api.KindUnprocessable, "expected a string, the parts of a message, or a list of messages")

	items, _ := content.([]any)
	if !slices.ContainsFunc(items, hasSpeaker) {
		texts, known := textsOf(content)
		if !known || len(texts) == 0 && len(items) > 0 && !slices.ContainsFunc(items, isPart) {
			return Question{}, unknown
		}
		return Question{Text: strings.Join(texts, "\n")}, nil
	}

	var q Question
	for _, item := range slices.Backward(items) {
		m, known := read(item, time.UTC)
		switch {
		case !known && q.Text == "":
			return q, unknown
		case m.Role != api.RoleUser || m.Content == "":
		case q.Text == "":
			q.Text, q.Speaker = m.Content, m.Name
		default:
			q.Before = m.Content
			return q, nil
		}
	}
	return q, nil
}

var privateTag = regexp.MustCompile(`(?i)</?private>`)

// WithoutPrivate returns a message without the text within <private>. Without its end tag, that
// reaches to the end.
func WithoutPrivate(message string) string {
	var kept strings.Builder
	from, depth := 0, 0
	for _, tag := range privateTag.FindAllStringIndex(message, -1) {
		if message[tag[0]+1] != '/' {
			if depth == 0 {
				kept.WriteString(message[from:tag[0]])
			}
			depth++
		} else if depth > 0 {
			from, depth = tag[1], depth-1
		}
	}

	if depth == 0 {
		kept.WriteString(message[from:])
	}
	return kept.String()
}

// isPart reports whether an item looks like a part of a message. Gemini's parts have no type.
func isPart(item any) bool {
	fields, _ := item.(object)
	_, isText := item.(string)
	return isText || hasAny(fields, "type", "kind", "part_kind", "text", "inline_data", "inlineData", "file_data", "fileData")
}

// hasSpeaker tells a message from a part of one. A string may be either.
func hasSpeaker(item any) bool {
	m, _ := read(item, time.UTC)
	fields, _ := item.(object)
	_, isText := item.(string)
	return !isText && (m.Role != "" || hasAny(fields, "role"))
}

// thinking matches the reasoning with which open models begin a reply.
var thinking = regexp.MustCompile(`(?s)^\s*<think>.*?</think>`)

// hashOf returns api.Message.Item.
func hashOf(item any) string {
	fields, _ := item.(object)
	for key, value := range fields {
		if _, isText := value.(string); !isText || !slices.Contains([]string{"role", "name", "content", "created_at"}, key) {
			sorted, _ := json.Marshal(item) // it was JSON before
			return fmt.Sprintf("%.8x", sha256.Sum256(sorted))
		}
	}
	return ""
}

func read(item any, zone *time.Location) (m api.Message, known bool) {
	if text, ok := item.(string); ok {
		return api.Message{Role: api.RoleUser, Content: text}, true
	}
	if pair, _ := item.([]any); len(pair) == 2 { // LangChain's short form
		item = object{"role": pair[0], "content": pair[1]}
	}
	outer, _ := item.(object)
	inner := unwrap(outer)
	speaker := strings.ToLower(cmp.Or(textOf(inner["role"]), classOf(outer), textOf(outer["type"]), textOf(outer["kind"]), textOf(outer["role"])))
	m.Role = roles[strings.TrimSuffix(strings.TrimSuffix(speaker, "chunk"), "message")]
	if m.Role == "" {
		return m, isSilent(speaker, outer)
	}
	m.Name = textOf(inner["name"])
	if id := cmp.Or(textOf(inner["id"]), textOf(outer["id"])); id != placeholderID {
		m.ID = id
	}
	if m.Created, known = timeOf(outer, zone); !known {
		return m, false
	}
	var texts []string
	for _, key := range []string{"content", "content_blocks", "parts"} {
		if texts, known = textsOf(inner[key]); len(texts) > 0 || !known {
			m.Content = strings.Join(texts, "\n")
			return m, known
		}
	}
	if textOf(inner["text"]) != "" { // beside an empty content
		return m, false
	}
	return m, hasAny(inner, "content", "content_blocks", "parts", "tool_calls", "function_call", "refusal", "audio") ||
		len(inner) == 1 && hasAny(inner, "role")
}

// placeholderID is the id of all messages that the OpenAI Agents SDK gets from a chat API.
const placeholderID = "__fake_id__"

var roles = map[string]string{
	"user": api.RoleUser, "human": api.RoleUser, "request": api.RoleUser,
	"assistant": api.RoleAssistant, "ai": api.RoleAssistant, "model": api.RoleAssistant, "response": api.RoleAssistant,
}

// isSilent reports whether an item is known to have nobody's words.
func isSilent(speaker string, item object) bool {
	if speaker == "" { // an event of the ADK that only changes the session's state
		return hasAny(item, "invocationId", "invocation_id")
	}
	// The Responses API has a pair of types for each tool, and keeps adding tools.
	return slices.ContainsFunc([]string{"system", "developer", "tool", "function", "reasoning", "compaction", "remove", "mcp_", "item_reference"},
		func(prefix string) bool { return strings.HasPrefix(speaker, prefix) }) ||
		strings.HasSuffix(speaker, "_call") || strings.HasSuffix(speaker, "_call_output")
}

// isSilentPart reports whether the text in a part of this type is known to be nobody's words.
func isSilentPart(kind string) bool {
	return slices.ContainsFunc([]string{"reasoning", "thinking", "summary", "tool", "document", "file", "text-plain", "source", "citation",
		"prompt", "compaction"},
		func(word string) bool { return strings.Contains(kind, word) })
}

// unwrap returns the object that has the parts of an item.
func unwrap(item object) object {
	for _, key := range []string{"kwargs", "data", "content"} {
		if inner, ok := item[key].(object); ok {
			return inner
		}
	}
	return item
}

// classOf returns the class of an object that LangChain has serialized, such as HumanMessage.
func classOf(item object) string {
	if path, _ := item["id"].([]any); len(path) > 0 {
		return textOf(path[len(path)-1])
	}
	return ""
}

// timeOf returns the time of an item, or 0 if it has none. ok is false if it cannot be read.
func timeOf(item object, zone *time.Location) (t api.Datetime, ok bool) {
	const secondsMax = 1e11 // larger numbers are milliseconds; as such, this one is in 1973
	for _, key := range []string{"created_at", "createdAt", "timestamp"} {
		switch value := item[key].(type) {
		case string:
			return api.ParseDatetimeIn(value, zone)
		case float64:
			if value < secondsMax {
				value *= 1000
			}
			return api.Datetime(value * 1000), value >= 0 && value < 1000*secondsMax
		}
	}
	return 0, true
}

// textsOf returns the texts in the content of a message: a string, a list of parts, or null.
func textsOf(content any) (texts []string, known bool) {
	if text, ok := content.(string); ok {
		content = []any{text}
	}
	parts, known := content.([]any)
	afterTool := false
	for _, item := range parts {
		part, _ := item.(object)
		switch kind := cmp.Or(textOf(part["type"]), textOf(part["part_kind"])); {
		case part == nil:
			if _, isList := item.([]any); isList {
				return nil, false
			}
			texts = append(texts, textOf(item))
		case part["thought"] == true:
		case kind == "tool-return":
			// Pydantic AI sends further content of a tool as a prompt. But it also merges a real prompt
			// into the message that confirms a structured output.
			afterTool = afterTool || !strings.HasPrefix(textOf(part["tool_name"]), "final_result")
		case part["part_kind"] == "text" || kind == "user-prompt" && !afterTool:
			inner, _ := textsOf(part["content"])
			texts = append(texts, inner...)
		case kind == "" || kind == "text" || kind == "input_text" || kind == "output_text":
			text, isString := part["text"].(string)
			if !isString && (kind != "" || part["text"] != nil || hasAny(part, "content")) {
				return nil, false
			}
			texts = append(texts, text)
		case strings.HasSuffix(kind, "audio"):
			texts = append(texts, textOf(part["transcript"]))
		case cmp.Or(textOf(part["text"]), textOf(part["content"])) != "" && !isSilentPart(kind):
			return nil, false
		}
	}
	return slices.DeleteFunc(texts, func(text string) bool { return text == "" }), known || content == nil
}

func textOf(value any) string {
	text, _ := value.(string)
	return text
}

func hasAny(item object, keys ...string) bool {
	return slices.ContainsFunc(keys, func(key string) bool { _, ok := item[key]; return ok })
}
