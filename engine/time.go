package engine

import (
	"context"
	"encoding/json"

	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/storage"
)

// The owner of the DB keeps the time of the log, because the scheduler shares this log. It applies
// the commands of the kind KindSetTime itself.

// ProposeTime proposes a command of the kind KindSetTime, and returns its result.
func (db *DB) ProposeTime(ctx context.Context, body any) (any, error) {
	command, err := commands.Encode(commands.KindSetTime, body)
	if err != nil {
		return nil, err
	}
	r, err := db.log.Propose(ctx, catalog.MetaGroup, command)
	return r.Value, err
}

// TimeCommand returns the body of a command that ProposeTime has proposed, or false for any other
// command.
func TimeCommand(command []byte) (body []byte, ok bool) {
	kind, body, err := commands.Split(command)
	return body, err == nil && kind == commands.KindSetTime
}

// ReadTime decodes the state that SetTime has stored last. If there is none, state stays as it is.
func ReadTime(rows storage.Reader, state any) error {
	return rows.ScanMeta(func(key string, value []byte) error {
		if key != catalog.MetaTime {
			return nil
		}
		return json.Unmarshal(value, state)
	})
}

// SetTime changes the time of the entry, and stores state under the key catalog.MetaTime.
func (a *Applier) SetTime(millis int64, state any) error {
	a.entry.Time = millis
	for group, at := range a.db.applied { // the latest of these times counts as that of the log
		if at.Time > millis {
			at.Time = millis
			a.db.applied[group] = at
			a.batch.SetApplied(group, at)
		}
	}
	return a.putMeta(catalog.MetaTime, state)
}
