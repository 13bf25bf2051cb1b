package importer

import (
	"cmp"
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
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer/folder"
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
	stalledWaitMax   = 5 * time.Second
	waitPollInterval = 100 * time.Millisecond

	// skippedShownMax is how many files import names for each reason to skip them.
	skippedShownMax = 3
)

// ReadsDocuments reports whether the arguments are documents, rather than files with points.
func (o *Options) ReadsDocuments() bool {
	return o.All || o.Watch || len(o.Exclude) > 0 || slices.ContainsFunc(o.Files, func(file string) bool {
		f := folder.Examine(file, "")
		return isFolder(file) || f.Skip == "" && f.Err == nil
	})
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
	files, prefixes, err := o.listFiles(s.Ctx)
	if err != nil {
		return err
	}
	im := o.newDocumentImport(s, nil)
	documents := im.sortOut(files)
	if len(documents) == 0 && !o.Watch { // not even with --prune: the folder may be a drive that is not mounted
		if slices.ContainsFunc(files, func(f folder.File) bool { return f.Skip == folder.Ignored }) {
			return errors.New("found no documents; --all also reads ignored and hidden files")
		}
		return errors.New("found no documents; to import tables or vectors, name their files")
	}
	if o.DryRun {
		for _, f := range documents {
			fmt.Fprintln(s.Stdout, terminal.Printable(f.Name))
		}
		if !o.Prune {
			return im.outcome()
		}
		if im.server, err = o.connect(); err != nil {
			return err
		}
		if err := im.checkSources(documents, prefixes, o.Prefix != ""); err != nil {
			return err
		}
		return cmp.Or(im.pruneFiles(files, prefixes, true), im.outcome())
	}
	if im.server, err = o.connect(); err != nil {
		return err
	}
	if err := EnsureTextCollection(s.Ctx, im.server, o.Collection, s.Stderr); err != nil {
		return err
	}
	if err := im.checkSources(documents, prefixes, o.Prefix != ""); err != nil {
		return err
	}
	o.rememberFolders()
	begin := time.Now()
	if err := im.storeAll(documents); err != nil {
		return fmt.Errorf("%w (after %s; run the same command to continue)", err, terminal.Counted(im.total(), "document"))
	}
	// Pruning comes after storing, so that a file that has moved finds its vectors.
	if err := im.pruneFiles(files, prefixes, o.Prune && len(documents) > 0); err != nil {
		return err
	}
	if err := im.awaitVectors(o.Wait); err != nil && o.Watch && s.Ctx.Err() == nil {
		fmt.Fprintln(s.Stderr, err)
	} else if err != nil {
		return err
	}
	im.summarize(time.Since(begin))
	im.advise()
	im.noteLeftovers(prefixes, documents)
	if o.Watch {
		return o.watch(s, im.server, files)
	}
	return im.outcome()
}

// listFiles returns all files that the arguments name, and the prefixes of the names in their
// folders. A name does not depend on the current directory.
func (o *Options) listFiles(ctx context.Context) (files []folder.File, prefixes []string, err error) {
	known := o.folders()
	for _, arg := range o.Files {
		selection := folder.Selection{All: o.All}
		if err := selection.Exclude(arg, o.Exclude); err != nil {
			return nil, nil, fmt.Errorf("--exclude: %w", err)
		}
		absolute, err := filepath.Abs(arg)
		if err != nil {
			return nil, nil, err
		}
		if isFolder(arg) {
			prefix := o.prefixOf(absolute)
			if prefix == "." || prefix == "/" {
				return nil, nil, fmt.Errorf("%s: give --prefix a name for its documents", arg)
			}
			files, prefixes = append(files, selection.List(arg, prefix)...), append(prefixes, prefix+"/")
			continue
		}
		f := selection.Single(arg, path.Join(o.Prefix, filepath.Base(absolute)))
		switch {
		case errors.Is(f.Err, os.ErrNotExist):
			return nil, nil, f.Err
		case o.Watch:
			return nil, nil, fmt.Errorf("%s is no folder, and --watch follows only folders", arg)
		case f.Skip == folder.Data:
			return nil, nil, fmt.Errorf("%s has a table or vectors: import it without documents and their flags", arg)
		}
		if o.Prefix == "" {
			if err := o.placeInFolder(ctx, &f, absolute, known); err != nil {
				return nil, nil, err
			}
		}
		files = append(files, f)
	}
	if o.Prune && len(prefixes) == 0 {
		return nil, nil, errors.New("--prune needs a folder, or a table of texts")
	}
	slices.Sort(prefixes)
	files, err = distinct(files)
	return files, slices.Compact(prefixes), err
}

