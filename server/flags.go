package server

import (
	"cmp"
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/internal/wire"
)

// Flags keeps and evaluates feature flags. Its methods may be called concurrently.
type Flags interface {
	FlagStore
	FlagEvaluator
	wire.Flags
}

// FlagEvaluator evaluates feature flags. It works without other nodes.
type FlagEvaluator interface {
	// Evaluate evaluates a flag for a subject. The attributes are a JSON object that describes the
	// subject, or empty.
	Evaluate(name string, attributes []byte) (api.FlagResult, error)
	EvaluateAll(attributes []byte) ([]api.FlagResult, error) // sorted by name
	// Version returns the version of the last change, and a channel that is closed at the next
	// change.
	Version() (version uint64, next <-chan struct{})
	// Wait returns once this node has the given version, or when ctx ends.
	Wait(ctx context.Context, version uint64) error
}

// FlagStore keeps feature flags.
type FlagStore interface {
	// Put creates or replaces a flag if it has the given revision. nil matches any revision, and 0
	// only a flag that does not exist. by names the author of the change.
	Put(ctx context.Context, name string, flag api.Flag, by string, ifRevision *uint64) (api.FlagInfo, error)
	Delete(ctx context.Context, name, by string, ifRevision *uint64) (existed bool, err error)
	Info(name string) (api.FlagInfo, error)
	Infos() []api.FlagInfo                         // sorted by name
	History(name string) ([]api.FlagChange, error) // the newest change first; also of deleted flags

	// Report counts outcomes for the guards of a flag.
	Report(ctx context.Context, name string, outcomes []api.FlagOutcome) error
}

// flagsAPI serves the routes that manage feature flags. See evaluationAPI for their clients.
type flagsAPI struct {
	flags   FlagStore // nil: the routes refuse
	cluster Forwarder // nil: standalone
}

func (a *flagsAPI) routes() []route {
	return []route{
		{"GET", "/flags", permissionRead, scopeServer, a.offered(a.listFlags)},
		{"GET", "/flags/{flag}", permissionRead, scopeServer, a.offered(ofFlag(a.getFlag))},
		{"PUT", "/flags/{flag}", permissionMaintain, scopeServer, byLeader(a.cluster, a.offered(ofFlag(alsoTakes(rest.ReadFlag, a.putFlag))))},
		{"DELETE", "/flags/{flag}", permissionMaintain, scopeServer, byLeader(a.cluster, a.offered(ofFlag(a.deleteFlag)))},
		{"GET", "/flags/{flag}/history", permissionRead, scopeServer, a.offered(ofFlag(a.getFlagHistory))},
		{"POST", "/flags/{flag}/outcomes", permissionWrite, scopeServer, byLeader(a.cluster, a.offered(ofFlag(alsoTakes(rest.ReadOwn[rest.FlagOutcomes], a.reportOutcomes))))},
	}
}

const noFlags = "feature flags are not offered by this server"

// offered returns h if the server has flags, and otherwise a handler that refuses.
func (a *flagsAPI) offered(h handler) handler {
	return offeredIf(a.flags != nil, noFlags, h)
}

// authorOf says who sends the request, for the history of flags.
func authorOf(r *request) string { return cmp.Or(r.caller.Subject(), r.caller.Credential()) }

func (a *flagsAPI) listFlags(r *request) error {
	return r.json(rest.Flags{Flags: a.flags.Infos()})
}

func (a *flagsAPI) getFlag(r *request, name string) error {
	info, err := a.flags.Info(name)
	return r.versioned(info.Revision, info, err)
}

func (a *flagsAPI) putFlag(r *request, name string, flag api.Flag) error {
	revision, err := r.params.writeCondition()
	if err != nil {
		return err
	}
	info, err := a.flags.Put(r.ctx, name, flag, authorOf(r), revision)
	return r.versioned(info.Revision, info, err)
}

func (a *flagsAPI) deleteFlag(r *request, name string) error {
	revision, err := r.params.ifMatch()
	if err != nil {
		return err
	}
	return r.reply(a.flags.Delete(r.ctx, name, authorOf(r), revision))
}

func (a *flagsAPI) getFlagHistory(r *request, name string) error {
	changes, err := a.flags.History(name)
	return r.reply(rest.FlagHistory{Changes: changes}, err)
}

func (a *flagsAPI) reportOutcomes(r *request, name string, report rest.FlagOutcomes) error {
	return r.done(a.flags.Report(r.ctx, name, report.Outcomes))
}
