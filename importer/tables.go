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

// importTable imports tables or files of vectors. Before the first write, it checks all that it
// can: the flags, the mapping of the columns, the collection and the ids.
func (o *Options) importTable(s *session) (err error) {
	if err := api.CheckCollectionOrPart(o.Collection); err != nil {
		return err
	}
	im := &tableImport{Options: o, session: s}
	im.server, err = o.connect()
	if err != nil {
		return err
	}

	im.table, err = table.Open(o.Files, o.columns())
	if errors.Is(err, table.ErrNoVector) && folder.MayHoldSettings(o.Files[0]) {
		return fmt.Errorf("%w; --all reads the whole file as a document", err)
	}
	if err != nil {
		return err
	}
	defer im.table.Close()

	if err := im.checkFlags(); err != nil {
		return err
	}
	if im.table.HasTexts() {
		if err := im.prepareTexts(); err != nil {
			return err
		}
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
	if im.skippingWouldOverwrite() {
		return fmt.Errorf("--skip-bad-rows: %s exists; choose another name", im.SkipBadRows)
	}
	if im.table.HasTexts() {
		return im.checkFlagsForTexts()
	}
	return im.checkFlagsForVectors()
}

// skippingWouldOverwrite reports whether --skip-bad-rows names a file that must stay. A resumed
// import may write its own file again, and a device such as /dev/null loses nothing.
func (im *tableImport) skippingWouldOverwrite() bool {
	existing, err := os.Stat(im.SkipBadRows)
	if err != nil {
		return false
	}

	inputs := append([]string{im.Columns.Lines}, im.Files...)
	if slices.ContainsFunc(inputs, func(input string) bool { return SameFile(input, im.SkipBadRows) }) {
		return true
	}
	return !im.Resume && existing.Mode().IsRegular()
}

func (im *tableImport) checkFlagsForVectors() error {
	switch {
	case im.FirstID != nil && !im.table.Numbered():
		return errors.New("--first-id: the rows have ids; --number-rows numbers them instead")
	case im.Prune:
		return errors.New("--prune needs a folder, or a table of texts; this table has vectors")
	case im.Prefix != "":
		return errors.New("--prefix names documents, but this table has vectors")
	}
	return nil
}

func (im *tableImport) checkFlagsForTexts() error {
	if im.Resume || im.FirstID != nil || im.Distance != "" {
		return errors.New("the table has texts and no vectors, so --resume, --first-id and --distance do not apply; " +
			"importing it again embeds only what is missing")
	}
	for _, flag := range []string{"batch", "concurrency", "ignore-model"} {
		if slices.Contains(im.Given, flag) {
			return fmt.Errorf("the table has texts and no vectors, so --%s does not apply", flag)
		}
	}
	return nil
}

// prepareTexts finds the source of each file, and lets the table check each row as a document.
func (im *tableImport) prepareTexts() error {
	pathByBase := map[string]string{}
	im.sources = map[string]string{}
	for _, path := range im.Files {
		base := filepath.Base(path)
		if other, taken := pathByBase[base]; taken {
			return fmt.Errorf("the rows of %s and %s would get the same names: rename one of the files", other, path)
		}
		pathByBase[base] = path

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

// storePoints imports a table with vectors.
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

	exported, _ := im.table.Settings() // findTarget has reported the error
	if exported != nil && im.Create {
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
	return im.finishPoints(t, int(report.Points-skipped), report.Seconds)
}

// finishPoints prints the results of an import that has written so many points. With --wait, it
// then waits until they are indexed.
func (im *tableImport) finishPoints(t *target, written int, seconds float64) error {
	readInfo := func() (api.CollectionInfo, error) { return im.server.Collections().Info(im.Ctx, im.Collection) }
	info, err := readInfo()
	if err != nil {
		return fmt.Errorf("all points were written, but counting them failed: %w", err)
	}

	fmt.Fprintf(im.Stdout, "%s in collection %q; %d written in %.1f s (%.0f/s)\n", terminal.Counted(info.Points, "point"),
		im.Collection, written, seconds, float64(written)/seconds)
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

// awaitGreen reads the info of a collection until its status is green.
func awaitGreen(ctx context.Context, stderr io.Writer, read func() (api.CollectionInfo, error)) error {
	bar := terminal.NewProgress(stderr)
	defer bar.Clear()

	lastWorking := time.Now()
	for {
		info, err := read()
		switch {
		case err != nil:
			return err
		case info.Status == api.StatusGreen:
			return nil
		case info.Status == api.StatusYellow:
			lastWorking = time.Now()
		case time.Since(lastWorking) >= transfer.BlockedWaitMax:
			problem := cmp.Or(info.Problem, "the server needs a higher --memory-limit")
			return fmt.Errorf("the collection stays %s: %s", info.Status, problem)
		}

		bar.Show(fmt.Sprintf("%s indexed; the collection is still %s", terminal.Counted(info.IndexedVectors, "vector"), info.Status))
		if service.Sleep(ctx, transfer.PollInterval) != nil {
			return ctx.Err()
		}
	}
}

// batchLimit returns how many points a strict mode accepts in one write.
func batchLimit(m *api.StrictMode) int {
	enabled := m != nil && m.Enabled != nil && *m.Enabled
	if !enabled {
		return api.MaxBatchPoints
	}

	noLimit := new(api.MaxBatchPoints)
	bySize := *cmp.Or(m.UpsertMaxBatchSize, noLimit)
	byRate := *cmp.Or(m.WriteRateLimit, noLimit)
	return max(min(bySize, byRate), 1)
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

	bar := terminal.NewProgress(im.Stderr)
	rows := &watchedReader{table: im.table, labels: t.labels}
	load := Load{
		Client:       im.server,
		Collection:   im.Collection,
		Batch:        im.Batch,
		Concurrency:  im.Concurrency,
		Skip:         state.Points,
		ShardKey:     func() *api.ShardKey { return rows.key },
		Acknowledged: im.trackProgress(state, bar),
	}
	report, err := load.Run(im.Ctx, rows)
	bar.Clear()
	if err == nil || im.restores { // there is nothing to resume
		return report, errors.Join(err, state.remove())
	}

	skippedAll := rows.points == 0 && rows.err == nil && im.table.Counts.Bad > 0
	if skippedAll {
		return report, fmt.Errorf("all rows are bad; %s says why", im.SkipBadRows)
	}

	// If the first row has the wrong size, the file probably belongs to another collection, and
	// --skip-bad-rows would skip all rows.
	bad, isBadRow := errors.AsType[*table.RowError](rows.err)
	firstHasWrongSize := isBadRow && bad.WrongSize && im.table.Counts.Rows == 1
	if firstHasWrongSize && t.exists {
		return report, fmt.Errorf("%w; nothing was written: for vectors of this size, name a new collection and add --create", err)
	}
	return report, explainStop(err, state, rows.err)
}

// trackProgress returns a function for Load.Acknowledged. It shows the progress, and saves it from
// time to time. After an error in saving, the import continues without saving.
func (im *tableImport) trackProgress(state *importState, bar *terminal.Progress) func(points uint64) {
	skipped := state.Points
	begin := time.Now()
	lastSaved := begin
	canSave := true

	return func(points uint64) {
		state.Points = points
		if now := time.Now(); canSave && now.Sub(lastSaved) >= transfer.SaveInterval {
			lastSaved = now
			if err := state.save(); err != nil {
				canSave = false
				bar.Clear()
				fmt.Fprintf(im.Stderr, "warning: the progress cannot be saved for --resume: %v\n", err)
			}
		}

		perSecond := float64(points-skipped) / time.Since(begin).Seconds()
		bar.Show(fmt.Sprintf("%s %d points, %.0f/s", terminal.Bar(im.table.Share()), points, perSecond))
	}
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
	if err != nil {
		if !errors.Is(err, io.EOF) {
			r.err = err
		}
		return row.Point, err
	}

	r.points++
	r.key = row.ShardKey
	row.Point.Payload, err = r.labels.Replace(row.Point.Payload)
	return row.Point, err
}

// explainStop adds advice to the error of an import. If --resume can continue it, explainStop saves
// the progress. readErr is the error of the table, or nil.
func explainStop(err error, state *importState, readErr error) error {
	_, badRow := errors.AsType[*table.RowError](readErr)

	// A repaired file is another file, for which the progress does not count.
	needsRepair := readErr != nil && !badRow
	if state.Points == 0 || needsRepair {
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

// reportRows mentions the rows and columns that were not stored as the user may expect.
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

// findTarget returns the collection, or the settings with which --create creates it. It lets the
// table check its rows against that collection.
func (im *tableImport) findTarget() (*target, error) {
	t, err := im.findCollection()
	if err != nil {
		return nil, err
	}
	im.table.Params = &t.Config.Params

	im.access, err = accessOf(im.Ctx, im.server)
	if err != nil && !im.DryRun { // a dry run needs no server
		return nil, err
	}

	_, namedTenant, _ := api.SplitTenant(im.Collection)
	tenant := cmp.Or(namedTenant, im.access.Tenant)
	if tenant != "" && !im.restores { // a restore has checked the name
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

// findCollection is findTarget without the shard keys and the checks of rows.
func (im *tableImport) findCollection() (*target, error) {
	info, err := im.server.Collections().Info(im.Ctx, im.Collection)
	if api.CodeOf(err) == api.CodeNoTenantKey && im.Create { // only the tenant's shard key is missing
		info, err = im.server.Collections().Info(im.Ctx, im.wholeCollection())
		info.Points = 0
	}
	if err == nil {
		return im.existingTarget(&info)
	}

	offline := client.StatusOf(err) == 0 && im.DryRun && im.Ctx.Err() == nil
	switch {
	case offline:
		im.noteNotCompared(err)
	case client.StatusOf(err) != http.StatusNotFound:
		return nil, err
	case !im.Create && !im.DryRun:
		return nil, fmt.Errorf("%w; --create creates it", err)
	}

	exported, err := im.table.Settings()
	if err != nil {
		return nil, err
	}
	if exported == nil {
		return im.targetFromColumns()
	}

	t, err := im.targetFromExport(exported)
	if err != nil || offline {
		return t, err
	}
	return t, im.noteAbsentModels(t)
}

// existingTarget returns the target for a collection that exists.
func (im *tableImport) existingTarget(info *api.CollectionInfo) (*target, error) {
	t := &target{
		Settings: table.Settings{Config: info.Config},
		exists:   true,
		points:   info.Points,
		present:  transfer.IndexesOf(info),
	}
	if err := im.checkDistance(t); err != nil {
		return nil, err
	}

	if im.Create {
		t.Indexes = im.missingIndexes(t)
	}
	return t, im.checkModels(t)
}

// targetFromExport returns the target for a new collection with the settings of an export.
func (im *tableImport) targetFromExport(exported *table.Settings) (*target, error) {
	// The target may be a single server. Its operator decides how many copies there are.
	exported.Config.Params.ReplicationFactor = 1
	exported.Config.Params.WriteConsistencyFactor = 1
	if !im.IgnoreModel {
		if err := exported.Config.SetModels(exported.Models); err != nil {
			return nil, fmt.Errorf("the settings of %s: %w", im.Files[0], err)
		}
	}

	t := &target{Settings: *exported}
	return t, im.checkDistance(t)
}

// targetFromColumns returns the target for a new collection with the vectors that the table has.
func (im *tableImport) targetFromColumns() (*target, error) {
	distance, err := im.distance()
	if err != nil {
		return nil, err
	}
	config, err := im.table.Config(distance)
	if err != nil {
		return nil, err
	}
	return &target{Settings: table.Settings{Config: config}}, nil
}

// noteNotCompared says that a dry run continues without the server.
func (im *tableImport) noteNotCompared(cause error) {
	fmt.Fprintf(im.Stderr, "the rows are not compared with the collection: %v\n", cause)
}

// missingIndexes returns the payload indexes of an export that an existing collection lacks.
// Memories and documents need theirs. The collection keeps its own way to tell tenants apart.
func (im *tableImport) missingIndexes(t *target) map[string]api.FieldSchema {
	exported, _ := im.table.Settings() // planKeys reports the error
	if exported == nil {
		return nil
	}

	missing := maps.Clone(exported.Indexes)
	for _, field := range transfer.TenantFields(exported.Indexes) {
		delete(missing, field)
	}
	for field := range t.present {
		delete(missing, field)
	}
	return missing
}

// distance returns the distance of --distance, or the default.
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

// checkDistance returns an error if the user has given a distance that the target does not have.
func (im *tableImport) checkDistance(t *target) error {
	if im.Distance == "" {
		return nil
	}
	distance, err := im.distance()
	if err != nil {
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
	userHasDecided := im.FirstID != nil || im.Resume
	if !im.table.Numbered() || userHasDecided || t.points == 0 {
		return nil
	}
	last, found, err := lastNumber(im.Ctx, im.server, im.Collection)
	if err != nil || !found {
		return err
	}

	state, err := im.newState()
	resumable := err == nil && state.resume() == nil
	if resumable {
		return fmt.Errorf("an import of %s was interrupted: add --resume to continue it, or --first-id 0 to start over", im.Files[0])
	}
	return fmt.Errorf("the rows have no ids, and collection %q has points with numbers up to %d: "+
		"--first-id %d adds the rows, and --first-id 0 replaces points", im.Collection, last, last+1)
}

// lastNumber returns the largest id that is a number. A scroll only ascends, so it bisects.
func lastNumber(ctx context.Context, server *client.Client, collection string) (last uint64, found bool, err error) {
	low, high := uint64(0), uint64(math.MaxUint64) // a number above last can only be in this range
	for low <= high {
		middle := low + (high-low)/2
		id, err := firstIDFrom(ctx, server, collection, nil, middle)
		if err != nil {
			return 0, false, err
		}

		if id == nil || id.IsUUID() { // there is no number from middle on
			if middle == 0 {
				return 0, false, nil
			}
			high = middle - 1
			continue
		}

		last = id.Number()
		found = true
		if last == math.MaxUint64 {
			break
		}
		low = last + 1
	}
	return last, found, nil
}

// firstIDFrom returns the first id from a number on, or nil. UUIDs come after all numbers.
func firstIDFrom(ctx context.Context, server *client.Client, collection string, f *api.Filter, number uint64) (*api.PointID, error) {
	request := api.ScrollRequest{Filter: f, Offset: new(api.NumberID(number)), Limit: 1}
	page, err := server.Points().Scroll(ctx, collection, request)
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
	var keys []table.Key
	if exported != nil {
		keys = exported.Keys
	}

	_, tenant, ofTenant := api.SplitTenant(im.Collection)
	keyed := t.Config.Params.ShardingMethod == api.ShardingCustom
	mergesKeys := len(keys) > 1 && (ofTenant || !keyed)
	mayMerge := im.restores || slices.Contains(im.Columns.Ignore, "shard_key")
	if mergesKeys && !mayMerge {
		return fmt.Errorf("the export has %d shard keys, whose equal ids would replace each other in %q: "+
			"name a new collection and add --create; --ignore shard_key imports anyway", len(keys), im.Collection)
	}

	if !keyed {
		return nil
	}
	if ofTenant {
		t.missingKeys, err = im.missingKeyOf(tenant, t, keys)
		return err
	}

	rowsHaveKeys := im.table.ReadKeys(exported)
	if !rowsHaveKeys && !im.table.Empty() {
		return fmt.Errorf("collection %q has shard keys, and the rows have no column shard_key: name one, as in --collection %s",
			im.Collection, api.OfTenant(im.Collection, "acme"))
	}

	var existing []api.ShardKey
	if t.exists {
		existing, err = im.server.Collections().ShardKeys(im.Ctx, im.Collection)
		if err != nil {
			return err
		}
	}
	t.missingKeys = slices.DeleteFunc(keys, func(k table.Key) bool { return slices.Contains(existing, k.Key) })
	return nil
}

// missingKeyOf returns the shard key to create for a tenant, if any.
func (im *tableImport) missingKeyOf(tenant string, t *target, exported []table.Key) ([]table.Key, error) {
	_, err := im.server.Collections().Info(im.Ctx, im.Collection)
	needsKey := client.StatusOf(err) == http.StatusNotFound // it has no key, and cannot use a shared one
	own := transfer.OwnKey(exported, tenant)

	if needsKey {
		if own >= 0 {
			return exported[own : own+1], nil
		}

		shared := slices.IndexFunc(exported, func(k table.Key) bool { return k.Key.Name == api.SharedShardKey })
		hasTenantField := len(transfer.TenantFields(t.Indexes)) > 0 || len(transfer.TenantFields(t.present)) > 0
		if shared >= 0 && hasTenantField {
			return exported[shared : shared+1], nil
		}
		return []table.Key{{Key: api.ShardKey{Name: tenant}}}, nil
	}

	// A restore gives the tenant the key that it had in the export, even if it could use the shared
	// one.
	if own < 0 || !im.restores {
		return nil, nil
	}
	existing, err := im.server.Collections().ShardKeys(im.Ctx, im.wholeCollection())
	if err != nil {
		return nil, err
	}
	for _, key := range api.TenantKeys(tenant) {
		if slices.Contains(existing, key) {
			return nil, nil
		}
	}
	return exported[own : own+1], nil
}

// create creates what the target lacks.
func (im *tableImport) create(t *target) error {
	collections := im.server.Collections()
	name := im.wholeCollection()

	if !t.exists {
		forTenant := name != im.Collection
		separatesTenants := t.Config.Params.ShardingMethod != "" || len(transfer.TenantFields(t.Indexes)) > 0
		if forTenant && !separatesTenants {
			t.Indexes = maps.Collect(maps.All(t.Indexes)) // unlike maps.Clone, this never returns nil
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

// dryRun prints the mapping, and reads all rows. It fails if the import would.
func (im *tableImport) dryRun() error {
	if err := im.describeColumns(); err != nil {
		return err
	}
	if err := im.compareWithCollection(); err != nil {
		return err
	}
	if err := im.readAllRows(); err != nil {
		return err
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

// describeColumns prints what becomes of each column.
func (im *tableImport) describeColumns() error {
	columns := tabwriter.NewWriter(im.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(columns, "COLUMN\tBECOMES")
	for _, role := range im.table.Roles() {
		fmt.Fprintf(columns, "%s\t%s\n", terminal.Printable(role[0]), role[1])
	}
	return columns.Flush()
}

// compareWithCollection makes the checks of a dry run that involve the collection.
func (im *tableImport) compareWithCollection() error {
	if im.table.HasTexts() {
		err := im.checkSources()
		if im.unreachable(err) {
			im.noteNotCompared(err)
			return nil
		}
		return err
	}

	t, err := im.findTarget()
	if err != nil {
		return err
	}
	if err := im.checkNumbers(t); err != nil {
		return err
	}
	im.describeTarget(t)
	return nil
}

// readAllRows reads the table for a dry run, and prints the first bad rows. It stops early if the
// import is canceled.
func (im *tableImport) readAllRows() error {
	im.table.Skip = func(e *table.RowError) error {
		if im.table.Counts.Bad <= dryRunErrorsMax {
			fmt.Fprintln(im.Stderr, e)
		}
		return im.Ctx.Err()
	}

	for im.Ctx.Err() == nil {
		_, err := im.table.NextRow()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// describeTarget prints the vectors that the collection has or would get.
func (im *tableImport) describeTarget(t *target) {
	if t.exists {
		fmt.Fprintf(im.Stdout, "\ncollection %q has %s, and\n", im.Collection, terminal.Counted(t.points, "point"))
	} else {
		fmt.Fprintf(im.Stdout, "\n--create gives collection %q\n", im.Collection)
	}

	params := &t.Config.Params
	for _, name := range slices.Sorted(maps.Keys(params.Vectors)) {
		v := params.Vectors[name]
		kind := api.DenseVector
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
