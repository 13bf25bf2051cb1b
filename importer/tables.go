package importer

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer/folder"
	"github.com/vectord/vectord/importer/internal/transfer"
	"github.com/vectord/vectord/importer/table"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/terminal"
)

// dryRunErrorsMax is how many bad rows a dry run prints.
const dryRunErrorsMax = 10

// tableImport is a running import of tables or vectors.
type tableImport struct {
	*Options
	*session
	server *client.Client
	table  *table.Table
	access access // set by findTarget

	// Only a table of texts has these two.
	sources map[string]string // by path, see sourceOf
	names   map[string]bool   // the documents of the good rows so far
}

// target is the collection of an import, before anything is written.
type target struct {
	table.Settings
	exists  bool
	points  int
	labels  transfer.PassageLabels
	present map[string]api.FieldSchema // the payload indexes that it has already
	// missingKeys are the shard keys to create, after the collection unless that exists.
	missingKeys []table.Key
}

// importTable checks all that it can before the first write: the flags, the mapping of the columns,
// the collection and the ids.
func (o *Options) importTable(s *session) (err error) {
	if err := api.CheckCollectionOrPart(o.Collection); err != nil {
		return err
	}
	im := &tableImport{Options: o, session: s}
	if im.server, err = o.connect(); err != nil {
		return err
	}
	if im.table, err = table.Open(o.Files, o.columns()); err != nil {
		if errors.Is(err, table.ErrNoVector) && folder.MayHoldSettings(o.Files[0]) {
			return fmt.Errorf("%w; --all reads the whole file as a document", err)
		}
		return err
	}
	defer im.table.Close()
	if err := im.checkFlags(); err != nil {
		return err
	}
	if o.DryRun {
		return im.dryRun()
	}
	if o.SkipBadRows != "" {
		skipped := &skippedRows{path: o.SkipBadRows}
		defer func() { err = errors.Join(err, skipped.close()) }()
		im.table.Skip = skipped.add
	}
	if im.table.HasTexts() {
		return im.storeTexts()
	}
	return im.storePoints()
}

// checkFlags refuses the flags that would have no effect on this table, or would do harm.
func (im *tableImport) checkFlags() error {
	if existing, err := os.Stat(im.SkipBadRows); err == nil {
		isInput := slices.ContainsFunc(append([]string{im.Columns.Lines}, im.Files...), func(path string) bool {
			input, err := os.Stat(path)
			return err == nil && os.SameFile(input, existing)
		})
		if isInput || !im.Resume && existing.Mode().IsRegular() {
			return fmt.Errorf("--skip-bad-rows: %s exists; choose another name", im.SkipBadRows)
		}
	}
	if !im.table.HasTexts() {
		if im.FirstID != nil && !im.table.Numbered() {
			return errors.New("--first-id: the rows have ids; --number-rows numbers them instead")
		}
		if im.Prune {
			return errors.New("--prune needs a folder, or a table of texts; this table has vectors")
		}
		if im.Prefix != "" {
			return errors.New("--prefix names documents, but this table has vectors")
		}
		return nil
	}
	if im.Resume || im.FirstID != nil || im.Distance != "" {
		return errors.New("the table has texts and no vectors, so --resume, --first-id and --distance do not apply; " +
			"importing it again embeds only what is missing")
	}
	for _, flag := range []string{"batch", "concurrency", "ignore-model"} {
		if slices.Contains(im.Given, flag) {
			return fmt.Errorf("the table has texts and no vectors, so --%s does not apply", flag)
		}
	}
	paths := map[string]string{}
	im.sources = map[string]string{}
	for _, path := range im.Files {
		if other, taken := paths[filepath.Base(path)]; taken {
			return fmt.Errorf("the rows of %s and %s would get the same names: rename one of the files", other, path)
		}
		paths[filepath.Base(path)] = path
		source, err := sourceOf(path)
		if err != nil {
			return err
		}
		im.sources[path] = source
	}
	im.names = map[string]bool{}
	im.table.Check = func(r table.Row) error {
		d := im.documentOf(r)
		if err := d.Check(); err != nil {
			return err
		}
		im.names[d.Name] = true
		return nil
	}
	return nil
}