// distinct drops the repetitions of a file. It returns an error if two files have one name.
func distinct(files []folder.File) (kept []folder.File, _ error) {
	named := map[string]folder.File{}
	for _, f := range files {
		other, taken := named[f.Name]
		switch {
		case taken && f.Skip == "" && !SameFile(other.Path, f.Path):
			return nil, fmt.Errorf("%s and %s would both be named %q: import them separately, each with its own --prefix",
				other.Path, f.Path, f.Name)
		case !taken || f.Skip != "" || other.Skip != "":
			named[f.Name], kept = f, append(kept, f)
		}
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
	owned      map[string]bool  // the ids of the sources that the import has, or takes over
	before     map[string]stamp // by the names of the stored documents
	remembered source           // of the latest file

	stored             map[api.DocumentStatus]int
	passages, embedded int
	failed             []string       // the paths of the files
	waiting            int            // passages of the whole collection, see awaitVectors
	unknownScripts     map[string]int // the number of documents in each script that the model cannot read
}

func (o *Options) newDocumentImport(s *session, server *client.Client) *documentImport {
	return &documentImport{session: s, server: server, url: o.URL, collection: o.Collection, dryRun: o.DryRun,
		bar: terminal.NewProgress(s.Stderr), stored: map[api.DocumentStatus]int{}, unknownScripts: map[string]int{}}
}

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

// sortOut returns the documents among files, and reports the others.
func (im *documentImport) sortOut(files []folder.File) (documents []folder.File) {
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
	var reader folder.Reader
	if cache, err := os.UserCacheDir(); err == nil {
		reader.CacheDir = filepath.Join(cache, "vectord", "pdfium")
	}
	defer reader.Close() //nolint:errcheck // it has only read
	defer im.bar.Clear()

	files = movesFirst(files, im.before)
	left := newWorkLeft(files)
	for len(files) > 0 {
		im.bar.Show(left.String())
		var (
			batch []api.NewDocument
			paths []string
		)
		taken := files[:batchLength(files)]
		for _, f := range taken {
			content, err := reader.Read(im.Ctx, f)
			d := api.NewDocument{Name: f.Name, Text: content.Text, Pages: content.Pages, Format: content.Format}
			if im.Ctx.Err() != nil {
				return im.Ctx.Err()
			}
			if err = cmp.Or(err, d.Check()); err == nil {
				err = im.describe(&d, f)
			}
			if err != nil {
				im.fail(f.Path, err)
				continue
			}
			batch, paths = append(batch, d), append(paths, f.Path)
		}
		if err := im.store(batch, paths); err != nil {
			return err
		}
		left.finish(taken)
		files = files[len(taken):]
	}
	return nil
}

// describe gives a document the metadata of its file.
func (im *documentImport) describe(d *api.NewDocument, f folder.File) error {
	from, err := sourceOfFile(f)
	if err != nil {
		return err
	}
	if from != im.remembered {
		from.remember(from.id())
		im.remembered = from
	}
	if err := setMetadata(d, from, f.Modified); err != nil {
		im.bar.Clear()
		fmt.Fprintf(im.Stderr, "%s: filters do not see its front matter: %s\n", terminal.Printable(f.Path), terminal.Printable(err.Error()))
	}
	return nil
}

// batchLength returns how many of the files go into the next request.
func batchLength(files []folder.File) int {
	n, bytes := 1, files[0].Bytes
	for ; n < min(len(files), documentBatchMax); n++ {
		if bytes += files[n].Bytes; bytes > documentBatchBytesMax {
			break
		}
	}
	return n
}

// store sends a batch, which was read from paths. If the server refuses its content, store sends
// each document alone, so that only the guilty one fails.
func (im *documentImport) store(batch []api.NewDocument, paths []string) error {
	if len(batch) == 0 {
		return nil
	}
	// A collection that was deleted meanwhile must not come back with only the remaining files.
	results, err := im.server.Documents().Store(im.Ctx, im.collection, batch, api.DocumentOptions{NoWait: true, NoCreate: true})
	refused := api.KindOf(err) == api.KindTooLarge || api.KindOf(err) == api.KindUnprocessable
	switch {
	case refused && len(batch) == 1:
		im.fail(paths[0], err)
		return nil
	case refused:
		for i := range batch {
			if err := im.store(batch[i:i+1], paths[i:i+1]); err != nil {
				return err
			}
		}
		return nil
	}
	for _, r := range results {
		im.stored[r.Status]++
		im.passages, im.embedded = im.passages+r.Passages, im.embedded+r.Embedded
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
	for first, begin, advanced := 0, time.Now(), time.Now(); ; {
		info, err := im.server.Collections().Info(im.Ctx, im.collection)
		if err != nil || info.Embedding == nil {
			im.waiting = 0
			return err
		}
		if im.waiting != info.Embedding.Waiting {
			im.waiting, advanced = info.Embedding.Waiting, time.Now()
		}
		stalled := time.Since(advanced) > stalledWaitMax || !all && im.waiting > awaitedPassagesMax
		if info.Status == api.StatusRed && stalled {
			return fmt.Errorf("the documents are stored, but %s of the collection cannot be embedded now: %s",
				terminal.Counted(im.waiting, "passage"), info.Problem)
		}
		if !all && im.waiting > awaitedPassagesMax {
			return nil
		}
		first = max(first, im.waiting)
		im.bar.Show(progressLine(begin, 1-float64(im.waiting)/float64(first), terminal.Counted(im.waiting, "passage")+" to embed"))
		if service.Sleep(im.Ctx, waitPollInterval) != nil {
			return fmt.Errorf("the documents are stored, and the server goes on embedding them: %w", im.Ctx.Err())
		}
	}
}

func (im *documentImport) summarize(took time.Duration) {
	fmt.Fprintf(im.Stdout, "%s in collection %q: %d new, %d changed, %d unchanged; embedded %d of %s in %.1f s",
		terminal.Counted(im.total(), "document"), im.collection, im.stored[api.DocumentCreated], im.stored[api.DocumentUpdated],
		im.stored[api.DocumentUnchanged], max(im.embedded-im.waiting, 0), terminal.Counted(im.passages, "passage"), took.Seconds())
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
func (im *documentImport) pruneFiles(files []folder.File, prefixes []string, remove bool) error {
	present := presentAmong(files)
	return im.prune(prefixes, "file", remove, func(d api.DocumentInfo) bool { return present(d.Name) || !im.mayPrune(d) })
}

// presentAmong returns a function that reports whether a document has one of the files. A file or
// folder that could not be read is not gone.
func presentAmong(files []folder.File) func(name string) bool {
	present, unreadable := map[string]bool{}, []string(nil)
	for _, f := range files {
		if f.Skip == "" {
			present[f.Name] = true
		}
		if f.Err != nil {
			unreadable = append(unreadable, f.Name+"/")
		}
	}
	return func(name string) bool {
		return present[name] || slices.ContainsFunc(unreadable, func(dir string) bool { return strings.HasPrefix(name, dir) })
	}
}

// prune finds the documents below prefixes whose source, a "file" or a "row", is gone. It
// deletes them if remove is set, and otherwise mentions them.
func (im *documentImport) prune(prefixes []string, source string, remove bool, stays func(api.DocumentInfo) bool) error {
	var gone []string
	for _, prefix := range prefixes {
		stored, err := im.list(prefix)
		if err != nil {
			return err
		}
		for _, d := range stored {
			if !stays(d) {
				gone = append(gone, d.Name)
			}
		}
	}
	if len(gone) > 0 && !remove {
		fmt.Fprintf(im.Stdout, "kept %s of deleted or skipped %ss, such as %s; --prune deletes them\n", terminal.Counted(len(gone), "document"),
			source, terminal.Printable(gone[0]))
		return nil
	}
	if im.dryRun {
		for _, name := range gone {
			fmt.Fprintln(im.Stdout, "would delete", terminal.Printable(name))
		}
		return nil
	}
	return im.delete(gone)
}

func (im *documentImport) list(prefix string) ([]api.DocumentInfo, error) {
	stored, err := ListDocuments(im.Ctx, im.server, im.collection, prefix)
	if im.dryRun && client.StatusOf(err) == http.StatusNotFound { // the import would create the collection
		return nil, nil
	}
	return stored, err
}

func (im *documentImport) delete(gone []string) error {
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
	if _, err := server.Collections().Info(ctx, name); client.StatusOf(err) != http.StatusNotFound || api.CodeOf(err) == api.CodeNoTenantKey {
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
	if err == nil {
		fmt.Fprintf(notes, "created collection %q for the model %s\n", name, model.Name)
	}
	return err
}

// ListDocuments returns all documents whose names begin with prefix.
func ListDocuments(ctx context.Context, server *client.Client, collection, prefix string) (all []api.DocumentInfo, err error) {
	for list := (api.DocumentList{Prefix: prefix, Limit: api.MaxDocumentList}); ; {
		page, err := server.Documents().List(ctx, collection, list)
		if err != nil {
			return nil, err
		}
		all, list.After = append(all, page.Documents...), page.Next
		if page.Next == "" {
			return all, nil
		}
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
	return progressLine(w.begin, float64(w.bytesDone)/float64(w.bytes), fmt.Sprintf("%d of %d files", w.filesDone, w.files))
}

// progressLine returns a bar for the share of some work that is done, a text, and the remaining
// time.
func progressLine(begin time.Time, share float64, text string) string {
	line := terminal.Bar(share) + " " + text
	if share == 0 {
		return line
	}
	return fmt.Sprintf("%s, about %s left", line, terminal.InOneUnit(time.Duration(float64(time.Since(begin))*(1-share)/share)))
}
