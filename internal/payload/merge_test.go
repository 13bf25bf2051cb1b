package payload

import (
	"encoding/json"
	"testing"
)

// TestMergeWritesJSON checks texts for which fastjson writes escape sequences of Go.
func TestMergeWritesJSON(t *testing.T) {
	for _, text := range []string{`"\u001b[31mred"`, `"page\u000bbreak"`, `"nul\u0000"`, `"a\nb 🫩"`, `"a\nb\u007f"`} {
		for _, given := range []string{`{"log":` + text + `}`, `{` + text + `:1}`} {
			got, err := mergeParsed([]byte(`{"x":1}`), []byte(given), nil)
			if err != nil || !json.Valid(got) {
				t.Errorf("%s gives %s (%v)", given, got, err)
			}
			paths, err := ParsePaths([]string{"log.level"})
			if err != nil {
				t.Fatal(err)
			}
			s := Selection{Exclude: paths}
			if got, err := s.Of([]byte(given)); err != nil || !json.Valid(got) {
				t.Errorf("%s without log.level gives %s (%v)", given, got, err)
			}
		}
	}
}