// findTarget returns the collection, or the settings with which --create creates it.
func (im *tableImport) findTarget() (*target, error) {
	t, err := im.findCollection()
	if err != nil {
		return nil, err
	}
	im.table.Params = &t.Config.Params
	if im.access, err = accessOf(im.Ctx, im.server); err != nil && !im.DryRun { // a dry run needs no server
		return nil, err
	}
	_, tenant, _ := api.SplitTenant(im.Collection)
	if tenant = cmp.Or(tenant, im.access.Tenant); tenant != "" && !im.restores { // a restore has checked the name
		im.table.Check = func(r table.Row) error { return refuseForeignDocument(r.Point, tenant) }
	}
	return t, im.planKeys(t)
}

// tenantRevision matches the revision in the payloads of a tenant's document.
var tenantRevision = regexp.MustCompile(`"revision": ?"` + api.TenantRevisionPrefix + `[0-9a-f]{32}"`)

// refuseForeignDocument returns an error for the points of another tenant's document. Their ids
// derive from that tenant's name, so searches would ignore them.
func refuseForeignDocument(p api.Point, tenant string) error {
	if p.ID.IsUUID() && !p.ID.FreeFor(tenant) && tenantRevision.Match(p.Payload) {
		return fmt.Errorf("it belongs to a document of another tenant, so %q would never find it: import the original files instead", tenant)
	}
	return nil
}

func (im *tableImport) findCollection() (*target, error) {
	info, err := im.server.Collections().Info(im.Ctx, im.Collection)
	if api.CodeOf(err) == api.CodeNoTenantKey && im.Create {
		info, err = im.server.Collections().Info(im.Ctx, im.wholeCollection())
		info.Points = 0
	}
	reached := true
	switch {
	case err == nil:
		t := &target{Settings: table.Settings{Config: info.Config}, exists: true, points: info.Points, present: indexesOf(&info)}
		if err := im.checkDistance(t); err != nil {
			return nil, err
		}
		if im.Create {
			t.Indexes = im.missingIndexes(t)
		}
		return t, im.checkModels(t)
	case client.StatusOf(err) == 0 && im.DryRun && im.Ctx.Err() == nil:
		fmt.Fprintf(im.Stderr, "the rows are not compared with the collection: %v\n", err)
		reached = false
	case client.StatusOf(err) != http.StatusNotFound:
		return nil, err
	case !im.Create && !im.DryRun:
		return nil, fmt.Errorf("%w; --create creates it", err)
	}
	exported, err := im.table.Settings()
	if err != nil {
		return nil, err
	}
	if exported != nil {
		// The target may be a single server. Its operator decides how many copies there are.
		exported.Config.Params.ReplicationFactor, exported.Config.Params.WriteConsistencyFactor = 1, 1
		if !im.IgnoreModel {
			if err := exported.Config.SetModels(exported.Models); err != nil {
				return nil, fmt.Errorf("the settings of %s: %w", im.Files[0], err)
			}
		}
		t := &target{Settings: *exported}
		if err := im.checkDistance(t); err != nil || !reached {
			return t, err
		}
		return t, im.noteAbsentModels(t)
	}
	distance, err := im.distance()
	if err != nil {
		return nil, err
	}
	config, err := im.table.Config(distance)
	return &target{Settings: table.Settings{Config: config}}, err
}

// missingIndexes returns the payload indexes of an export that an existing collection lacks.
// Memories and documents need theirs. The collection keeps its own way to tell tenants apart.
func (im *tableImport) missingIndexes(t *target) map[string]api.FieldSchema {
	exported, _ := im.table.Settings() // planKeys reports the error
	missing := maps.Clone(cmp.Or(exported, &table.Settings{}).Indexes)
	for _, field := range slices.Concat(tenantFields(missing), slices.Collect(maps.Keys(t.present))) {
		delete(missing, field)
	}
	return missing
}

