package engine

import (
	"cmp"
	"context"

	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/logentry"
)

// proposer sends the commands of a DB to its log. It accepts only commands of active versions, and
// no new shards, vectors or indexes without room for them.
type proposer struct {
	Log     // set by DB.Start
	version *versionGate
	budget  *budget
}

// Propose implements Log. It notes the effect of the command for its request. The scheduler does
// that itself, because its commands may have items with refusals of their own.
func (p *proposer) Propose(ctx context.Context, group uint32, command []byte) (logentry.Result, error) {
	r, err := p.send(ctx, group, command)
	if group != OtherGroup {
		effect.Note(ctx, cmp.Or(err, r.Err))
	}
	return r, err
}

// send is Propose for a caller that knows better whether the command has had an effect.
func (p *proposer) send(ctx context.Context, group uint32, command []byte) (logentry.Result, error) {
	if err := requireVersion(p.version.active(), uint32(command[0])); err != nil {
		return logentry.Result{}, err
	}
	if err := p.budget.admitCommand(commands.Kind(command[1])); err != nil {
		return logentry.Result{}, err
	}
	return p.Log.Propose(ctx, group, command)
}

// proposeJSON proposes a command whose body is JSON. If Apply refuses it, that is the error.
func proposeJSON(ctx context.Context, log Log, group uint32, kind commands.Kind, body any) (logentry.Result, error) {
	command, err := commands.Encode(kind, body)
	if err != nil {
		return logentry.Result{}, err
	}
	r, err := log.Propose(ctx, group, command)
	return r, cmp.Or(err, r.Err)
}

// proposeCatalog proposes a change of the catalog.
func proposeCatalog(ctx context.Context, log Log, kind commands.Kind, body any) error {
	_, err := proposeJSON(ctx, log, catalog.MetaGroup, kind, body)
	return err
}

// proposeDeletion proposes a command that deletes something from the catalog, and reports whether
// there was anything to delete.
func proposeDeletion(ctx context.Context, log Log, kind commands.Kind, body any) (existed bool, err error) {
	r, err := proposeJSON(ctx, log, catalog.MetaGroup, kind, body)
	existed, _ = r.Value.(bool)
	return existed, err
}

// Propose sends a command of the engine or the scheduler to the DB's log. It
// returns an error with CodeUpgrade if the version in the command's first byte is not active yet.
func (db *DB) Propose(ctx context.Context, group uint32, command []byte) (logentry.Result, error) {
	return db.log.Propose(ctx, group, command)
}

// Barrier waits until the DB has applied all commands that its log has accepted, and returns the
// index of the last one.
func (db *DB) Barrier(ctx context.Context) (index uint64, err error) { return db.log.Barrier(ctx) }
