package importer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer/folder"
	"github.com/vectord/vectord/importer/internal/transfer"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/terminal"
)

const (
	// A request has at most this many documents and bytes of text, unless one document is larger.
	documentBatchMax      = 256
	documentBatchBytesMax = 256 << 10

	// Without --wait, import waits for the vectors of up to awaitedPassagesMax passages. The built-in
	// model needs a few seconds for them.
	awaitedPassagesMax = 200
	// In a red collection, it waits stalledWaitMax for progress. The failure may concern only one
	// text.
	stalledWaitMax = 5 * time.Second

	// skippedShownMax is how many files import names for each reason to skip them.
	skippedShownMax = 3
)

// ReadsDocuments reports whether the arguments are documents, rather than files with points.
func (o *Options) ReadsDocuments() bool {
	hasDocumentFlag := o.All || o.Watch || len(o.Exclude) > 0
	return hasDocumentFlag || slices.ContainsFunc(o.Files, isDocumentOrFolder)
}

func isDocumentOrFolder(file string) bool {
	if isFolder(file) {
		return true
	}
	f := folder.Examine(file, "")
	return f.Skip == "" && f.Err == nil
}

func isFolder(file string) bool {
	info, err := os.Stat(file)
	return err == nil && info.IsDir()
}

// importDocuments stores files and folders as documents. It continues after a file that it cannot
// import, and returns an error at the end.
func (o *Options) importDocuments(s *session) error {
	if err := api.CheckCollectionOrPart(o.Collection); err != nil {
		return err
	}
	im := o.newDocumentImport(s, nil)
	stored := &storedFiles{im: im, connect: sync.OnceValues(o.connect), versions: map[string]map[string]string{}}
	names, err := o.newNamer(s.Ctx, stored.connect)
	if err != nil {
		return err
	}
	files, prefixes, err := names.listFiles(s.Ctx, func(prefix string, f folder.File) bool {
		return !o.DryRun && stored.has(prefix, f)
	})
	if err != nil {
		return err
	}

	// Finding nothing is an error even with --prune: the folder may be a drive that is not mounted.
	documents := im.selectDocuments(files)
	if len(documents) == 0 && !o.Watch {
		return errNoDocuments(files)
	}
	if o.DryRun {
		return names.dryRunDocuments(im, files, documents, prefixes)
	}

	if stored.err != nil {
		return stored.err
	}
	im.server, err = stored.connect()
	if err != nil {
		return err
	}
	if err := EnsureTextCollection(s.Ctx, im.server, o.Collection, s.Stderr); err != nil {
		return err
	}
	if err := im.checkSources(documents, prefixes, o.Prefix); err != nil {
		return err
	}
	names.rememberFolders()

	begin := time.Now()
	changed := im.skipUnchanged(documents)
	err = im.storeAll(changed)
	if err == nil {
		err = im.dropFormerNames(documents, changed, o.Prefix)
	}
	if err != nil {
		return fmt.Errorf("%w (after %s; run the same command to continue)", err, terminal.Counted(im.total(), "document"))
	}

	// Pruning comes after storing, so that a file that has moved finds its vectors.
	remove := o.Prune && len(documents) > 0
	if err := im.pruneFiles(names, files, prefixes, remove); err != nil {
		return err
	}

	if err := im.awaitVectors(o.Wait); err != nil {
		keepsWatching := o.Watch && s.Ctx.Err() == nil
		if !keepsWatching {
			return err
		}
		fmt.Fprintln(s.Stderr, err)
	}

	im.summarize(time.Since(begin))
	im.advise()
	im.noteUploadedCopies(changed, o.Prefix)
	im.noteRenamed(prefixes)
	if o.Watch {
		return names.watch(s, im.server, files)
	}
	return im.outcome()
}

// errNoDocuments returns the error for files among which there is no document.
func errNoDocuments(files []folder.File) error {
	if slices.ContainsFunc(files, func(f folder.File) bool { return f.Skip == folder.Ignored }) {
		return errors.New("found no documents; --all also reads ignored and hidden files")
	}
	return errors.New("found no documents; to import tables or vectors, name their files")
}

