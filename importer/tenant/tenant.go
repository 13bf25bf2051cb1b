// Package tenant does the work of vectord tenant: it exports, restores and erases the data of one
// tenant. Its errors and notes name the flags of these commands.
package tenant

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer"
	"github.com/vectord/vectord/importer/internal/transfer"
	"github.com/vectord/vectord/importer/table"
	"github.com/vectord/vectord/internal/durable"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/terminal"
)

// Data stands for the data of one tenant, in all collections and teams. The client's key must have
// the permission to manage the server.
type Data struct {
	Name   string
	Client func(attempts int) (*client.Client, error) // as in importer.Options
	// TextFields has, by the names of vectors, the payload keys whose texts a restore embeds again if
	// the collection has another model than the file. Without its key, such a file is refused. The
	// name "" also stands for a collection's only vector.
	TextFields map[string]string
}

// The folder of an export has these files, and one with the suffix for each collection.
const (
	manifestFile     = "tenant.json"
	tasksFile        = "tasks.jsonl"
	statesFile       = "states.jsonl"
	collectionSuffix = ".parquet"
)

// manifest is written last, so it marks a complete export.
type manifest struct {
	Tenant      string             `json:"tenant"`
	Collections []string           `json:"collections"`
	Tasks       int                `json:"tasks"`
	States      int                `json:"states,omitempty"`
	Queues      []exportedQueue    `json:"queues,omitempty"`
	Schedules   []exportedSchedule `json:"schedules,omitempty"`
}

// usesQueues reports whether the export has tasks, states, schedules or examples.
func (m *manifest) usesQueues() bool { return m.Tasks+m.States+len(m.Schedules)+m.examples() != 0 }

// session is a running command.
type session struct {
	*Data
	Ctx            context.Context
	Stdout, Stderr io.Writer

	server  *client.Client
	found   bool                // it has deleted something
	warned  map[api.TaskID]bool // see reviewStopped
	folders []string            // temporary ones, see removeFolders

	knownParts []part // at the beginning of an erasure, see ownConversations
}

// begin connects to the server for one command.
func (t *Data) begin(ctx context.Context, stdout, stderr io.Writer) (*session, error) {
	if err := api.CheckTenant(t.Name); err != nil {
		return nil, err
	}
	server, err := t.Client(transfer.Attempts)
	if err != nil {
		return nil, err
	}

	ctx = reqctx.Unrestricting(ctx) // with a lesser key, requests then fail instead of missing some data
	return &session{
		Data:   t,
		Ctx:    transfer.ShowRetries(ctx, stderr),
		Stdout: stdout,
		Stderr: stderr,
		server: server,
		warned: map[api.TaskID]bool{},
	}, nil
}

// part says where a collection may have points of the tenant.
type part struct {
	collection string
	field      string         // the tenant field; empty: there is none
	filter     *api.Filter    // on that field
	keys       []api.ShardKey // all of the collection
	own        *api.ShardKey  // nil: the tenant has no key of its own
}

// parts returns the collections that can tell the tenant's points apart. It names the others in
// notes, because the operator may believe that they have tenants.
func (s *session) parts(notes io.Writer) (parts []part, err error) {
	names, err := s.server.Collections().List(s.Ctx)
	if err != nil {
		return nil, err
	}

	var skipped []string
	for _, name := range names {
		p, err := s.partOf(name)
		switch {
		case client.StatusOf(err) == http.StatusNotFound: // it has just been deleted
		case err != nil:
			return nil, fmt.Errorf("collection %q: %w", name, err)
		case p.filter != nil || p.own != nil:
			parts = append(parts, p)
		default:
			skipped = append(skipped, name)
		}
	}

	if len(skipped) > 0 {
		fmt.Fprintf(notes, "skipping %s without a tenant field or a shard key of the tenant: %.500s\n",
			terminal.Counted(len(skipped), "collection"), terminal.Printable(strings.Join(skipped, ", ")))
	}
	return parts, nil
}

