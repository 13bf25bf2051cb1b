package engine

import (
	"cmp"
	"context"

	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/internal/logentry"
)

// proposer sends the commands of a DB to its log. It accepts only commands of active versions, and
// no new shards, vectors or indexes without room for them.
type proposer struct {
	Log     // set by DB.Start
	version *versionGate
	budget  *budget
}

// Propose implements Log.
func (p *proposer) Propose(ctx context.Context, group uint32, command []byte) (logentry.Result, error) {
	if err := cmp.Or(p.version.require(uint32(command[0])), p.budget.admitCommand(commands.Kind(command[1]))); err != nil {
		return logentry.Result{}, err
	}
	return p.Log.Propose(ctx, group, command)
}

// proposeJSON proposes a command whose body is JSON. If Apply refuses it, that is the error.
func (p *proposer) proposeJSON(ctx context.Context, group uint32, kind commands.Kind, body any) (logentry.Result, error) {
	command, err := commands.Encode(kind, body)
	if err != nil {
		return logentry.Result{}, err
	}
	r, err := p.Propose(ctx, group, command)
	return r, cmp.Or(err, r.Err)
}

// proposeCatalog proposes a change of the catalog.
func (p *proposer) proposeCatalog(ctx context.Context, kind commands.Kind, body any) error {
	_, err := p.proposeJSON(ctx, catalog.MetaGroup, kind, body)
	return err
}

// proposeDeletion proposes a command that deletes something from the catalog, and reports whether
// there was anything to delete.
func (p *proposer) proposeDeletion(ctx context.Context, kind commands.Kind, body any) (existed bool, err error) {
	r, err := p.proposeJSON(ctx, catalog.MetaGroup, kind, body)
	existed, _ = r.Value.(bool)
	return existed, err
}

// Propose sends a command that the owner of the DB applies itself, such as one of the scheduler. It
// returns an error with CodeUpgrade if the version in the command's first byte is not active yet.
func (db *DB) Propose(ctx context.Context, group uint32, command []byte) (logentry.Result, error) {
	return db.log.Propose(ctx, group, command)
}
