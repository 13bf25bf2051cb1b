package assistant

import (
	"crypto/sha256"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
)

// Settled has the messages of transcripts that an import must not store. A fork copies messages
// with their times, so these count in all sessions. A value is true if the server knows the message
// by its id. It does not if the hook has stored it, because hooks get no ids.
type Settled map[messageKey]bool

type messageKey struct {
	role    string
	created api.Datetime
	text    [sha256.Size]byte
}

func keyOf(m *api.Message) messageKey {
	return messageKey{m.Role, m.Created, sha256.Sum256([]byte(m.Content))}
}

// origin has what the server notes in the metadata of a message.
type origin struct {
	Key     string `json:"message_key"`
	Deleted []any  `json:"deleted"` // the tombstones of other messages
}

func originOf(m api.Memory) (o origin) {
	_ = json.Unmarshal(m.Metadata, &o) // there may be none
	return o
}

// Add adds the messages of a transcript that its session has, or that the user may have deleted
// there. It reports whether others remain.
func (s Settled) Add(t *Transcript, stored []api.Memory) (othersRemain bool) {
	matches, end := match(t.Messages, stored)

	deletedBefore := 0
	if slices.ContainsFunc(stored, func(m api.Memory) bool { return len(originOf(m).Deleted) > 0 }) {
		deletedBefore = end // the server recognizes later ones by their ids
		if slices.ContainsFunc(stored, func(m api.Memory) bool { return originOf(m).Key == "" }) {
			deletedBefore = len(t.Messages)
		}
	}

	for i := range t.Messages {
		switch key := keyOf(&t.Messages[i]); {
		case matches[i] != nil:
			s.settle(key, originOf(*matches[i]).Key != "")
		case i < deletedBefore:
			s.settle(key, false)
		default:
			othersRemain = true
		}
	}
	return othersRemain
}

// settle notes a message. If one session has it with its id, the server knows it in all.
func (s Settled) settle(key messageKey, knownByID bool) {
	s[key] = s[key] || knownByID
}

// match returns the stored memory of each message, or nil. The last match is before end.
func match(messages []api.Message, stored []api.Memory) (matches []*api.Memory, end int) {
	const within = api.Datetime(10 * time.Minute / time.Microsecond) // the hook has its own times
	byText := map[[2]string][]*api.Memory{}
	for i, m := range stored {
		text := [2]string{m.Role, strings.TrimSpace(m.Text)}
		byText[text] = append(byText[text], &stored[i])
	}

	matches = make([]*api.Memory, len(messages))
	for i, m := range messages {
		text := [2]string{m.Role, m.Content}
		isNear := func(other *api.Memory) bool { return max(other.Created-m.Created, m.Created-other.Created) <= within }
		if at := slices.IndexFunc(byText[text], isNear); at >= 0 {
			matches[i], end = byText[text][at], i+1
			byText[text] = slices.Delete(byText[text], at, at+1)
		}
	}
	return matches, end
}

// Missing returns the other messages of a transcript, in runs of consecutive ones. A run has at
// most so many new bytes, or one new message. It begins with the message before it if the server
// knows that, because it may have the tombstones of the run.
func (s Settled) Missing(t *Transcript, bytesMax int) (runs [][]api.Message) {
	room := 0 // of the last run
	for i, m := range t.Messages {
		if _, settled := s[keyOf(&m)]; settled {
			room = 0
			continue
		}

		if len(m.Content) > room || len(runs[len(runs)-1]) == api.MaxMemories {
			runs, room = append(runs, nil), bytesMax
			if i > 0 && s[keyOf(&t.Messages[i-1])] {
				runs[len(runs)-1] = []api.Message{t.Messages[i-1]}
			}
		}
		runs[len(runs)-1] = append(runs[len(runs)-1], m)
		room -= len(m.Content)
	}
	return runs
}