func (im *tableImport) distance() (api.Distance, error) {
	if im.Distance == "" {
		return api.Cosine, nil
	}
	distance, err := ParseDistance(im.Distance)
	if err != nil {
		return 0, fmt.Errorf("--distance: %w", err)
	}
	return distance, nil
}

func (im *tableImport) checkDistance(t *target) error {
	distance, err := im.distance()
	if err != nil || im.Distance == "" {
		return err
	}
	for _, v := range t.Config.Params.Vectors {
		if v.Distance != distance {
			return fmt.Errorf("--distance is %v, collection %q has %v", distance, im.Collection, v.Distance)
		}
	}
	return nil
}

// checkNumbers keeps numbered rows from replacing the points of another file.
func (im *tableImport) checkNumbers(t *target) error {
	if !im.table.Numbered() || im.FirstID != nil || im.Resume || t.points == 0 {
		return nil
	}
	last, found, err := lastNumber(im.Ctx, im.server, im.Collection)
	if err != nil || !found {
		return err
	}
	if state, err := im.newState(); err == nil && state.resume() == nil {
		return fmt.Errorf("an import of %s was interrupted: add --resume to continue it, or --first-id 0 to start over", im.Files[0])
	}
	return fmt.Errorf("the rows have no ids, and collection %q has points with numbers up to %d: "+
		"--first-id %d adds the rows, and --first-id 0 replaces points", im.Collection, last, last+1)
}

// lastNumber returns the largest id that is a number. A scroll only ascends, so it bisects.
func lastNumber(ctx context.Context, server *client.Client, collection string) (last uint64, found bool, err error) {
	for low, high := uint64(0), uint64(math.MaxUint64); low <= high; {
		middle := low + (high-low)/2
		id, err := firstIDFrom(ctx, server, collection, nil, middle)
		switch {
		case err != nil:
			return 0, false, err
		case id != nil && !id.IsUUID():
			last, found, low = id.Number(), true, id.Number()+1
			if last == math.MaxUint64 {
				return last, true, nil
			}
		case middle == 0:
			return 0, false, nil
		default:
			high = middle - 1
		}
	}
	return last, found, nil
}

// firstIDFrom returns the first id from a number on, or nil. UUIDs come after all numbers.
func firstIDFrom(ctx context.Context, server *client.Client, collection string, f *api.Filter, number uint64) (*api.PointID, error) {
	page, err := server.Points().Scroll(ctx, collection, api.ScrollRequest{Filter: f, Offset: new(api.NumberID(number)), Limit: 1})
	if err != nil || len(page.Points) == 0 {
		return nil, err
	}
	return &page.Points[0].ID, nil
}

// wholeCollection returns the name of the collection without a tenant.
func (im *tableImport) wholeCollection() string {
	name, _, _ := api.SplitTenant(im.Collection)
	return name
}

// planKeys decides what becomes of the rows' shard keys, and which keys the collection lacks.
func (im *tableImport) planKeys(t *target) error {
	exported, err := im.table.Settings()
	if err != nil {
		return err
	}
	keys := cmp.Or(exported, &table.Settings{}).Keys
	_, tenant, ofTenant := api.SplitTenant(im.Collection)
	keyed := t.Config.Params.ShardingMethod == api.ShardingCustom
	switch {
	case (ofTenant || !keyed) && len(keys) > 1 && !im.restores && !slices.Contains(im.Columns.Ignore, "shard_key"):
		return fmt.Errorf("the export has %d shard keys, whose equal ids would replace each other in %q: "+
			"name a new collection and add --create; --ignore shard_key imports anyway", len(keys), im.Collection)
	case !keyed:
		return nil
	case ofTenant:
		t.missingKeys, err = im.missingKeyOf(tenant, t, keys)
		return err
	case !im.table.ReadKeys(exported) && !im.table.Empty():
		return fmt.Errorf("collection %q has shard keys, and the rows have no column shard_key: name one, as in --collection %s",
			im.Collection, api.OfTenant(im.Collection, "acme"))
	}
	var existing []api.ShardKey
	if t.exists {
		existing, err = im.server.Collections().ShardKeys(im.Ctx, im.Collection)
	}
	t.missingKeys = slices.DeleteFunc(keys, func(k table.Key) bool { return slices.Contains(existing, k.Key) })
	return err
}