// dryRunDocuments prints the documents that the import would store or delete. It needs the server
// only with --prune.
func (n *namer) dryRunDocuments(im *documentImport, files, documents []folder.File, prefixes []string) (err error) {
	for _, f := range documents {
		fmt.Fprintln(im.Stdout, terminal.Printable(f.Name))
	}
	if !n.Prune {
		return im.outcome()
	}

	im.server, err = n.connect()
	if err != nil {
		return err
	}
	if err := im.checkSources(documents, prefixes, n.Prefix); err != nil {
		return err
	}
	if err := im.pruneFiles(n, files, prefixes, true); err != nil {
		return err
	}
	return im.outcome()
}

// listFiles returns all files that the arguments name, and the prefixes of the names in their
// folders. A name does not depend on the current directory. listFiles does not open a file in a
// folder if isStored reports that it is stored as it is.
func (n *namer) listFiles(ctx context.Context,
	isStored func(prefix string, f folder.File) bool) (files []folder.File, prefixes []string, err error) {
	for _, arg := range n.Files {
		selection := folder.Selection{All: n.All}
		if err := selection.Exclude(arg, n.Exclude); err != nil {
			return nil, nil, fmt.Errorf("--exclude: %w", err)
		}
		absolute, err := filepath.Abs(arg)
		if err != nil {
			return nil, nil, err
		}

		if s, ok := n.folders[absolute]; ok && isFolder(arg) {
			root := arg
			if s.Dir != absolute { // one of them has a link
				root = s.Dir
			}
			selection.IsText = func(f folder.File) bool { return isStored(s.Prefix, f) }
			files = append(files, selection.List(root, strings.TrimSuffix(s.Prefix, "/"))...)
			prefixes = append(prefixes, s.Prefix)
			continue
		}

		f := selection.Single(arg, path.Join(n.Prefix, filepath.Base(absolute)))
		if err := n.checkSingleFile(arg, f); err != nil {
			return nil, nil, err
		}
		if n.Prefix == "" {
			if err := n.placeInFolder(ctx, &f, absolute); err != nil {
				return nil, nil, err
			}
		}
		files = append(files, f)
	}

	if n.Prune && len(prefixes) == 0 {
		return nil, nil, errors.New("--prune needs a folder, or a table of texts")
	}
	if len(prefixes) > 1 {
		files = withoutInnerNames(files, n.Prefix)
	}
	files, err = distinct(files)
	if err != nil {
		return nil, nil, err
	}

	slices.Sort(prefixes)
	return files, slices.Compact(prefixes), nil
}

// checkSingleFile returns an error if an argument that is no folder cannot be part of the import.
func (o *Options) checkSingleFile(arg string, f folder.File) error {
	switch {
	case errors.Is(f.Err, os.ErrNotExist):
		return f.Err
	case o.Watch:
		return fmt.Errorf("%s is no folder, and --watch follows only folders", arg)
	case f.Skip == folder.Data:
		return fmt.Errorf("%s has a table or vectors: import it without documents and their flags", arg)
	}
	return nil
}

// distinct drops the repetitions of a file. It returns an error if two files have one name.
func distinct(files []folder.File) ([]folder.File, error) {
	var kept []folder.File
	byName := map[string]folder.File{}
	for _, f := range files {
		if other, taken := byName[f.Name]; taken && f.Skip == "" {
			if !SameFile(other.Path, f.Path) {
				return nil, fmt.Errorf("%s and %s would both be named %q: import them separately, each with its own --prefix",
					other.Path, f.Path, f.Name)
			}
			if other.Skip == "" { // the import reads this file already
				continue
			}
		}

		byName[f.Name] = f
		kept = append(kept, f)
	}
	return kept, nil
}

