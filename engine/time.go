package engine

import (
	"context"

	"github.com/vectord/vectord/engine/catalog"
	"github.com/vectord/vectord/engine/commands"
)

// The owner of the DB keeps the time of the log, because the scheduler shares this log. It applies
// the commands of the kind KindSetTime itself.

// TimeVersion is the first version in which the time of a log can jump and go back.
const TimeVersion = 9

// ProposeTime proposes a command of the kind KindSetTime, and returns its result.
func (db *DB) ProposeTime(ctx context.Context, body any) (any, error) {
	command, err := commands.Encode(commands.KindSetTime, body)
	if err != nil {
		return nil, err
	}
	r, err := db.log.Propose(ctx, catalog.MetaGroup, command)
	return r.Value, err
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
