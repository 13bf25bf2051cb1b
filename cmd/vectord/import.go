package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"time"

	"github.com/vectord/vectord/bench/dataset"
	"github.com/vectord/vectord/internal/durable"
)

type importCmd struct {
	Files          []string `arg:"" optional:"" help:"Folders and documents, or tables: .parquet, .arrow, .csv, .jsonl, .npy, .npz, .fvecs, .fbin or .u8bin, each also with .gz." placeholder:"FILE"`
	FromQdrant     string   `help:"Instead of files: copy the collections of this server with Qdrant's REST API." placeholder:"URL" name:"from-qdrant"`
	FromAPIKey     string   `help:"API key of this server." placeholder:"KEY" name:"from-api-key" setting:""`
	FromAPIKeyFile string   `help:"File with that key in its first line." placeholder:"FILE" name:"from-api-key-file" setting:""`
	serverFlags    `embed:""`
	Collection     string `help:"Collection to load into; with --from-qdrant the collection to copy, default: all."`
	Create         bool   `help:"Create the collection if it does not exist."`
	Distance       string `help:"With --create: cosine (the default), euclid, dot or manhattan." placeholder:"NAME"`
	Batch          int    `help:"Points per request. Not for texts." default:"256"`
	Concurrency    int    `help:"Concurrent requests when loading files. Not for texts." default:"4"`
	Resume         bool   `help:"Continue an interrupted import of the same files or server."`
	DryRun         bool   `help:"Show what becomes of each column and check all rows, but write nothing."`
	SkipBadRows    string `help:"Write bad rows to this file as JSON lines, instead of stopping at the first." placeholder:"FILE"`
	IgnoreModel    bool   `help:"Disregard the model that made the vectors of an export."`

	columnFlags   `embed:""`
	documentFlags `embed:""`

	given []string // the names of the flags on the command line
}

// columnFlags say how the columns of a table become points. See dataset.Options.
type columnFlags struct {
	Vector     []string `help:"Column with a vector; repeat it for several. TYPE reads bytes: float32, float16, bfloat16, bits or pgvector." placeholder:"COLUMN[=NAME][:TYPE]" sep:"none" xor:"content"`
	Text       string   `help:"Column with a text that the server embeds, instead of a vector." placeholder:"COLUMN" xor:"content"`
	Ignore     []string `help:"Columns to leave out." placeholder:"COLUMN"`
	IDField    string   `help:"Column with the ids; default: id, if there is one." name:"id-field" placeholder:"COLUMN" xor:"ids"`
	NumberRows bool     `help:"Number the rows, and keep their ids in the payload." xor:"ids"`
	FirstID    *uint64  `help:"Id of the first row if rows are numbered. Needed if the collection has numbered points." name:"first-id" placeholder:"N"`
	Lines      string   `help:"Text file whose line n is added to the payload of row n." placeholder:"FILE"`
	LinesField string   `help:"With --lines: payload key of the text." default:"text"`
}

func (f *columnFlags) options() dataset.Options {
	o := dataset.Options{IDField: f.IDField, NumberRows: f.NumberRows, Vectors: f.Vector, Text: f.Text, Ignore: f.Ignore,
		Lines: f.Lines, LinesField: f.LinesField}
	if f.FirstID != nil {
		o.FirstID = *f.FirstID
	}
	return o
}

// Help is shown by import --help.
func (importCmd) Help() string {
	return `Examples:

    vectord import ./handbook --collection handbook
    vectord import embeddings.npy --collection papers --create --distance cosine
    vectord import part-*.parquet --collection shop --dry-run
    vectord import products.csv --collection products --text description
    vectord import base.fvecs --lines base.txt --lines-field word --collection words --create
    vectord import --from-qdrant http://qdrant:6333 --from-api-key-file key

` + documentsHelp + `

In a table, the only column with lists of numbers is the vector, the column "id" is the id, and all other columns become the
payload. An id that is neither a number nor a UUID becomes a UUID, and stays in the payload. Without ids, the rows are numbered
through all files. A table with a text and no vector becomes documents that vectord search finds. Files of vectord export and of
the console become the same points again.

The progress is saved beside the first file, in FILE.vectord-import, until the import is complete. After an interruption, run the
same command with --resume to continue after the last acknowledged batch.

--from-qdrant copies collections with their settings, payload indexes, points and aliases. At the end it compares the numbers of
points and a sample of the points. Do not write to the source meanwhile. The progress is saved in the current directory, in
HOST_PORT.vectord-import. --url and --api-key belong to the target, a vectord server.`
}