// missingKeyOf returns the shard key to create for a tenant, if any. A restore gives the tenant the
// key that it had in the export, even if it could use the shared one.
func (im *tableImport) missingKeyOf(tenant string, t *target, exported []table.Key) ([]table.Key, error) {
	_, err := im.server.Collections().Info(im.Ctx, im.Collection)
	homeless := client.StatusOf(err) == http.StatusNotFound
	shared := slices.IndexFunc(exported, func(k table.Key) bool { return k.Key.Name == api.SharedShardKey })
	switch own := ownKey(exported, tenant); {
	case own >= 0 && homeless:
		return exported[own : own+1], nil
	case own >= 0 && im.restores:
		existing, err := im.server.Collections().ShardKeys(im.Ctx, im.wholeCollection())
		if slices.ContainsFunc(api.TenantKeys(tenant), func(k api.ShardKey) bool { return slices.Contains(existing, k) }) {
			return nil, nil
		}
		return exported[own : own+1], err
	case shared >= 0 && homeless && len(tenantFields(t.Indexes))+len(tenantFields(t.present)) > 0:
		return exported[shared : shared+1], nil
	case homeless:
		return []table.Key{{Key: api.ShardKey{Name: tenant}}}, nil
	}
	return nil, nil
}

// ownKey returns the position of a tenant's own key, or -1.
func ownKey(keys []table.Key, tenant string) int {
	return slices.IndexFunc(keys, func(k table.Key) bool { return slices.Contains(api.TenantKeys(tenant), k.Key) })
}

// create creates what the target lacks.
func (im *tableImport) create(t *target) error {
	collections, name := im.server.Collections(), im.wholeCollection()
	if !t.exists {
		if name != im.Collection && t.Config.Params.ShardingMethod == "" && len(tenantFields(t.Indexes)) == 0 {
			t.Indexes = maps.Collect(maps.All(t.Indexes)) // it may be nil
			t.Indexes[api.DefaultTenantField] = api.TenantFieldSchema()
		}
		if err := collections.Create(im.Ctx, name, t.Config); err != nil {
			return err
		}
	}
	for _, field := range slices.Sorted(maps.Keys(t.Indexes)) {
		if _, err := collections.CreateFieldIndex(im.Ctx, name, field, t.Indexes[field], true); err != nil {
			return fmt.Errorf("payload index on %q: %w", field, err)
		}
	}
	for _, k := range t.missingKeys {
		if err := collections.CreateShardKey(im.Ctx, name, api.NewShardKey{Key: k.Key, Shards: k.Shards}); err != nil {
			return fmt.Errorf("shard key %s: %w", k.Key, err)
		}
	}
	return nil
}