// documentImport is a running import of documents.
type documentImport struct {
	*session
	server     *client.Client
	url        string
	collection string
	dryRun     bool
	bar        *terminal.Progress

	owned      map[string]bool               // the ids of the sources that the import has, or takes over
	before     map[string]stamp              // by the names of the stored documents
	existing   map[string]api.DocumentInfo   // the same documents
	listed     map[string][]api.DocumentInfo // the results of list since the last write, by their prefixes
	textBytes  map[string]int                // the sizes of the texts that were read, by the names of their documents
	remembered source                        // of the latest file

	// The results so far.
	stored         map[api.DocumentStatus]int
	renamed        int // created documents that replace one with a former name
	passages       int
	embedded       int            // passages that need a new vector
	failed         []string       // the paths of the files
	waiting        int            // passages of the whole collection, see awaitVectors
	unknownScripts map[string]int // the number of documents in each script that the model cannot read
}

func (o *Options) newDocumentImport(s *session, server *client.Client) *documentImport {
	return &documentImport{
		session:        s,
		server:         server,
		url:            o.URL,
		collection:     o.Collection,
		dryRun:         o.DryRun,
		bar:            terminal.NewProgress(s.Stderr),
		listed:         map[string][]api.DocumentInfo{},
		textBytes:      map[string]int{},
		stored:         map[api.DocumentStatus]int{},
		unknownScripts: map[string]int{},
	}
}

// total returns the number of documents that the server has accepted so far.
func (im *documentImport) total() int {
	return im.stored[api.DocumentCreated] + im.stored[api.DocumentUpdated] + im.stored[api.DocumentUnchanged]
}

// outcome returns an error if any file has failed.
func (im *documentImport) outcome() error {
	if len(im.failed) > 0 {
		return fmt.Errorf("%s could not be imported", terminal.Counted(len(im.failed), "file"))
	}
	return nil
}

// fail reports a file that cannot be imported.
func (im *documentImport) fail(file string, err error) {
	im.failed = append(im.failed, file)
	im.bar.Clear()
	fmt.Fprintf(im.Stderr, "%s: %v\n", terminal.Printable(file), folder.Cause(err))
}

// selectDocuments returns the documents among files, and reports the others.
func (im *documentImport) selectDocuments(files []folder.File) (documents []folder.File) {
	skipped := map[folder.Reason][]string{}
	for _, f := range files {
		switch {
		case f.Err != nil:
			im.fail(f.Path, f.Err)
		case f.Skip != "":
			skipped[f.Skip] = append(skipped[f.Skip], terminal.Printable(f.Path))
		default:
			documents = append(documents, f)
		}
	}

	for _, reason := range slices.Sorted(maps.Keys(skipped)) {
		paths := skipped[reason]
		shown := strings.Join(paths[:min(len(paths), skippedShownMax)], ", ")
		if len(paths) > skippedShownMax {
			shown += ", …"
		}
		fmt.Fprintf(im.Stderr, "skipped %d %s: %s\n", len(paths), reason, shown)
	}
	return documents
}

// storeAll reads the files and stores them in batches.
func (im *documentImport) storeAll(files []folder.File) error {
	reader := folder.Reader{CacheDir: folder.UserCacheDir()}
	defer reader.Close() //nolint:errcheck // it has only read
	defer im.bar.Clear()

	files = movesFirst(files, im.before)
	left := newWorkLeft(files)
	for len(files) > 0 {
		im.bar.Show(left.String())
		taken := files[:batchLength(files)]
		files = files[len(taken):]

		batch, paths, err := im.readBatch(&reader, taken)
		if err != nil {
			return err
		}
		if err := im.store(batch, paths); err != nil {
			return err
		}
		left.finish(taken)
	}
	return nil
}

