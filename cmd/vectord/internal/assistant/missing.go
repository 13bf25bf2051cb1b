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
// with their times, so these count in all sessions.
type Settled map[messageKey]bool

type messageKey struct {
	role    string
	created api.Datetime
	text    [sha256.Size]byte
}

func keyOf(m *api.Message) messageKey {
	return messageKey{m.Role, m.Created, sha256.Sum256([]byte(m.Content))}
}

// Add adds the messages of a transcript that are among the stored ones of its session. It reports
// whether others remain.
func (s Settled) Add(t *Transcript, stored []api.Memory) (othersRemain bool) {
	const within = api.Datetime(10 * time.Minute / time.Microsecond) // the hook has its own times
	byText := map[[2]string][]api.Datetime{}
	for _, m := range stored {
		text := [2]string{m.Role, strings.TrimSpace(m.Text)}
		byText[text] = append(byText[text], m.Created)
	}

	mayBeDeleted := hasLostHookMessages(stored)
	for _, m := range t.Messages {
		text := [2]string{m.Role, m.Content}
		isNear := func(created api.Datetime) bool { return max(created-m.Created, m.Created-created) <= within }
		at := slices.IndexFunc(byText[text], isNear)
		if at >= 0 {
			byText[text] = slices.Delete(byText[text], at, at+1)
		}

		if at >= 0 || mayBeDeleted {
			s[keyOf(&m)] = true
		} else {
			othersRemain = true
		}
	}
	return othersRemain
}

// hasLostHookMessages reports whether the hook has stored a session, and the user has deleted some
// of it. The server knows deleted messages by their ids, which the hook does not get.
func hasLostHookMessages(stored []api.Memory) bool {
	var byHook, deleted bool
	for i := range stored {
		var origin struct {
			Key     string `json:"message_key"`
			Deleted []any  `json:"deleted"`
		}
		_ = json.Unmarshal(stored[i].Metadata, &origin) // there may be none
		byHook = byHook || origin.Key == ""
		deleted = deleted || len(origin.Deleted) > 0
	}
	return byHook && deleted
}

// Missing returns the other messages of a transcript, in runs of consecutive ones. A run has at most
// so many bytes, or one message.
func (s Settled) Missing(t *Transcript, bytesMax int) (runs [][]api.Message) {
	room := 0 // of the last run
	for _, m := range t.Messages {
		if s[keyOf(&m)] {
			room = 0
			continue
		}

		if len(m.Content) > room || len(runs[len(runs)-1]) == api.MaxMemories {
			runs, room = append(runs, nil), bytesMax
		}
		runs[len(runs)-1] = append(runs[len(runs)-1], m)
		room -= len(m.Content)
	}
	return runs
}