func (im *tableImport) storePoints() error {
	state, err := im.openState()
	if err != nil {
		return err
	}
	t, err := im.findTarget()
	if err != nil {
		return err
	}
	if err := im.checkNumbers(t); err != nil {
		return err
	}
	if !t.exists && state.Points > 0 {
		return fmt.Errorf("--resume: collection %q is gone; start over without --resume", im.Collection)
	}
	if exported, _ := im.table.Settings(); exported != nil && im.Create { // findTarget has reported the error
		im.Ctx = im.access.unrestricted(im.Ctx) // the points were within the limits when they were written
	} else {
		im.Batch = min(im.Batch, batchLimit(t.Config.StrictMode))
	}
	if err := im.create(t); err != nil {
		return err
	}
	if im.table.Empty() {
		fmt.Fprintf(im.Stdout, "%s in collection %q; the export has none\n", terminal.Counted(t.points, "point"), im.Collection)
		return nil
	}
	im.describeVectors()
	skipped := state.Points
	report, err := im.load(t, state)
	if err != nil {
		return err
	}
	readInfo := func() (api.CollectionInfo, error) { return im.server.Collections().Info(im.Ctx, im.Collection) }
	info, err := readInfo()
	if err != nil {
		return fmt.Errorf("all points were written, but counting them failed: %w", err)
	}
	written := int(report.Points - skipped)
	fmt.Fprintf(im.Stdout, "%s in collection %q; %d written in %.1f s (%.0f/s)\n", terminal.Counted(info.Points, "point"),
		im.Collection, written, report.Seconds, float64(written)/report.Seconds)
	if missing := t.points + written - info.Points; missing > 0 && !im.Resume {
		fmt.Fprintf(im.Stdout, "%s replaced a point with the same id, or had expired\n", terminal.Counted(missing, "row"))
	}
	im.reportRows()
	im.noteAssumedModels(t, info.Models)
	if im.Wait {
		if err := awaitGreen(im.Ctx, im.Stderr, readInfo); err != nil {
			return fmt.Errorf("all points were written, but not all may be indexed: %w", err)
		}
	} else if info.Status == api.StatusYellow {
		fmt.Fprintf(im.Stderr, "the server is still indexing; searches are fast once \"%s\" says green\n",
			commandLine(im.URL, "collections show", im.Collection))
	}
	return nil
}

// blockedWaitMax is how long a wait bears the statuses grey and red. The server may free memory or
// retry in that time, but it may also need an operator.
const blockedWaitMax = time.Minute

// awaitGreen reads the info of a collection until its status is green.
func awaitGreen(ctx context.Context, stderr io.Writer, read func() (api.CollectionInfo, error)) error {
	bar := terminal.NewProgress(stderr)
	defer bar.Clear()
	for working := time.Now(); ; {
		info, err := read()
		switch {
		case err != nil || info.Status == api.StatusGreen:
			return err
		case info.Status == api.StatusYellow:
			working = time.Now()
		case time.Since(working) >= blockedWaitMax:
			return fmt.Errorf("the collection stays %s: %s", info.Status, cmp.Or(info.Problem, "the server needs a higher --memory-limit"))
		}
		bar.Show(fmt.Sprintf("%s indexed; the collection is still %s", terminal.Counted(info.IndexedVectors, "vector"), info.Status))
		if service.Sleep(ctx, waitPollInterval) != nil {
			return ctx.Err()
		}
	}
}

// batchLimit returns how many points a strict mode accepts in one write.
func batchLimit(m *api.StrictMode) int {
	unlimited := new(api.MaxBatchPoints)
	if m == nil || m.Enabled == nil || !*m.Enabled {
		return *unlimited
	}
	return max(min(*cmp.Or(m.UpsertMaxBatchSize, unlimited), *cmp.Or(m.WriteRateLimit, unlimited)), 1)
}

// describeVectors says which columns become vectors, because any list of numbers may pass for one.
func (im *tableImport) describeVectors() {
	for column, name := range im.table.VectorColumns() {
		line := fmt.Sprintf("column %q is the vector", column)
		if name != "" {
			line += fmt.Sprintf(" %q", name)
		}
		if v, ok := im.table.Params.Vectors[name]; ok {
			line += ", of size " + strconv.Itoa(v.Size)
		}
		fmt.Fprintln(im.Stderr, line)
	}
}