// partOf finds out how a collection tells the tenant's points apart.
func (s *session) partOf(collection string) (p part, err error) {
	info, err := s.server.Collections().Info(s.Ctx, collection)
	if err != nil {
		return p, err
	}
	p.collection = collection

	fields := transfer.TenantFields(transfer.IndexesOf(&info))
	if len(fields) > 1 {
		return p, fmt.Errorf("it cannot tell tenants apart, because each of %q has an index with is_tenant: keep it on one of them", fields)
	}
	if len(fields) == 1 {
		p.field = fields[0]
		p.filter = api.FieldIs(p.field, s.Name)
	}

	p.keys, err = s.server.Collections().ShardKeys(s.Ctx, collection)
	if err != nil {
		return p, err
	}
	for _, key := range api.TenantKeys(s.Name) {
		shared := p.filter != nil && key.Name == api.SharedShardKey
		if shared || !slices.Contains(p.keys, key) {
			continue
		}
		if p.own != nil {
			return p, fmt.Errorf("both of the shard keys %s and %s stand for the tenant: delete one of them", p.own, key)
		}
		p.own = &key
	}

	return p, s.checkOwner(p)
}

// checkOwner returns an error if some points have no clear owner. An export would miss them, or an
// erasure would take them from others.
func (s *session) checkOwner(p part) error {
	if p.filter == nil {
		return nil
	}

	several := api.Condition{Field: &api.FieldCondition{Key: p.field, ValuesCount: &api.CountRange{GT: new(api.Count(1))}}}
	shared := &api.Filter{Must: append([]api.Condition{several}, p.filter.Must...)}
	n, err := s.server.Points().Count(s.Ctx, p.collection, api.CountRequest{Filter: shared})
	if err != nil {
		return err
	}
	if n > 0 {
		return fmt.Errorf("the tenant shares %s with others: give each point one value in %q", terminal.Counted(n, "point"), p.field)
	}
	if p.own == nil {
		return nil
	}

	foreign := &api.Filter{MustNot: p.filter.Must}
	n, err = s.server.Points().Count(s.Ctx, p.collection, api.CountRequest{Filter: foreign, ShardKeys: transfer.OnlyKey(*p.own)})
	if err != nil {
		return err
	}
	if n > 0 {
		return fmt.Errorf("shard key %s has %s without the tenant in %q: set it there, or remove is_tenant from that index if it names no tenants",
			p.own, terminal.Counted(n, "point"), p.field)
	}
	return nil
}

// count returns the number of the tenant's points in all keys.
func (s *session) count(p part) (int, error) {
	var r api.CountRequest
	switch {
	case p.filter != nil:
		r.Filter = p.filter
	case p.own != nil:
		r.ShardKeys = transfer.OnlyKey(*p.own)
	default:
		return 0, nil
	}
	return s.server.Points().Count(s.Ctx, p.collection, r)
}

// Export writes the tenant's points, tasks and states to a new folder.
func (t *Data) Export(ctx context.Context, dir string, stdout, stderr io.Writer) error {
	s, err := t.begin(ctx, stdout, stderr)
	if err != nil {
		return err
	}
	parts, err := s.parts(stderr)
	if err != nil {
		return err
	}

	if entries, _ := os.ReadDir(dir); len(entries) > 0 { // MkdirAll reports other errors
		return fmt.Errorf("%s is not empty; choose another folder", dir)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}

	m := manifest{Tenant: t.Name, Collections: []string{}}
	for _, p := range parts {
		if err := s.exportPart(p, dir, &m); err != nil {
			return fmt.Errorf("collection %q: %w", p.collection, err)
		}
	}

	// The states come last, so that none is older than the steps of its task.
	tasksPath, statesPath := filepath.Join(dir, tasksFile), filepath.Join(dir, statesFile)
	if err := exportLines(tasksPath, &m, s.exportTasks); err != nil {
		return err
	}
	if err := exportLines(statesPath, &m, s.exportStates); err != nil {
		return err
	}

	manifestPath := filepath.Join(dir, manifestFile)
	fmt.Fprintf(stdout, "%s written to %s\n", terminal.Counted(m.Tasks, "task"), tasksPath)
	if m.States > 0 {
		fmt.Fprintf(stdout, "%s written to %s\n", terminal.Counted(m.States, "state"), statesPath)
	}
	if len(m.Schedules) > 0 {
		fmt.Fprintf(stdout, "%s written to %s\n", terminal.Counted(len(m.Schedules), "schedule"), manifestPath)
	}
	if n := m.examples(); n > 0 {
		fmt.Fprintf(stdout, "%s written to %s\n", countedExamples(n), manifestPath)
	}
	if len(m.Collections) == 0 && !m.usesQueues() {
		fmt.Fprintf(stderr, "warning: the server has no data of tenant %q\n", t.Name)
	}
	return transfer.SaveJSON(manifestPath, &m)
}