// readBatch returns the documents of some files, and the path of each. It reports and skips the
// files that it cannot read, and returns an error only if the import is canceled.
func (im *documentImport) readBatch(reader *folder.Reader, files []folder.File) (batch []api.NewDocument, paths []string, err error) {
	for _, f := range files {
		versioned := f.AwaitTick(im.Ctx)
		content, err := reader.Read(im.Ctx, f)
		if im.Ctx.Err() != nil {
			return nil, nil, im.Ctx.Err()
		}
		if err != nil {
			im.fail(f.Path, err)
			continue
		}

		d := api.NewDocument{Name: f.Name, Text: content.Text, Pages: content.Pages, Format: content.Format}
		if err := d.Check(); err != nil {
			im.fail(f.Path, err)
			continue
		}
		if err := im.addMetadata(&d, f, versioned); err != nil {
			im.fail(f.Path, err)
			continue
		}

		im.textBytes[d.Name] = d.Bytes()
		batch = append(batch, d)
		paths = append(paths, f.Path)
	}
	return batch, paths, nil
}

// addMetadata gives a document the metadata of its file, and if possible a source version.
func (im *documentImport) addMetadata(d *api.NewDocument, f folder.File, versioned bool) error {
	from, err := sourceOfFile(f)
	if err != nil {
		return err
	}
	im.remember(from)
	if versioned {
		d.SourceVersion = sourceVersionOf(f, from)
	}

	if err := setMetadata(d, from, f.Modified); err != nil {
		im.bar.Clear()
		fmt.Fprintf(im.Stderr, "%s: filters do not see its front matter: %s\n",
			terminal.Printable(f.Path), terminal.Printable(err.Error()))
	}
	return nil
}

// remember lets later commands find the files of a source.
func (im *documentImport) remember(from source) {
	if from != im.remembered {
		from.remember(from.id())
		im.remembered = from
	}
}

// batchLength returns how many of the files go into the next request. That is at least one.
func batchLength(files []folder.File) int {
	files = files[:min(len(files), documentBatchMax)]

	var bytes int64
	for i, f := range files {
		bytes += f.Bytes
		if i > 0 && bytes > documentBatchBytesMax {
			return i
		}
	}
	return len(files)
}

// store sends a batch, which was read from paths. If the server refuses its content, store sends
// each document alone, so that only the invalid ones fail.
func (im *documentImport) store(batch []api.NewDocument, paths []string) error {
	if len(batch) == 0 {
		return nil
	}

	clear(im.listed)

	// A collection that was deleted meanwhile must not come back with only the remaining files.
	options := api.DocumentOptions{NoWait: true, NoCreate: true}
	results, err := im.server.Documents().Store(im.Ctx, im.collection, batch, options)

	refused := api.KindOf(err) == api.KindTooLarge || api.KindOf(err) == api.KindUnprocessable
	if refused && len(batch) == 1 {
		im.fail(paths[0], err)
		return nil
	}
	if refused {
		for i := range batch {
			if err := im.store(batch[i:i+1], paths[i:i+1]); err != nil {
				return err
			}
		}
		return nil
	}

	for _, r := range results {
		im.stored[r.Status]++
		im.passages += r.Passages
		im.embedded += r.Embedded
		if r.UnknownScript != "" {
			im.unknownScripts[r.UnknownScript]++
		}
	}
	return err
}

// awaitVectors waits until the server has embedded the collection's passages. Unless all is set, it
// does not wait for many.
func (im *documentImport) awaitVectors(all bool) error {
	defer im.bar.Clear()
	begin := time.Now()
	lastProgress := begin
	mostWaiting := 0 // the whole work, for the progress bar

	for {
		info, err := im.server.Collections().Info(im.Ctx, im.collection)
		if err != nil || info.Embedding == nil {
			im.waiting = 0
			return err
		}
		if im.waiting != info.Embedding.Waiting {
			im.waiting = info.Embedding.Waiting
			lastProgress = time.Now()
		}

		passages := terminal.Counted(im.waiting, "passage")
		stalled := time.Since(lastProgress) > stalledWaitMax
		tooMany := !all && im.waiting > awaitedPassagesMax
		if info.Status == api.StatusRed && (stalled || tooMany) {
			return fmt.Errorf("the documents are stored, but %s of the collection cannot be embedded now: %s",
				passages, info.Problem)
		}
		if tooMany {
			return nil
		}

		mostWaiting = max(mostWaiting, im.waiting)
		done := 1 - float64(im.waiting)/float64(mostWaiting)
		im.bar.Show(progressLine(begin, done, passages+" to embed"))
		if service.Sleep(im.Ctx, transfer.PollInterval) != nil {
			return fmt.Errorf("the documents are stored, and the server goes on embedding them: %w", im.Ctx.Err())
		}
	}
}

