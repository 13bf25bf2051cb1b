package main

import "github.com/vectord/vectord/importer"

type exportCmd struct {
	File        string `arg:"" help:"File to write: .parquet or .jsonl." placeholder:"FILE"`
	Collection  string `help:"Collection to export." required:""`
	Force       bool   `help:"Replace the file if it exists."`
	serverFlags `embed:""`
}

// Help is shown by export --help.
func (exportCmd) Help() string {
	return `Examples:

    vectord export papers.parquet --collection papers
    vectord import papers.parquet --collection copy --create

The file is a table that pyarrow, polars and DuckDB read. Its columns are id, vector (vector_NAME for named vectors), payload as
JSON text, and expires_at. Memories and documents are points too, so they are included. The collection's settings, model and payload
indexes go into the Parquet file, or beside the JSON lines into FILE.collection.json. import --create uses them.

An export is no snapshot: it may miss points that are written meanwhile. For that, use vectord backup.`
}

// Run writes all points of the collection to the file.
func (c *exportCmd) Run(s *session) error {
	e := importer.Export{File: c.File, Collection: c.Collection, Force: c.Force, Client: c.Client}
	return e.Run(s.Ctx, s.Stdout, s.Stderr)
}
