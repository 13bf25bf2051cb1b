package importer

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer/folder"
)

// setMetadata gives the document of a file its metadata: its source, its time, a citation and its
// front matter. If it returns an error, only the front matter is missing.
func setMetadata(d *api.NewDocument, from source, modified time.Time) error {
	fields, err := folder.MetadataOf(d)
	fields[sourceKey] = fmt.Appendf(nil, "%q", from.id())
	fields[api.FileModifiedKey] = modifiedJSON(modified)
	d.Metadata, _ = json.Marshal(fields) // all values are valid JSON
	return err
}

func modifiedJSON(t time.Time) []byte { return fmt.Appendf(nil, "%q", t.UTC().Format(time.RFC3339)) }