// Validate refuses flags that cannot be combined. kong calls it.
func (c *importCmd) Validate() error {
	fromFiles := len(c.Files) > 0 || c.Create || c.Distance != "" || c.DryRun || c.SkipBadRows != "" || c.IgnoreModel || c.documentFlags != documentFlags{} ||
		!reflect.DeepEqual(c.columnFlags, columnFlags{LinesField: c.LinesField})
	switch {
	case c.FromQdrant != "" && fromFiles:
		return errors.New("--from-qdrant and files, with the flags for them, cannot be given together")
	case c.FromQdrant != "":
		return nil
	case len(c.Files) == 0:
		return errors.New(`expected "<files> ..." or --from-qdrant`)
	case c.Collection == "":
		return errors.New("missing flags: --collection=STRING")
	}
	return nil
}

// Run imports files or copies collections from a server.
func (c *importCmd) Run(s *session) error {
	if c.FromQdrant != "" {
		return c.migrate(s)
	}
	if c.readsDocuments() {
		return c.importDocuments(s)
	}
	return c.importTable(s)
}

const (
	// importSaveEvery is how often an import saves its progress. A killed import repeats at most
	// this much work.
	importSaveEvery = time.Second

	// importAttempts lets an import survive a restart of the server: the backoffs between the
	// attempts add up to ten seconds.
	importAttempts = 12
)

// importState is the saved progress of an import. Its file lies beside the first data set.
type importState struct {
	path string

	Version    int          `json:"version"`
	URL        string       `json:"url"`
	Collection string       `json:"collection"`
	Files      []importFile `json:"files"`
	Columns    string       `json:"columns"` // the flags that determine the points
	Points     uint64       `json:"points"`  // all points before this position are acknowledged
}

type importFile struct {
	Path     string `json:"path"`
	Size     int64  `json:"size"`
	Modified int64  `json:"modified"` // nanoseconds since the Unix epoch
}

const (
	importStateVersion  = 2
	importStateSuffix   = ".vectord-import"
	importStateBytesMax = 1 << 20
)

// openState returns the state of a new import or, with --resume, the saved state of the interrupted
// one.
func (c *importCmd) openState() (*importState, error) {
	state := &importState{path: c.Files[0] + importStateSuffix, Version: importStateVersion, URL: c.URL,
		Collection: c.Collection, Columns: fmt.Sprintf("%+v", c.options())}
	paths := c.Files
	if c.Lines != "" {
		paths = append(slices.Clone(paths), c.Lines)
	}
	for _, path := range paths {
		info, err := os.Stat(path)
		if err != nil {
			return nil, err
		}
		if path, err = filepath.Abs(path); err != nil {
			return nil, err
		}
		state.Files = append(state.Files, importFile{path, info.Size(), info.ModTime().UnixNano()})
	}
	if !c.Resume {
		return state, nil
	}
	f, err := os.Open(state.path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("--resume: no import of %s was interrupted (there is no %s)", c.Files[0], state.path)
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var kept importState
	if err := json.NewDecoder(io.LimitReader(f, importStateBytesMax)).Decode(&kept); err != nil {
		return nil, fmt.Errorf("--resume: %s is damaged, remove it and start over: %w", state.path, err)
	}
	state.Points, kept.path = kept.Points, state.path
	if !reflect.DeepEqual(&kept, state) {
		return nil, fmt.Errorf("--resume: %s belongs to an import of other files, with other flags, or into collection %q of %s; "+
			"repeat that one, or start over without --resume", state.path, kept.Collection, kept.URL)
	}
	return state, nil
}

func (s *importState) save() error { return saveJSON(s.path, s) }

func (s *importState) remove() error { return removeFile(s.path) }

// saveJSON writes v as JSON and replaces the file atomically.
func saveJSON(path string, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return durable.WriteFile(durable.OS, path, append(b, '\n'))
}

func removeFile(path string) error {
	if err := os.Remove(path); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}
