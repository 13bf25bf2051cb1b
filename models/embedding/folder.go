package embedding

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
)

// folder reads the files of a model, or of one of its modules.
type folder struct {
	root   string
	module string                  // the module's path in root; "": root itself
	need   func(name string) error // downloads a file of root; nil: all files are there
}

// in returns the folder of a module.
func (f folder) in(module string) folder {
	f.module = module
	return f
}

// name returns the name of a file in messages.
func (f folder) name(file string) string { return path.Join(f.module, file) }

// path returns the path of a file, or an error that wraps fs.ErrNotExist if it is missing.
func (f folder) path(file string) (string, error) {
	if f.need != nil {
		if err := f.need(f.name(file)); err != nil {
			return "", err
		}
	}
	full := filepath.Join(f.root, f.name(file))
	_, err := os.Stat(full)
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%s: %w", f.name(file), fs.ErrNotExist)
	}
	return full, err
}

func (f folder) read(file string) ([]byte, error) {
	full, err := f.path(file)
	if err != nil {
		return nil, err
	}
	return os.ReadFile(full)
}

func (f folder) readJSON(file string, into any) error {
	b, err := f.read(file)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(b, into); err != nil {
		return fmt.Errorf("%s: %w", f.name(file), err)
	}
	return nil
}

// mapped passes the content of a large file to use.
func (f folder) mapped(file string, use func(content string) error) error {
	full, err := f.path(file)
	if err != nil {
		return err
	}
	if err := mapped(full, use); err != nil {
		return fmt.Errorf("%s: %w", f.name(file), err)
	}
	return nil
}

// optional returns nil if err says that a file is missing, and err otherwise.
func optional(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// settings reads a JSON object key by key, and remembers which keys nobody has read. After the
// first error, its methods do nothing.
type settings struct {
	file   string
	unread map[string]json.RawMessage
	err    error
}

// settings returns the settings in a file. A missing file has none.
func (f folder) settings(file string) *settings {
	s := &settings{file: f.name(file)}
	s.err = optional(f.readJSON(file, &s.unread))
	return s
}

// take decodes a setting. If it is missing or null, into keeps its value.
func (s *settings) take(key string, into any) {
	if value, found := s.unread[key]; found && s.err == nil {
		if err := json.Unmarshal(value, into); err != nil {
			s.err = fmt.Errorf("%s: %s: %w", s.file, key, err)
		}
	}
	delete(s.unread, key)
}

// require fails unless a setting is missing, null or want.
func (s *settings) require(key string, want any) {
	var got any
	s.take(key, &got)
	if got != nil && !reflect.DeepEqual(got, want) {
		s.err = fmt.Errorf("%s: %s is %v, but only %v is supported", s.file, key, got, want)
	}
}

// ignore skips settings that do not change vectors.
func (s *settings) ignore(keys ...string) {
	for _, key := range keys {
		delete(s.unread, key)
	}
}

// finish returns the first error. A setting that is neither read nor turned off is an error too,
// because it may change vectors. Newer versions of sentence-transformers keep adding settings.
func (s *settings) finish() error {
	for _, key := range slices.Sorted(maps.Keys(s.unread)) {
		value := strings.Join(strings.Fields(string(s.unread[key])), "")
		if s.err == nil && !slices.Contains([]string{"null", "false", "{}", "[]", `""`}, value) {
			return fmt.Errorf("%s: the setting %s is not supported", s.file, key)
		}
	}
	return s.err
}
