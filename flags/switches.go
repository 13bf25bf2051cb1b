package flags

import (
	"bytes"
	"encoding/json"
	"fmt"
)

// Has reports whether there is a flag of the given name.
func (s *Set) Has(flag string) bool { return s.Get(flag) != nil }

// Enabled reports whether one of the server's own optimizations is on; see api.FlagBatching.
// It also returns the variant of the flag that says so, or "" if there is no such flag, or if the
// flag is disabled. The optimization is on then.
//
// The subject identifies what the server does at the moment, such as a search. The rules of the
// flag can test the collection; "" if there is none.
func (s *Set) Enabled(flag, collection string, subject uint64) (on bool, variant string) {
	f := s.Get(flag)
	if f == nil {
		return true, ""
	}
	attributes, err := json.Marshal(map[string]string{keyAttribute: fmt.Sprintf("%016x", subject), "collection": collection})
	if err != nil {
		return true, ""
	}
	of, err := NewSubject(attributes)
	if err != nil {
		return true, ""
	}
	defer of.Close()
	result := f.Evaluate(of)
	if result.Value == nil {
		return true, ""
	}
	return !bytes.Equal(bytes.TrimSpace(result.Value), []byte("false")), result.Variant
}
