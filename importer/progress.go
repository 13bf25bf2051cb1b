package importer

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/vectord/vectord/importer/internal/transfer"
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
	importStateBytesMax = 1 << 20
)

// openState returns the state of a new import or, with --resume, the saved state of the interrupted
// one.
func (o *Options) openState() (*importState, error) {
	state, err := o.newState()
	if err != nil || !o.Resume {
		return state, err
	}
	if err := state.resume(); err != nil {
		return nil, fmt.Errorf("--resume: %w", err)
	}
	return state, nil
}

// newState returns the state of an import that has not begun.
func (o *Options) newState() (*importState, error) {
	state := &importState{path: o.Files[0] + transfer.ProgressSuffix, Version: importStateVersion, URL: o.URL,
		Collection: o.Collection, Columns: fmt.Sprintf("%+v", o.columns())}
	paths := o.Files
	if o.Columns.Lines != "" {
		paths = append(slices.Clone(paths), o.Columns.Lines)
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
	return state, nil
}

// resume takes the progress from the file, if that belongs to the same import.
func (s *importState) resume() error {
	f, err := os.Open(s.path)
	if errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("no import of %s was interrupted (there is no %s)", strings.TrimSuffix(s.path, transfer.ProgressSuffix), s.path)
	}
	if err != nil {
		return err
	}
	defer f.Close()
	var kept importState
	if err := json.NewDecoder(io.LimitReader(f, importStateBytesMax)).Decode(&kept); err != nil {
		return fmt.Errorf("%s is damaged, remove it and start over: %w", s.path, err)
	}
	s.Points, kept.path = kept.Points, s.path
	if !reflect.DeepEqual(&kept, s) {
		return fmt.Errorf("%s belongs to an import of other files, with other flags, or into collection %q of %s; "+
			"repeat that one, or start over without --resume", s.path, kept.Collection, kept.URL)
	}
	return nil
}

func (s *importState) save() error { return transfer.SaveJSON(s.path, s) }

func (s *importState) remove() error { return transfer.RemoveFile(s.path) }
