package importer

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"path/filepath"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer/table"
	"github.com/vectord/vectord/internal/terminal"
)

// rowPrefix returns the beginning of the names of a file's documents.
func (im *tableImport) rowPrefix(file string) string {
	return path.Join(im.Prefix, filepath.Base(file)) + "#"
}

// sourceOf returns the value of sourceKey for the rows of a table.
func sourceOf(file string) (string, error) {
	absolute, err := filepath.Abs(file)
	return hashOfPath(absolute), err
}

// documentOf returns the document for a row of a table of texts.
func (im *tableImport) documentOf(r table.Row) api.NewDocument {
	metadata := []byte("{")
	if members := bytes.TrimSpace(r.Payload); len(members) > 0 {
		if members = bytes.TrimSpace(members[1 : len(members)-1]); len(members) > 0 {
			metadata = append(append(metadata, members...), ',')
		}
	}

	name := im.rowPrefix(r.File) + r.Key
	var columns map[string]json.RawMessage
	_ = json.Unmarshal(r.Payload, &columns) // a row may have no other columns
	if _, cited := columns[api.CitationKey]; !cited {
		citation, _ := json.Marshal(name) // every string has a JSON form
		metadata = fmt.Appendf(metadata, "%q:%s,", api.CitationKey, citation)
	}

	metadata = fmt.Appendf(metadata, "%q:%q}", sourceKey, im.sources[r.File])
	return api.NewDocument{Name: name, Text: r.Text, Format: api.FormatText, Metadata: metadata}
}

// checkSources keeps a table from replacing the documents of another one with the same file name.
// With --prefix, the user has chosen the names.
func (im *tableImport) checkSources() error {
	if im.Prefix != "" {
		return nil
	}
	for _, file := range im.Files {
		page, err := im.server.Documents().List(im.Ctx, im.Collection, api.DocumentList{Prefix: im.rowPrefix(file)})
		if client.StatusOf(err) == http.StatusNotFound {
			return nil
		}
		if err != nil {
			return err
		}
		sources := map[string]bool{}
		for _, d := range page.Documents {
			if source := sourceIn(d.Metadata); source != "" {
				sources[source] = true
			}
		}
		if len(sources) > 0 && !sources[im.sources[file]] {
			return fmt.Errorf(`collection %q has the rows of a %s from another folder: --prefix NAME keeps both tables, `+
				`and "--prefix ." replaces those rows, for example if the file has moved`, im.Collection, filepath.Base(file))
		}
	}
	return nil
}

// storeTexts stores each row as a document, with the other columns as its metadata.
func (im *tableImport) storeTexts() error {
	if err := im.checkSources(); err != nil {
		return err
	}
	if err := EnsureTextCollection(im.Ctx, im.server, im.Collection, im.Stderr); err != nil {
		return err
	}
	documents := im.newDocumentImport(im.session, im.server)
	begin := time.Now()
	err := im.storeRows(documents)
	documents.bar.Clear()
	if _, bad := errors.AsType[*table.RowError](err); bad {
		err = fmt.Errorf("%w; --skip-bad-rows FILE skips such rows", err)
	}
	if err != nil {
		return fmt.Errorf("%w (after %s, which will not be embedded again)", err, terminal.Counted(documents.total(), "row"))
	}
	if err := documents.awaitVectors(im.Wait); err != nil {
		return err
	}
	fmt.Fprintf(im.Stdout, "the table has no vectors, so column %q became documents in %.1f s\n", im.table.TextColumn(),
		time.Since(begin).Seconds())
	fmt.Fprintf(im.Stdout, "%s: %d new, %d changed, %d unchanged\n", terminal.Counted(documents.total(), "row"),
		documents.stored[api.DocumentCreated], documents.stored[api.DocumentUpdated], documents.stored[api.DocumentUnchanged])
	if repeated := int(im.table.Counts.Rows-im.table.Counts.Bad) - len(im.names); repeated > 0 {
		fmt.Fprintf(im.Stdout, "%s replaced an earlier row with the same id\n", terminal.Counted(repeated, "row"))
	}
	im.reportRows()
	if len(im.names) == 0 { // and --prune must not delete everything
		return fmt.Errorf("all rows are bad; %s says why", im.SkipBadRows)
	}
	if err := im.pruneRows(documents); err != nil {
		return err
	}
	all, err := ListDocuments(im.Ctx, im.server, im.Collection, "")
	if err != nil {
		return fmt.Errorf("the rows were stored, but counting the documents failed: %w", err)
	}
	fmt.Fprintf(im.Stdout, "%s in collection %q\n", terminal.Counted(len(all), "document"), im.Collection)
	documents.advise()
	if len(documents.failed) > 0 {
		return fmt.Errorf("%s could not be imported", terminal.Counted(len(documents.failed), "row"))
	}
	return nil
}

// pruneRows prunes the documents of the files that no longer have a good row. All rows must have
// been read.
func (im *tableImport) pruneRows(documents *documentImport) error {
	var prefixes []string
	for _, file := range im.Files {
		prefixes = append(prefixes, im.rowPrefix(file))
	}
	gone, err := documents.findGone(prefixes, func(d api.DocumentInfo) bool { return im.names[d.Name] })
	if err != nil {
		return err
	}
	return documents.prune(gone, "row", im.Prune)
}

func (im *tableImport) storeRows(documents *documentImport) error {
	var batch []api.NewDocument
	var names []string
	size := 0
	for {
		r, err := im.table.NextRow()
		if errors.Is(err, io.EOF) {
			return documents.store(batch, names)
		}
		if err != nil {
			return err
		}
		d := im.documentOf(r)
		if len(batch) == documentBatchMax || size+len(d.Text) > documentBatchBytesMax || slices.Contains(names, d.Name) {
			if err := documents.store(batch, names); err != nil {
				return err
			}
			batch, names, size = nil, nil, 0
			documents.bar.Show(fmt.Sprintf("%s %d rows", terminal.Bar(im.table.Share()), documents.total()))
		}
		batch, names, size = append(batch, d), append(names, d.Name), size+len(d.Text)
	}
}
