package assistant

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/history"
)

// This file reads the transcripts that hosts keep of their sessions. We know their formats from
// Codex 0.177, Claude Code 2.1, Gemini CLI 0.72 and OpenCode 1.19.

// lineBytesMax limits a line of a transcript. A longer one has a picture or the output of a tool.
const lineBytesMax = 64 << 20

// Transcript is a session of a host.
type Transcript struct {
	Session string
	Folder  string // in which the host has worked
	// Messages has what the user has typed, and the last reply to each prompt, as the hook stores
	// them. Each has its time. There are none in the session of a sub-agent.
	Messages []api.Message

	replying bool  // the last message is a reply, and no prompt has come since
	line     int   // Codex's number for the line that is being read
	lines    []int // the line of each message
}

// Source is where a Transcript is.
type Source struct {
	Name string // for people
	Read func(ctx context.Context) (*Transcript, error)
}

// Transcripts lists the sessions of one of the Hosts.
func (h Home) Transcripts(ctx context.Context, host string) ([]Source, error) {
	folder := h.folderOf(host)
	switch host {
	case "codex":
		return h.sources(readCodex, folder, "sessions/*/*/*/rollout-*.jsonl", "archived_sessions/rollout-*.jsonl")
	case "claude":
		return h.sources(readClaude, folder, "projects/*/*.jsonl")
	case "gemini":
		return h.sources(readGemini, folder, "tmp/*/chats/session-*.jsonl")
	}
	return openCodeSources(ctx, filepath.Join(h.below("XDG_DATA_HOME", ".local/share"), "opencode", "opencode.db"))
}

func (h Home) sources(read func(path string, t *Transcript) error, folder string, patterns ...string) (all []Source, err error) {
	var sessions []string
	files := map[string][]string{}
	for _, pattern := range patterns {
		names, err := fs.Glob(os.DirFS(folder), pattern)
		if err != nil {
			return nil, err
		}

		for _, name := range names {
			session := rolloutName.ReplaceAllString(name, "$1")
			if files[session] == nil {
				sessions = append(sessions, session)
			}
			files[session] = append(files[session], filepath.Join(folder, name))
		}
	}

	for _, session := range sessions {
		paths := files[session]
		all = append(all, Source{h.short(paths[0]), func(context.Context) (*Transcript, error) { return readFiles(read, paths) }})
	}
	return all, nil
}

// rolloutName matches a file of Codex. Its group is the session, which gets a further file with
// each rewind.
var rolloutName = regexp.MustCompile(`^.*/rollout-[\dT-]{19}-([\w-]{36})(_[\w-]+)?\.jsonl$`)

// readFiles reads the files of one session, in the order of their names.
func readFiles(read func(path string, t *Transcript) error, paths []string) (*Transcript, error) {
	slices.SortFunc(paths, func(a, b string) int { return cmp.Compare(filepath.Base(a), filepath.Base(b)) })

	t := &Transcript{}
	for _, path := range paths {
		if err := read(path, t); err != nil {
			return nil, err
		}
	}
	if len(t.Messages) > 0 && (t.Session == "" || t.Folder == "") {
		return nil, errors.New("it does not name its session and its folder")
	}
	return t, nil
}

// addPrompt adds what the user has typed of a prompt.
func (t *Transcript) addPrompt(id, prompt string, at time.Time) {
	t.replying = false
	if prompt = typed(prompt); prompt != "" {
		t.add(id, api.RoleUser, prompt, at)
	}
}

// addReply adds a reply. The texts between the calls of tools only announce them, so a later one
// takes their place.
func (t *Transcript) addReply(id, reply string, at time.Time) {
	if reply = strings.TrimSpace(history.WithoutPrivate(reply)); reply == "" {
		return
	}

	last := len(t.Messages) - 1
	if last >= 0 && t.Messages[last].Role == api.RoleAssistant && t.Messages[last].Content == reply {
		return // the hook takes it for a retry
	}
	if t.replying {
		t.Messages, t.lines = t.Messages[:last], t.lines[:last]
	}
	t.replying = true
	t.add(id, api.RoleAssistant, reply, at)
}

func (t *Transcript) add(id, role, text string, at time.Time) {
	t.Messages = append(t.Messages, api.Message{ID: id, Role: role, Content: text, Created: api.Datetime(at.UnixMicro())})
	t.lines = append(t.lines, t.line)
}

// rewind removes the messages from a line on, because the user has taken them back.
func (t *Transcript) rewind(line int) {
	kept, _ := slices.BinarySearch(t.lines, line)
	t.Messages, t.lines, t.replying = t.Messages[:kept], t.lines[:kept], false
}

// eachLine calls f with the JSON of each line. It skips fields of other types than T has, because
// their lines are of other kinds. It also skips a last line that the host is still writing.
func eachLine[T any](path string, f func(line *T)) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()

	lines := bufio.NewScanner(file)
	lines.Buffer(nil, lineBytesMax)
	var damaged error
	for number := 1; lines.Scan(); number++ {
		if len(bytes.TrimSpace(lines.Bytes())) == 0 {
			continue
		}
		if damaged != nil {
			return damaged
		}

		var line T
		err := json.Unmarshal(lines.Bytes(), &line)
		if _, isOtherType := errors.AsType[*json.UnmarshalTypeError](err); err == nil || isOtherType {
			f(&line)
			continue
		}

		damaged = fmt.Errorf("line %d: %w", number, err)
		if number == 1 {
			return damaged
		}
	}
	return lines.Err()
}

// content is a text, or a list of parts of which some are texts.
type content []string