// exportLines writes a file with the function export.
func exportLines(path string, m *manifest, export func(io.Writer, *manifest) error) error {
	return durable.ReplaceFile(durable.OS, path, path+transfer.PartialSuffix, func(f durable.File) error {
		out := bufio.NewWriter(f)
		if err := export(out, m); err != nil {
			return err
		}
		return out.Flush()
	})
}

// exportPart writes the file for a part and adds it to the manifest, if the tenant has points or a
// shard key there. The settings of other collections are none of the tenant's business.
func (s *session) exportPart(p part, dir string, m *manifest) error {
	if scratchName.MatchString(p.collection) {
		return nil
	}
	n, err := s.count(p)
	if err != nil {
		return err
	}
	if n == 0 && p.own == nil {
		return nil
	}

	m.Collections = append(m.Collections, p.collection)
	return s.exportOf(p, dir, p.collection).Run(s.Ctx, s.Stdout, s.Stderr)
}

// exportOf returns the export of a part into the file for a collection.
func (s *session) exportOf(p part, dir, collection string) *importer.Export {
	e := &importer.Export{
		File:       filepath.Join(dir, collection+collectionSuffix),
		Collection: p.collection,
		Filter:     p.filter,
		Client:     s.Client,
		OwnKey:     p.own,
	}
	if p.filter == nil {
		e.Collection = api.OfTenant(p.collection, s.Name)
	}
	return e
}

// RestoreOptions say what Restore does with the points of an export.
type RestoreOptions struct {
	Replace   bool // first delete the tenant's points; otherwise it must have none
	TasksOnly bool // leave them out
	// Collections limits the restore to the points of these collections; empty: it covers everything.
	Collections []string
}

// Restore imports the collections of an export as the tenant's parts, and then its states and
// tasks. It creates the missing collections, shard keys and queues. It never changes a task or a
// state that the server has.
func (t *Data) Restore(ctx context.Context, dir string, o RestoreOptions, stdout, stderr io.Writer) (err error) {
	s, err := t.begin(ctx, stdout, stderr)
	if err != nil {
		return err
	}
	m, err := readManifest(dir, t.Name)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.removeFolders()) }()

	// Check the points and the tasks before anything is written.
	collections, err := o.choose(m.Collections)
	if err != nil {
		return err
	}
	if err := s.checkTextFields(dir, collections...); err != nil {
		return err
	}
	var parts []restoredPart
	for _, name := range collections {
		p, err := s.prepareRestore(dir, name, o.Replace)
		if err != nil {
			return fmt.Errorf("collection %q: %w", name, err)
		}
		parts = append(parts, p)
	}

	if onlyPoints := len(o.Collections) > 0; onlyPoints {
		return s.restoreParts(o.Replace, parts...)
	}

	file, err := os.Open(filepath.Join(dir, tasksFile))
	if err != nil {
		return err
	}
	defer file.Close()
	tasks, err := s.checkTasks(file, &m)
	if err != nil {
		return err
	}

	if err := eachExportedState(dir, &m, tasks.checkState); err != nil {
		return err
	}

	// The tasks come last, because their agents may need the points and the states.
	if err := s.restoreParts(o.Replace, parts...); err != nil {
		return err
	}
	if !m.usesQueues() {
		return nil
	}
	if err = tasks.restoreStates(dir, &m); err == nil {
		err = tasks.run()
	}
	if err != nil {
		return fmt.Errorf("%w; to try again, use --tasks-only", err)
	}
	return nil
}

// choose returns the collections of an export that the restore covers.
func (o *RestoreOptions) choose(exported []string) (chosen []string, err error) {
	for _, name := range o.Collections {
		if !slices.Contains(exported, name) {
			return nil, fmt.Errorf("the export has no collection %q, only %q", name, exported)
		}
	}
	if o.TasksOnly {
		return nil, nil
	}

	for _, name := range exported {
		if len(o.Collections) == 0 || slices.Contains(o.Collections, name) {
			chosen = append(chosen, name)
		}
	}
	return chosen, nil
}

// restoredPart is a checked import, and the part that it replaces.
type restoredPart struct {
	part
	from *importer.Options
}

// restoreParts imports the parts. With replace, it first deletes the tenant's points in each.
func (s *session) restoreParts(replace bool, parts ...restoredPart) error {
	advice := "add --replace"
	if replace {
		advice = "repeat the command"
	}

	for _, p := range parts {
		if err := s.restorePart(p, replace); err != nil {
			return fmt.Errorf("collection %q: %w; to try again, %s", p.from.Collection, err, advice)
		}
	}
	return nil
}