// summarize prints the line with the results of the import.
func (im *documentImport) summarize(took time.Duration) {
	fmt.Fprintf(im.Stdout, "%s in collection %q: %d new, %d changed, %d unchanged",
		terminal.Counted(im.total(), "document"), im.collection,
		im.stored[api.DocumentCreated]-im.renamed, im.stored[api.DocumentUpdated], im.stored[api.DocumentUnchanged])
	if im.renamed > 0 {
		fmt.Fprintf(im.Stdout, ", %d renamed", im.renamed)
	}

	embedded := max(im.embedded-im.waiting, 0)
	fmt.Fprintf(im.Stdout, "; embedded %d of %s in %.1f s", embedded, terminal.Counted(im.passages, "passage"), took.Seconds())

	if reused := im.passages - im.embedded; reused > 0 && im.waiting == 0 {
		fmt.Fprintf(im.Stdout, ", because %d had a vector already", reused)
	}
	fmt.Fprintln(im.Stdout)
}

// advise says what keeps searches from being as good as they can be.
func (im *documentImport) advise() {
	if im.waiting > 0 {
		fmt.Fprintf(im.Stdout, "you can search now: %s are found by their words while the server embeds them; --wait waits for that\n",
			terminal.Counted(im.waiting, "passage"))
	}
	for _, script := range slices.Sorted(maps.Keys(im.unknownScripts)) {
		fmt.Fprintf(im.Stderr, "the collection's model cannot read the %s script of %s, so searches rely on their words: "+
			"a multilingual model would also find them by their meaning, see vectord change-model --help\n",
			script, terminal.Counted(im.unknownScripts[script], "document"))
	}
}

// pruneFiles prunes the documents that no longer have a file.
func (im *documentImport) pruneFiles(n *namer, files []folder.File, prefixes []string, remove bool) error {
	present := presentAmong(files)
	gone, err := im.findGone(prefixes, func(d api.DocumentInfo) bool { return present(d.Name) || !im.mayPrune(d) })
	if err != nil {
		return err
	}

	left, err := im.findLeftovers(n, files, prefixes)
	if err != nil {
		return err
	}
	return im.prune(append(gone, left...), "file", remove)
}

// presentAmong returns a function that reports whether a document has one of the files. A file or
// folder that could not be read is not gone.
func presentAmong(files []folder.File) func(name string) bool {
	present := map[string]bool{}
	var unreadable []string // as prefixes of names
	for _, f := range files {
		if f.Skip == "" {
			present[f.Name] = true
		}
		if f.Err != nil {
			unreadable = append(unreadable, f.Name+"/")
		}
	}

	return func(name string) bool { return present[name] || hasAnyPrefix(name, unreadable) }
}