func (c *content) UnmarshalJSON(raw []byte) error {
	var whole string
	if json.Unmarshal(raw, &whole) == nil {
		*c = content{whole}
		return nil
	}

	var parts []struct {
		Text    string
		Thought bool
	}
	_ = json.Unmarshal(raw, &parts) // other values have no text
	for _, part := range parts {
		if part.Text != "" && !part.Thought {
			*c = append(*c, part.Text)
		}
	}
	return nil
}

func (c content) String() string { return strings.Join(c, "\n") }

// readCodex reads the events of a rollout. Unlike its items for the model, they have no text that
// Codex has added.
func readCodex(path string, t *Transcript) error {
	type line struct {
		Timestamp time.Time
		Type      string
		Ordinal   int
		Payload   struct {
			Type, ID, Cwd string
			Message       string // of an event in earlier versions
			Source        any
			Base          *struct {
				End int `json:"end_ordinal_exclusive"`
			} `json:"history_base"`
			Item struct {
				Type, ID string
				Content  content
			}
		}
	}

	ofSubagent := false
	err := eachLine(path, func(l *line) {
		t.line = l.Ordinal
		switch p := &l.Payload; {
		case l.Type == "session_meta" && t.Session == "":
			t.Session, t.Folder = p.ID, p.Cwd
			source, _ := p.Source.(object)
			ofSubagent = source["subagent"] != nil
		case l.Type == "session_meta" && p.Base != nil:
			t.rewind(p.Base.End)
		case l.Type != "event_msg":
		case p.Type == "task_complete":
			t.replying = false
		case p.Type == "user_message", p.Type == "item_completed" && p.Item.Type == "UserMessage":
			t.addPrompt(p.Item.ID, cmp.Or(p.Message, p.Item.Content.String()), l.Timestamp)
		case p.Type == "agent_message", p.Type == "item_completed" && p.Item.Type == "AgentMessage":
			t.addReply(p.Item.ID, cmp.Or(p.Message, p.Item.Content.String()), l.Timestamp)
		}
	})
	if ofSubagent {
		t.Messages = nil
	}
	return err
}

// claudeLine is a line of a transcript of Claude Code.
type claudeLine struct {
	Type, UUID, ParentUUID, SessionID, Cwd, PromptSource     string
	Timestamp                                                time.Time
	IsSidechain, IsMeta, IsCompactSummary, IsAPIErrorMessage bool
	Message                                                  struct {
		Model   string
		Content content
	}
}

// isSaid reports whether a line has words of the main conversation.
func (l *claudeLine) isSaid() bool {
	return !l.IsSidechain && !l.IsMeta && !l.IsCompactSummary && !l.IsAPIErrorMessage && l.Message.Content.String() != ""
}

func (l *claudeLine) isPrompt() bool {
	return l.isSaid() && l.Type == "user" && l.PromptSource != "system"
}

func readClaude(path string, t *Transcript) error {
	var lines []*claudeLine
	err := eachLine(path, func(l *claudeLine) {
		t.Folder, t.Session = cmp.Or(t.Folder, l.Cwd), cmp.Or(l.SessionID, t.Session) // a fork begins with its parent's lines
		lines = append(lines, l)
	})

	for _, l := range withoutRewound(lines) {
		switch {
		case l.isPrompt():
			t.addPrompt(l.UUID, l.Message.Content.String(), l.Timestamp)
		case l.isSaid() && l.Type == "user":
			t.replying = false
		case l.isSaid() && l.Type == "assistant" && l.Message.Model != "<synthetic>":
			t.addReply(l.UUID, l.Message.Content.String(), l.Timestamp)
		}
	}
	return err
}

// withoutRewound goes back from the last line, and skips the lines between each prompt and its
// parent.
func withoutRewound(lines []*claudeLine) (kept []*claudeLine) {
	places := map[string]int{}
	for i, l := range lines {
		if l.UUID != "" {
			places[l.UUID] = i
		}
	}

	for i := len(lines) - 1; i >= 0; i-- {
		kept = append(kept, lines[i])
		isTyped := lines[i].isPrompt() && typed(lines[i].Message.Content.String()) != ""
		if parent, ok := places[lines[i].ParentUUID]; ok && parent < i && isTyped {
			i = parent + 1
		}
	}
	slices.Reverse(kept)
	return kept
}

// readGemini reads a chat, in which a later line with the same id replaces an earlier one. It keeps
// the messages that a compaction has removed from the model's history.
func readGemini(path string, t *Transcript) error {
	type line struct {
		ID, Type, SessionID, Kind string
		Timestamp                 time.Time
		Content, DisplayContent   content
	}

	var lines []*line
	places, ofSubagent := map[string]int{}, false
	err := eachLine(path, func(l *line) {
		t.Session, ofSubagent = cmp.Or(t.Session, l.SessionID), ofSubagent || l.Kind == "subagent"
		if at, ok := places[l.ID]; ok {
			lines[at] = l
		} else if l.ID != "" {
			places[l.ID], lines = len(lines), append(lines, l)
		}
	})
	if err != nil || ofSubagent {
		return err
	}

	for _, l := range lines {
		switch {
		case l.Type == "user" && len(l.Content) > 0:
			prompt := cmp.Or(l.DisplayContent.String(), l.Content.String()) // the first lacks the template of a command
			t.addPrompt(l.ID, prompt, l.Timestamp)
		case l.Type == "gemini" && l.Content.String() != "":
			t.addReply(l.ID, l.Content.String(), l.Timestamp)
		}
	}

	root, err := os.ReadFile(filepath.Join(path, "../../.project_root"))
	t.Folder = strings.TrimSpace(string(root))
	return err
}