func (s *session) restorePart(p restoredPart, replace bool) error {
	if replace {
		if err := s.deletePoints(p.part); err != nil {
			return err
		}
	}
	return p.from.Restore(s.Ctx, s.Stdout, io.Discard)
}

// restoreBatch is the number of points in a request of a restore.
const restoreBatch = 256

// importOf returns the import that restores a collection. It writes in the order of the file, so a
// point in a tenant's own key replaces its older version from the shared key.
func (s *session) importOf(dir, collection string) *importer.Options {
	return &importer.Options{
		Files:       []string{filepath.Join(dir, collection+collectionSuffix)},
		Collection:  api.OfTenant(collection, s.Name),
		Client:      s.Client,
		Create:      true,
		Batch:       restoreBatch,
		Concurrency: 1,
	}
}

func readManifest(dir, tenant string) (m manifest, err error) {
	if info, err := os.Stat(dir); err == nil && !info.IsDir() {
		return m, fmt.Errorf("%s is no folder; for a backup or a snapshot, use vectord restore --collection %s", dir, api.OfTenant("NAME", tenant))
	}

	text, err := os.ReadFile(filepath.Join(dir, manifestFile))
	if err == nil {
		err = json.Unmarshal(text, &m)
	}
	if err != nil {
		return m, fmt.Errorf("%s is no complete export of a tenant: %w", dir, err)
	}

	if m.Tenant != tenant { // the ids of its documents and messages depend on its name
		return m, fmt.Errorf("%s has the data of tenant %q, who must keep this name", dir, m.Tenant)
	}
	for _, name := range m.Collections {
		if err := api.CheckCollectionName(name); err != nil {
			return m, fmt.Errorf("%s: %w", manifestFile, err)
		}
	}
	return m, nil
}

// prepareRestore reads a whole file and compares it with its collection, so that nothing is deleted
// for a file that does not fit.
func (s *session) prepareRestore(dir, collection string, replace bool) (p restoredPart, err error) {
	p.part, err = s.partOf(collection)
	if err != nil && client.StatusOf(err) != http.StatusNotFound { // the restore creates a missing one
		return p, err
	}

	n, err := s.count(p.part)
	if err != nil {
		return p, err
	}
	if n > 0 && !replace {
		return p, fmt.Errorf("the tenant has %s there; --replace deletes them first", terminal.Counted(n, "point"))
	}

	dir, err = s.withPresentModels(dir, collection)
	if err != nil {
		return p, err
	}
	p.from = s.importOf(dir, collection)

	dry := *p.from
	dry.DryRun = true
	if err := dry.Restore(s.Ctx, io.Discard, s.Stderr); err != nil {
		return p, err
	}
	return p, s.checkIDsFree(p.part, p.from.Files)
}

// checkIDsFree returns an error if the tenant will share its ids with others, and one of them has
// an id of the files.
func (s *session) checkIDsFree(p part, files []string) error {
	shared := api.ShardKey{Name: api.SharedShardKey}
	keyed := len(p.keys) > 0
	hasSharedPlace := !keyed || slices.Contains(p.keys, shared)
	sharesIDs := p.filter != nil && p.own == nil && hasSharedPlace
	if !sharesIDs {
		return nil
	}

	t, err := table.Open(files, table.Options{})
	if err != nil {
		return err
	}
	defer t.Close()

	exported, _ := t.Settings() // the dry run has reported the error
	getsKeyBack := keyed && exported != nil && transfer.OwnKey(exported.Keys, s.Name) >= 0
	if getsKeyBack {
		return nil
	}

	for {
		ids, err := readIDs(t, restoreBatch)
		if err != nil {
			return err
		}

		r := api.CountRequest{Filter: &api.Filter{Must: []api.Condition{{HasID: &ids}}, MustNot: p.filter.Must}}
		if keyed {
			r.ShardKeys = transfer.OnlyKey(shared)
		}
		taken, err := s.server.Points().Count(s.Ctx, p.collection, r)
		if err != nil {
			return err
		}
		if taken > 0 {
			return errors.New("other tenants have some of its ids: it needs a collection with a shard key of its own")
		}

		if len(ids) < restoreBatch {
			return nil
		}
	}
}

// readIDs returns the ids of the next n rows, or fewer at the end of the table.
func readIDs(t *table.Table, n int) ([]api.PointID, error) {
	ids := make([]api.PointID, 0, n)
	for range n {
		row, err := t.NextRow()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		ids = append(ids, row.Point.ID)
	}
	return ids, nil
}
