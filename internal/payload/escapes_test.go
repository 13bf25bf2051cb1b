package payload

import (
	"encoding/json"
	"strconv"
	"strings"
	"testing"
)

func FuzzCorrectEscapes(f *testing.F) {
	for _, s := range []string{"", "\x1b[31mred", "a\vb\a\x00\x7f", "line\nand 🫩", `C:\temp\x41`, "\xff\n", `\\U0001`, "\"\u00ad"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		written := strconv.AppendQuote(nil, s)
		var got string
		if err := json.Unmarshal(correctEscapes(written), &got); err != nil || got != strings.ToValidUTF8(s, "\uFFFD") && got != string([]rune(s)) {
			t.Errorf("%q became %s, and then %q (%v)", s, correctEscapes(written), got, err)
		}
		valid, err := json.Marshal(s)
		if err != nil {
			t.Fatal(err)
		}
		if string(correctEscapes(valid)) != string(valid) {
			t.Errorf("%s was valid and became %s", valid, correctEscapes(valid))
		}
		correctEscapes([]byte(s)) // must not panic
	})
}
