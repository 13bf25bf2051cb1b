package commands

import (
	"testing"

	"github.com/vectord/vectord/api"
)

func TestSameValue(t *testing.T) {
	f := func(a, b string, want bool) {
		t.Helper()
		if got := SameValue([]byte(a), []byte(b)); got != want {
			t.Errorf("%s and %s are the same: %t, want %t", a, b, got, want)
		}
	}
	f(`{"a":1,"b":[{"x":1,"y":2}]}`, ` {"b": [{"y":2, "x":1}], "a": 1}`, true)
	f(`"é/"`, `"\u00e9\/"`, true)
	f(`[1,100,0.25,0,-3]`, `[1.0,1E+2,25e-2,-0.0,-30e-1]`, true)
	f(``, `null`, true)
	f(`9007199254740992`, `9007199254740993`, false)
	f(`123456789012345678901234567890`, `123456789012345678901234567891`, false)
	f(`1e99999999999`, `1e99999999998`, false)
	f(`10`, `1`, false)
	f(`-1`, `1`, false)
	f(`1`, `"1"`, false)
	f(`[1,2]`, `[2,1]`, false)
	f(`"\ud800"`, `"\ud801"`, false)
	f(`1 x`, `1 y`, false)
	f(`{"a":1,"b":2}`, `{"a":2,"b":1}`, false)
	f(`{"a":1,"a":2}`, `{"a":2,"a":1}`, false)
	f(`{"a":"b"}`, `{"b":"a"}`, false)
	f(`{"a":null}`, `{}`, false)
	f(`[[1],2]`, `[[1,2]]`, false)
	f(`[]`, `{}`, false)
	f(`[null]`, `[]`, false)
	f(`true`, `"true"`, false)
	f(`[1`, `[1]`, false)
	f(`[1}`, `[1]`, false)
}

// TestStoredFingerprint fails if a change, also of a library, makes stored fingerprints useless.
func TestStoredFingerprint(t *testing.T) {
	n := api.NewTask{IdempotencyKey: "k", Payload: []byte(`{"a":[1.50,true,null],"b":"\u00e9"}`)}
	if got, want := Fingerprint(n), uint64(0x6d006f08f809a6ef); got != want {
		t.Errorf("the fingerprint is %#x, want %#x", got, want)
	}
}
