package assistant

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/durable"
)

const (
	// sessionKeptFor is how long the file of an unused session stays.
	sessionKeptFor = 30 * 24 * time.Hour
	// Gemini CLI does not tell when it compacts. So a turn counts as gone after turnsKept
	// prompts.
	turnsKept = 40
)

// Sessions keeps what each session has got from the hook, in a small file. The files have no texts.
// A lost file only makes the hook repeat itself.
type Sessions struct {
	Folder string // empty: nothing is kept
}

// session describes what the model of a session still has in its history.
type session struct {
	// Turns has the prompts since the last compaction, the oldest first. The start counts as one.
	Turns []turn `json:"turns"`
	// Compacted is the time before which the model lacks the session's messages; 0: it has all.
	Compacted api.Datetime `json:"compacted,omitzero"`
	// Due is how many recent messages the next context has, because it is the first; 0: it is not.
	Due int `json:"due,omitempty"`
}

type turn struct {
	At   api.Datetime `json:"at"`
	Keys []string     `json:"keys,omitempty"` // see api.Recalled
}

// advance begins the turn of an event.
func (s *session) advance(e *Event, now time.Time) {
	at := api.Datetime(now.UnixMicro())
	switch isStart := moments[e.Name] == atStart; {
	case isStart && e.Source == "compact", moments[e.Name] == atCompaction:
		*s = session{Compacted: at, Due: ownMessages}
	case isStart && e.Source == "clear":
		*s = session{Compacted: at, Due: lastMessages}
	case isStart && e.Source != "resume" && e.Source != "fork" && len(s.Turns) == 0:
		s.Due = lastMessages
	}

	if !e.ofGemini { // only the keys matter
		s.Turns = slices.DeleteFunc(s.Turns, func(t turn) bool { return len(t.Keys) == 0 })
	}
	s.Turns = append(s.Turns, turn{At: at})
	if e.ofGemini && len(s.Turns) > turnsKept {
		s.Turns = s.Turns[len(s.Turns)-turnsKept:]
		s.Compacted = s.Turns[0].At
	}
}

// needsOwnMessages reports whether the next context is the first after a compaction.
func (s *session) needsOwnMessages() bool { return s.Due == ownMessages }

// note records that the model has got the context of this turn.
func (s *session) note(keys []string) {
	s.Turns[len(s.Turns)-1].Keys, s.Due = keys, 0
}

// keys returns the newest keys that a query takes, with room for one more context.
func (s *session) keys() (all []string) {
	const keysMax = api.MaxKnownKeys / 2
	for _, t := range s.Turns {
		all = append(all, t.Keys...)
	}
	return all[max(0, len(all)-keysMax):]
}

// withoutHistory returns the filter for all but the messages that the model has.
func (s *session) withoutHistory(id string) *api.Filter {
	inHistory := &api.Filter{Must: []api.Condition{api.Equals("scope.session_id", id)}}
	if s.Compacted != 0 {
		since := api.FieldCondition{Key: "created_at", Datetime: &api.DatetimeRange{GTE: &s.Compacted}}
		inHistory.Must = append(inHistory.Must, api.Condition{Field: &since})
	}
	return &api.Filter{MustNot: []api.Condition{{Filter: inHistory}}}
}

func (ss Sessions) path(id string) string {
	return filepath.Join(ss.Folder, fmt.Sprintf("%.16x.json", sha256.Sum256([]byte(id))))
}

// load returns an empty session if its file is missing or damaged.
func (ss Sessions) load(id string) *session {
	s := &session{}
	if ss.Folder == "" || id == "" {
		return s
	}

	content, err := os.ReadFile(ss.path(id))
	if errors.Is(err, os.ErrNotExist) {
		ss.removeUnused()
	}
	if err != nil || json.Unmarshal(content, s) != nil {
		return &session{}
	}
	return s
}

func (ss Sessions) save(id string, s *session) error {
	if ss.Folder == "" || id == "" {
		return nil
	}

	content, err := json.Marshal(s)
	if err != nil {
		return err
	}
	if err := replaceFile(ss.path(id), content, unsynced); err != nil {
		return fmt.Errorf("note what the session has got: %w", err)
	}
	return nil
}

func (ss Sessions) removeUnused() {
	entries, _ := os.ReadDir(ss.Folder) // the next session tries again
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil && time.Since(info.ModTime()) > sessionKeptFor {
			_ = os.Remove(filepath.Join(ss.Folder, entry.Name()))
		}
	}
}

// durability says whether a file must survive a power cut.
type durability bool

const synced, unsynced durability = true, false

// replaceFile writes a file so that no reader sees a part of it. It keeps the file's permissions,
// and follows a symbolic link.
func replaceFile(path string, content []byte, d durability) error {
	path = resolved(path)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}

	o := durable.SaveOptions{Sync: d == synced}
	if info, err := os.Stat(path); err == nil {
		o.Mode = info.Mode().Perm()
	}
	return durable.SaveBytes(path, o, content)
}
