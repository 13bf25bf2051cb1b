package main

import (
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"

	"github.com/alecthomas/kong"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer"
	"github.com/vectord/vectord/importer/qdrant"

	"github.com/vectord/vectord/importer/table"
)

type importCmd struct {
	Files          []string `arg:"" optional:"" help:"Folders and documents, or tables: .parquet, .arrow, .csv, .jsonl, .npy, .npz, .fvecs, .fbin or .u8bin, each also with .gz." placeholder:"FILE"`
	FromQdrant     string   `help:"Instead of files: copy the collections of this server with Qdrant's REST API." placeholder:"URL" name:"from-qdrant"`
	FromAPIKey     string   `help:"API key of this server." placeholder:"KEY" name:"from-api-key" setting:""`
	FromAPIKeyFile string   `help:"File with that key in its first line." placeholder:"FILE" name:"from-api-key-file" setting:""`
	serverFlags    `embed:""`
	Collection     string `help:"Collection to load into, default for documents: documents. With --from-qdrant the collection to copy, default: all." short:"c" placeholder:"NAME"`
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

	Wait bool `help:"Wait until all passages of documents are embedded, or until vectors are indexed and the collection is green."`

	given []string // the names of the flags on the command line
}

// columnFlags say how the columns of a table become points. See table.Options.
type columnFlags struct {
	Vector     []string `help:"Column with a vector; repeat it for several. TYPE reads bytes: float32, float16, bfloat16, bits or pgvector." placeholder:"COLUMN[=NAME][:TYPE]" sep:"none" xor:"content"`
	Text       string   `help:"Column with a text that the server embeds, instead of a vector." placeholder:"COLUMN" xor:"content" once:"to embed several columns, join them in the table first"`
	Ignore     []string `help:"Columns to leave out." placeholder:"COLUMN"`
	IDField    string   `help:"Column with the ids; default: id, if there is one." name:"id-field" placeholder:"COLUMN" xor:"ids"`
	NumberRows bool     `help:"Number the rows, and keep their ids in the payload." xor:"ids"`
	FirstID    *uint64  `help:"Id of the first row if rows are numbered. Needed if the collection has numbered points." name:"first-id" placeholder:"N"`
	Lines      string   `help:"Text file whose line n is added to the payload of row n." placeholder:"FILE"`
	LinesField string   `help:"With --lines: payload key of the text." default:"text"`
}

// Help is shown by import --help.
func (importCmd) Help() string {
	return `Examples:

    vectord import README.md ./handbook
    vectord import ./notes --collection notes --exclude 'drafts/' --watch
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
	fromFiles := len(c.Files) > 0 || c.Create || c.Distance != "" || c.DryRun || c.SkipBadRows != "" || c.IgnoreModel || c.Wait ||
		!reflect.DeepEqual(c.documentFlags, documentFlags{}) || !reflect.DeepEqual(c.columnFlags, columnFlags{LinesField: c.LinesField})
	switch {
	case c.FromQdrant != "" && fromFiles:
		return errors.New("--from-qdrant and files, with the flags for them, cannot be given together")
	case c.FromQdrant != "":
		return nil
	case len(c.Files) == 0:
		return errors.New(`expected "<files> ..." or --from-qdrant`)
	case c.DryRun && (c.Watch || c.Wait):
		return errors.New("--dry-run cannot be given together with --watch or --wait")
	case c.Collection == "" && !c.options().ReadsDocuments():
		const reason = "tables and vectors need --collection"
		if _, err := os.Stat(c.Files[0]); err != nil { // it may be a misspelt document
			return fmt.Errorf("%w; %s", err, reason)
		}
		return errors.New(reason)
	}
	return nil
}

// documentsHelp is the part of import --help about documents.
const documentsHelp = `A folder or a file becomes documents that vectord search finds: text, Markdown, HTML, source
code, PDF, Word, PowerPoint, Excel, OpenDocument text, EPUB and Jupyter notebooks. Their collection is created if
necessary. Hidden, ignored and binary files and tables are skipped. If a file cannot be read, the others are still
imported, and the exit code is 1. Importing again embeds only what has changed. --dry-run only prints the names of the
documents, and of those that --prune would delete.`

// documentFlags are the flags of import for documents.
type documentFlags struct {
	Prefix  string   `help:"Documents: begin their names with this instead of the folder's name, or before the name of a file or table of texts." placeholder:"NAME"`
	Prune   bool     `help:"Documents: delete those of the folder or table of texts whose files or rows are gone or are now skipped."`
	All     bool     `help:"Documents: also read hidden files, those that Git ignores, a website's scripts and styles, and .json files."`
	Exclude []string `help:"Documents: skip the files that match this pattern, as in a .gitignore; repeat it for several." placeholder:"PATTERN" sep:"none"`
	Watch   bool     `help:"Documents: go on until Ctrl-C, store files when they change, and delete the documents of those that disappear."`
}

// flagsForDocuments are all flags of import that fit documents.
var flagsForDocuments = []string{"collection", "create", "dry-run", "prefix", "prune", "all", "exclude", "watch", "wait",
	"url", "api-key", "api-key-file", "config"}

// AfterApply refuses the flags that an import would ignore. kong calls it.
func (c *importCmd) AfterApply(line *kong.Context) error {
	documents := c.options().ReadsDocuments()
	if documents && c.Collection == "" {
		c.Collection = api.DefaultDocumentCollection
	}

	for _, step := range line.Path {
		if step.Flag == nil || step.Resolved {
			continue
		}
		name := step.Flag.Name
		if documents && !slices.Contains(flagsForDocuments, name) {
			return fmt.Errorf("--%s does not fit folders and documents, nor the flags for them", name)
		}
		c.given = append(c.given, name)
	}
	return nil
}

// Run imports files or copies collections from a server.
func (c *importCmd) Run(s *session) error {
	if c.FromQdrant == "" {
		return importer.Run(s.Ctx, c.options(), s.Stdout, s.Stderr)
	}
	key, err := readSecret("from-api-key", c.FromAPIKey, c.FromAPIKeyFile)
	if err != nil {
		return err
	}
	return qdrant.Copy(s.Ctx, qdrant.Options{From: c.FromQdrant, FromAPIKey: key, URL: c.URL, Client: c.Client,
		Collection: c.Collection, Batch: c.Batch, Resume: c.Resume}, s.Stdout, s.Stderr)
}

func (c *importCmd) options() *importer.Options {
	return &importer.Options{Files: c.Files, URL: c.URL, Client: c.Client, Collection: c.Collection, Create: c.Create,
		Distance: c.Distance, Batch: c.Batch, Concurrency: c.Concurrency, Resume: c.Resume, DryRun: c.DryRun,
		SkipBadRows: c.SkipBadRows, IgnoreModel: c.IgnoreModel, Given: c.given,
		Columns: table.Options{IDField: c.IDField, NumberRows: c.NumberRows, Vectors: c.Vector, Text: c.Text,
			Ignore: c.Ignore, Lines: c.Lines, LinesField: c.LinesField},
		FirstID: c.FirstID, Prefix: c.Prefix, Prune: c.Prune, All: c.All, Exclude: c.Exclude, Wait: c.Wait, Watch: c.Watch}
}
