package worker

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/big"
	"strings"
	"testing"
	"time"
)

func TestEncodeRefusesLosses(t *testing.T) {
	f := func(v any, want string) {
		t.Helper()
		data, err := encodeResult(v)
		if got := fmt.Sprint(string(data), err); !strings.Contains(got, want) {
			t.Errorf("%#v: got %s, want %s", v, got, want)
		}
	}
	type inner struct{ A string }
	type invoice struct {
		inner
		Cache any `json:"-"`
		total int
	}
	f(nil, "null")
	f(invoice{inner: inner{"\ufffd"}, Cache: invoice{total: 1}}, "{\"A\":\"\ufffd\"}")
	f([]any{time.Unix(0, 0).UTC(), big.NewInt(7), []byte{0xff}}, `["1970-01-01T00:00:00Z",7,"/w=="]`)
	f([]*invoice{{total: 900}}, "the field total of worker.invoice would be lost")
	f(map[string]any{"error": errors.New("no")}, "would be lost")
	f(invoice{inner: inner{"é"[:1]}}, "invalid UTF-8")
	f(map[string]int{"\xff": 1}, "invalid UTF-8")
	f(math.NaN(), "NaN")
}

func TestDecodeRefusesRounding(t *testing.T) {
	type ids struct {
		Typed  uint64
		Number json.Number
		Free   map[string]any
	}
	f := func(data string, refused bool) {
		t.Helper()
		if got, err := decode[ids]([]byte(data)); (err != nil) != refused {
			t.Errorf("%s: got %v, %v", data, got, err)
		}
	}
	f(`{"Typed":18446744073709551615,"Number":9007199254740993}`, false)
	f(`{"Free":{"a":[9007199254740992,1000000000000000000,0.12345678901234567,1e300,"9007199254740993"]}}`, false)
	f(`{"Free":{"a":[-9007199254740993]}}`, true)
	f(`{"Free":{"a":1152921504606846976}}`, true) // a float64 holds it, but is written with other digits
	if got, err := decode[any]([]byte("9007199254740993")); err == nil {
		t.Errorf("got %v, want an error", got)
	}
}

func TestRefuseRenaming(t *testing.T) {
	type Common struct{ ID int }
	type price struct {
		*Common
		Cents int `json:"amount,omitempty"`
		At    time.Time
	}
	f := func(data string, refused bool) {
		t.Helper()
		if err := refuseRenaming[map[string][]*price]([]byte(`{"a":[null,` + data + `]}`)); (err != nil) != refused {
			t.Errorf("%s: %v", data, err)
		}
	}
	f(`{"id":1,"amount":950,"At":null}`, false)
	f(`{"amount":950}`, false)
	f(`{"ID":1,"amount":950,"At":null,"removed":1}`, false)
	f(`{"ID":1,"cents":950,"At":null}`, true)
	f(`{"Key":1,"amount":950,"At":null}`, true)
	f(`{"ID":1,"At":null,"removed":"text"}`, false)
	if err := refuseRenaming[withKind]([]byte(`{"kind":"a"}`)); err != nil {
		t.Error(err)
	}
}

// withKind writes a field that it does not have.
type withKind struct {
	Note string `json:",omitempty"`
}

func (withKind) MarshalJSON() ([]byte, error) { return []byte(`{"kind":"a"}`), nil }
