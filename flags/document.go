package flags

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/vectord/vectord/api"
)

// A document is everything that is stored about a flag. It has two lines of JSON. The first line is
// the flag, or null if the flag was deleted. The second line is the flag's history. A Set reads
// only the first line.
type document struct {
	info    *api.FlagInfo
	history []api.FlagChange // the oldest first
}

const (
	// documentPrefix begins the keys of documents. A key that begins with a zero byte is reserved
	// for the server; see Scheduler.PutReserved.
	documentPrefix = "\x00flag/"

	// historyMax and historyBytes limit the history of a flag. The oldest changes are dropped.
	historyMax   = 100
	historyBytes = 512 << 10

	// keepDeletedSeconds is how long the history of a deleted flag is kept.
	keepDeletedSeconds = 90 * 24 * 60 * 60
)

func documentKey(name string) string { return documentPrefix + name }

// flagName returns the name of the flag whose document is stored under a key.
func flagName(key string) (name string, ok bool) { return strings.CutPrefix(key, documentPrefix) }

// revision returns the number of the last change, or 0 if there is none.
func (d *document) revision() uint64 {
	if len(d.history) == 0 {
		return 0
	}
	return d.history[len(d.history)-1].Revision
}

func (d *document) encode() ([]byte, error) {
	first, err := encodeLine(d.info)
	if err != nil {
		return nil, err
	}
	entries := make([]json.RawMessage, len(d.history))
	kept, size := len(d.history), 0
	for kept > 0 && len(d.history)-kept < historyMax {
		line, err := encodeLine(&d.history[kept-1])
		if err != nil {
			return nil, err
		}
		if size += len(line); size > historyBytes {
			break
		}
		kept--
		entries[kept] = line
	}
	second, err := encodeLine(entries[kept:])
	return append(first, second...), err
}

// encodeLine returns v as JSON, followed by a line feed. It does not escape HTML characters.
func encodeLine(v any) ([]byte, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	err := e.Encode(v)
	return b.Bytes(), err
}

// decodeInfo returns the flag in a document, or nil if the flag was deleted.
func decodeInfo(name string, content []byte) (*api.FlagInfo, error) {
	first, _, _ := bytes.Cut(content, []byte("\n"))
	var info *api.FlagInfo
	if err := json.Unmarshal(first, &info); err != nil {
		return nil, fmt.Errorf("flag %q: %w", name, err)
	}
	return info, nil
}

func decodeDocument(name string, content []byte) (d document, err error) {
	if d.info, err = decodeInfo(name, content); err != nil {
		return d, err
	}
	_, second, _ := bytes.Cut(content, []byte("\n"))
	if err := json.Unmarshal(second, &d.history); err != nil {
		return d, fmt.Errorf("history of flag %q: %w", name, err)
	}
	return d, nil
}