func hasAnyPrefix(name string, prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// findGone returns the names of the documents below prefixes that do not stay.
func (im *documentImport) findGone(prefixes []string, stays func(api.DocumentInfo) bool) (gone []string, _ error) {
	for _, prefix := range prefixes {
		stored, err := im.list(prefix)
		if err != nil {
			return nil, err
		}
		for _, d := range stored {
			if !stays(d) {
				gone = append(gone, d.Name)
			}
		}
	}
	return gone, nil
}

// prune deletes the documents whose origin is gone if remove is set, and otherwise mentions them.
// origin is "file" or "row".
func (im *documentImport) prune(gone []string, origin string, remove bool) error {
	switch {
	case len(gone) == 0:
		return nil
	case !remove:
		fmt.Fprintf(im.Stdout, "kept %s of deleted or skipped %ss, such as %s; --prune deletes them\n",
			terminal.Counted(len(gone), "document"), origin, terminal.Printable(gone[0]))
		return nil
	case im.dryRun:
		for _, name := range gone {
			fmt.Fprintln(im.Stdout, "would delete", terminal.Printable(name))
		}
		return nil
	}
	return im.delete(gone)
}

func (im *documentImport) list(prefix string) ([]api.DocumentInfo, error) {
	if stored, ok := im.listed[prefix]; ok {
		return stored, nil
	}

	stored, err := ListDocuments(im.Ctx, im.server, im.collection, prefix)
	if im.dryRun && client.StatusOf(err) == http.StatusNotFound { // the import would create the collection
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	im.listed[prefix] = stored
	return stored, nil
}

func (im *documentImport) delete(gone []string) error {
	clear(im.listed)
	for names := range slices.Chunk(gone, api.MaxDocuments) {
		if _, err := im.server.Documents().Delete(im.Ctx, im.collection, names); err != nil {
			return err
		}
		for _, name := range names {
			fmt.Fprintln(im.Stdout, "deleted", terminal.Printable(name))
		}
	}
	return nil
}

// EnsureTextCollection creates a collection for texts, unless it exists. For a tenant's part, the
// new collection gets a tenant field.
func EnsureTextCollection(ctx context.Context, server *client.Client, name string, notes io.Writer) error {
	name, _, ofTenant := api.SplitTenant(name)
	_, err := server.Collections().Info(ctx, name)
	missing := client.StatusOf(err) == http.StatusNotFound && api.CodeOf(err) != api.CodeNoTenantKey
	if !missing {
		return err
	}

	models, err := server.Collections().TextModels(ctx)
	if err != nil {
		return err
	}
	model, ok := api.DefaultModel(models)
	if !ok {
		return fmt.Errorf("create collection %q: the server has no model for texts; start it with --embed-model", name)
	}

	err = server.Collections().Create(ctx, name, api.DefaultCollectionConfig(model.Size, api.Cosine))
	if err == nil && ofTenant {
		_, err = server.Collections().CreateFieldIndex(ctx, name, api.DefaultTenantField, api.TenantFieldSchema(), true)
	}
	if client.StatusOf(err) == http.StatusConflict { // another client was faster
		return nil
	}
	if err != nil {
		return err
	}

	fmt.Fprintf(notes, "created collection %q for the model %s\n", name, model.Name)
	return nil
}

// ListDocuments returns all documents whose names begin with prefix.
func ListDocuments(ctx context.Context, server *client.Client, collection, prefix string) (all []api.DocumentInfo, err error) {
	request := api.DocumentList{Prefix: prefix, Limit: api.MaxDocumentList}
	for {
		page, err := server.Documents().List(ctx, collection, request)
		if err != nil {
			return nil, err
		}

		all = append(all, page.Documents...)
		if page.Next == "" {
			return all, nil
		}
		request.After = page.Next
	}
}

// workLeft estimates the remaining time of an import from the sizes of its files.
type workLeft struct {
	begin            time.Time
	files, filesDone int
	bytes, bytesDone int64
}

func newWorkLeft(files []folder.File) *workLeft {
	w := &workLeft{begin: time.Now(), files: len(files)}
	for _, f := range files {
		w.bytes += f.Bytes
	}
	return w
}

func (w *workLeft) finish(files []folder.File) {
	w.filesDone += len(files)
	for _, f := range files {
		w.bytesDone += f.Bytes
	}
}

// String returns the line for the progress bar.
func (w *workLeft) String() string {
	done := float64(w.bytesDone) / float64(w.bytes)
	return progressLine(w.begin, done, fmt.Sprintf("%d of %d files", w.filesDone, w.files))
}

// progressLine returns a bar for the share of some work that is done, a text, and the remaining
// time.
func progressLine(begin time.Time, share float64, text string) string {
	line := terminal.Bar(share) + " " + text
	if share == 0 {
		return line
	}

	left := time.Duration(float64(time.Since(begin)) * (1 - share) / share)
	return fmt.Sprintf("%s, about %s left", line, terminal.InOneUnit(left))
}