// load writes the points, and keeps the progress in state.
func (im *tableImport) load(t *target, state *importState) (LoadReport, error) {
	if state.Points > 0 {
		fmt.Fprintf(im.Stderr, "continuing after %d points\n", state.Points)
	}
	skipped := state.Points
	begin := time.Now()
	bar := terminal.NewProgress(im.Stderr)
	saved := begin
	var saveErr error // the first error in saving the progress; the import continues without saving
	load := Load{Client: im.server, Collection: im.Collection, Batch: im.Batch, Concurrency: im.Concurrency, Skip: skipped,
		Acknowledged: func(n uint64) {
			state.Points = n
			if now := time.Now(); now.Sub(saved) >= transfer.SaveInterval && saveErr == nil {
				saved, saveErr = now, state.save()
				if saveErr != nil {
					bar.Clear()
					fmt.Fprintf(im.Stderr, "warning: the progress cannot be saved for --resume: %v\n", saveErr)
				}
			}
			bar.Show(fmt.Sprintf("%s %d points, %.0f/s",
				terminal.Bar(im.table.Share()), n, float64(n-skipped)/time.Since(begin).Seconds()))
		}}
	rows := &watchedReader{table: im.table, labels: t.labels}
	load.ShardKey = func() *api.ShardKey { return rows.key }
	report, err := load.Run(im.Ctx, rows)
	bar.Clear()
	if err == nil || im.restores {
		return report, errors.Join(err, state.remove())
	}
	if rows.points == 0 && rows.err == nil && im.table.Counts.Bad > 0 {
		return report, fmt.Errorf("all rows are bad; %s says why", im.SkipBadRows)
	}
	// Then the file probably belongs to another collection, and skipping rows would skip all of them.
	if bad, ok := errors.AsType[*table.RowError](rows.err); ok && bad.WrongSize && t.exists && im.table.Counts.Rows == 1 {
		return report, fmt.Errorf("%w; nothing was written: for vectors of this size, name a new collection and add --create", err)
	}
	return report, explainStop(err, state, rows.err)
}

// watchedReader remembers the shard key of a table's last row, and why the table has failed.
type watchedReader struct {
	table  *table.Table
	labels transfer.PassageLabels
	key    *api.ShardKey
	points int
	err    error
}

// Next implements table.Reader.
func (r *watchedReader) Next() (api.Point, error) {
	row, err := r.table.NextRow()
	if err == nil {
		r.points, r.key = r.points+1, row.ShardKey
		row.Point.Payload, err = r.labels.Replace(row.Point.Payload)
	} else if !errors.Is(err, io.EOF) {
		r.err = err
	}
	return row.Point, err
}

// explainStop saves the progress of an import that has failed. It advises --resume only if that can
// work. A repaired file is another file, for which the progress does not count.
func explainStop(err error, state *importState, readErr error) error {
	_, badRow := errors.AsType[*table.RowError](readErr)
	if state.Points == 0 || readErr != nil && !badRow {
		if badRow {
			err = fmt.Errorf("%w; --skip-bad-rows FILE skips such rows", err)
		}
		return errors.Join(fmt.Errorf("%w (after %d points)", err, state.Points), state.remove())
	}
	if saveErr := state.save(); saveErr != nil {
		return fmt.Errorf("%w (after %d points; the progress could not be saved: %w)", err, state.Points, saveErr)
	}
	if badRow {
		return fmt.Errorf("%w (after %d points; add --skip-bad-rows FILE --resume to continue without such rows)", err, state.Points)
	}
	return fmt.Errorf("%w (after %d points; run the same command with --resume to continue)", err, state.Points)
}

// reportRows mentions all that did not arrive as the user may expect.
func (im *tableImport) reportRows() {
	if im.restores { // it writes the points as they were
		return
	}
	counts := im.table.Counts
	if counts.WithoutVector > 0 {
		fmt.Fprintf(im.Stdout, "%s without a vector: filters find such points, searches by vector do not\n",
			terminal.Counted(int(counts.WithoutVector), "row"))
	}
	if counts.Zeros > 0 {
		fmt.Fprintf(im.Stdout, "%s with a vector of only zeros\n", terminal.Counted(int(counts.Zeros), "row"))
	}
	if counts.Bad > 0 && !im.DryRun {
		fmt.Fprintf(im.Stdout, "%s skipped, see %s\n", terminal.Counted(int(counts.Bad), "bad row"), im.SkipBadRows)
	}
	if dropped := im.table.Dropped(); len(dropped) > 0 {
		fmt.Fprintf(im.Stdout, "left out %q, which belong to a response and not to its points\n", dropped)
	}
}

