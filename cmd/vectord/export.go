package main

import (
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer"
)

type exportCmd struct {
	File        string  `arg:"" help:"File to write: .parquet or .jsonl." placeholder:"FILE"`
	Collection  string  `help:"Collection to export, or COLLECTION:TENANT for one tenant's part." required:""`
	Filter      *string `help:"Export only the points that match this filter." placeholder:"JSON"`
	Force       bool    `help:"Replace the file if it exists."`
	serverFlags `embed:""`
}

// Help is shown by export --help.
func (exportCmd) Help() string {
	return `Examples:

    vectord export papers.parquet --collection papers
    vectord import papers.parquet --collection copy --create
    vectord export ada.jsonl --collection memories --filter '{"must": [{"key": "scope.user_id", "match": {"value": "ada"}}]}'

The file is a table that pyarrow, polars and DuckDB read. Its columns are id, vector (vector_NAME for named vectors), payload as
JSON text, expires_at, and shard_key if the collection has shard keys. Memories and documents are points too, so they are included.
The collection's settings, model, payload indexes and shard keys go into the Parquet file, or beside the JSON lines into
FILE.collection.json. import --create uses them.

An export is no snapshot: it may miss points that are written meanwhile. For that, use vectord backup.`
}

// Run writes the points of the collection to the file.
func (c *exportCmd) Run(s *session) (err error) {
	e := importer.Export{File: c.File, Collection: c.Collection, Force: c.Force, Client: c.Client}
	if c.Filter != nil {
		if e.Filter, err = api.ParseFilter([]byte(*c.Filter)); err != nil {
			return fmt.Errorf("--filter: %w", err)
		}
	}
	return e.Run(s.Ctx, s.Stdout, s.Stderr)
}