// dryRun prints the mapping, and reads all rows. It fails if the import would.
func (im *tableImport) dryRun() error {
	columns := tabwriter.NewWriter(im.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(columns, "COLUMN\tBECOMES")
	for _, role := range im.table.Roles() {
		fmt.Fprintf(columns, "%s\t%s\n", terminal.Printable(role[0]), role[1])
	}
	if err := columns.Flush(); err != nil {
		return err
	}
	if !im.table.HasTexts() {
		t, err := im.findTarget()
		if err != nil {
			return err
		}
		if err := im.checkNumbers(t); err != nil {
			return err
		}
		im.describe(t)
	} else if err := im.checkSources(); im.unreachable(err) {
		fmt.Fprintf(im.Stderr, "the rows are not compared with the collection: %v\n", err)
	} else if err != nil {
		return err
	}
	im.table.Skip = func(e *table.RowError) error {
		if im.table.Counts.Bad <= dryRunErrorsMax {
			fmt.Fprintln(im.Stderr, e)
		}
		return im.Ctx.Err()
	}
	for im.Ctx.Err() == nil {
		if _, err := im.table.NextRow(); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return err
		}
	}
	counts := im.table.Counts
	fmt.Fprintf(im.Stdout, "%s, %d of them bad; nothing was written\n", terminal.Counted(int(counts.Rows), "row"), counts.Bad)
	im.reportRows()
	switch {
	case im.Ctx.Err() != nil:
		return im.Ctx.Err()
	case counts.Bad > 0 && counts.Bad == counts.Rows:
		return errors.New("all rows are bad")
	case counts.Bad > 0 && im.SkipBadRows == "":
		return errors.New("the import would stop at the first bad row; --skip-bad-rows FILE skips such rows")
	case im.Prune:
		return im.pruneRows(im.newDocumentImport(im.session, im.server))
	}
	return nil
}

func (im *tableImport) describe(t *target) {
	if t.exists {
		fmt.Fprintf(im.Stdout, "\ncollection %q has %s, and\n", im.Collection, terminal.Counted(t.points, "point"))
	} else {
		fmt.Fprintf(im.Stdout, "\n--create gives collection %q\n", im.Collection)
	}
	params := &t.Config.Params
	for _, name := range slices.Sorted(maps.Keys(params.Vectors)) {
		v, kind := params.Vectors[name], api.DenseVector
		if v.Multi != nil {
			kind = api.MultiVector
		}
		fmt.Fprintf(im.Stdout, "  the %v %q: %d components, %v\n", kind, name, v.Size, v.Distance)
	}
	for _, name := range slices.Sorted(maps.Keys(params.SparseVectors)) {
		fmt.Fprintf(im.Stdout, "  the %v %q\n", api.SparseVector, name)
	}
}

// unreachable reports whether err says that the server did not answer.
func (im *tableImport) unreachable(err error) bool {
	_, failed := errors.AsType[*net.OpError](err)
	return failed && im.Ctx.Err() == nil
}

// skippedRows is the file of --skip-bad-rows. The first bad row creates it. A resumed import reads
// all rows again, and so writes the whole file again.
type skippedRows struct {
	path string
	file *os.File
}

func (s *skippedRows) add(row *table.RowError) (err error) {
	if s.file == nil {
		if s.file, err = os.OpenFile(s.path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600); err != nil {
			return fmt.Errorf("--skip-bad-rows: %w", err)
		}
	}
	return json.NewEncoder(s.file).Encode(row)
}

func (s *skippedRows) close() error {
	if s.file == nil {
		return nil
	}
	return s.file.Close()
}

// ParseDistance parses the name of a distance as it is given on the command line. Upper and lower
// case do not matter.
func ParseDistance(s string) (api.Distance, error) {
	if s == "" {
		return 0, fmt.Errorf("metric: empty, expected one of cosine, euclid, dot, manhattan")
	}
	d, err := api.ParseDistance(strings.ToUpper(s[:1]) + strings.ToLower(s[1:]))
	if err != nil {
		return 0, fmt.Errorf("metric %q: expected one of cosine, euclid, dot, manhattan", s)
	}
	return d, nil
}
