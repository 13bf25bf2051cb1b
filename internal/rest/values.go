package rest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/vectord/vectord/api"
)

// notOffered is a field that would change the response but that this server does not support. It
// accepts only null and empty values.
type notOffered struct{}

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (*notOffered) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	raw, err := d.ReadValue()
	if err != nil {
		return err
	}
	switch string(raw) {
	case "null", "[]", "{}", `""`:
		return nil
	}
	return api.Errorf(api.KindUnsupported, "not offered by this server")
}

// payloadJSON is a payload as the client sent it, or nil for null. It owns its bytes.
type payloadJSON []byte

func (p *payloadJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	*p = nil
	raw, err := d.ReadValue()
	if err != nil {
		return err
	}
	switch raw.Kind() {
	case 'n':
		return nil
	case '{':
	default:
		return api.Errorf(api.KindInvalid, "expected an object or null, got %s", api.Excerpt(raw))
	}
	if len(raw) > api.MaxPayloadBytes {
		return api.Errorf(api.KindUnprocessable, "%d bytes, at most %d are accepted",
			len(raw), api.MaxPayloadBytes)
	}
	if err := checkDepth(raw); err != nil {
		return err
	}
	*p = bytes.Clone(raw)
	return nil
}

func (p payloadJSON) MarshalJSON() ([]byte, error) { return p, nil }

// rawJSON is any JSON value, stored unchanged, or nil for null. It owns its bytes.
type rawJSON json.RawMessage

func (r *rawJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	*r = nil
	raw, err := d.ReadValue()
	if err != nil || raw.Kind() == 'n' {
		return err
	}
	*r = bytes.Clone(raw)
	return checkDepth(raw)
}

func checkDepth(raw jsontext.Value) error {
	if depth := api.JSONDepth(raw); depth > api.MaxPayloadDepth {
		return api.Errorf(api.KindUnprocessable, "nested %d deep, at most %d are accepted",
			depth, api.MaxPayloadDepth)
	}
	return nil
}

// rawObject checks that raw is a JSON object and returns a compact copy of it.
func rawObject(raw jsontext.Value, field string) (json.RawMessage, error) {
	if raw.Kind() != '{' {
		return nil, InBody(api.Errorf(api.KindInvalid, "%s: expected an object, got %s", field, api.Excerpt(raw)))
	}
	if err := checkDepth(raw); err != nil {
		return nil, api.Errorf(api.KindOf(err), "%s: %v", field, err)
	}
	compact := raw.Clone()
	if err := compact.Compact(); err != nil {
		return nil, bodyError(err)
	}
	return json.RawMessage(compact), nil
}

// given reports whether a value is neither absent nor null.
func given(v jsontext.Value) bool { return len(v) > 0 && v.Kind() != 'n' }

// timeJSON is a time in milliseconds since the Unix epoch. Clients send it as a number or in a
// format that api.ParseDatetime accepts. 0 and null mean no time.
type timeJSON int64

func (t *timeJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	*t = 0
	raw, err := d.ReadValue()
	if err != nil || raw.Kind() == 'n' {
		return err
	}
	if n, ok, err := millisOf(raw); ok {
		*t = timeJSON(n)
		return err
	}
	var moment api.Datetime
	if moment.UnmarshalJSON(raw) != nil || moment < 1000 {
		return noTime(raw)
	}
	*t = timeJSON(moment / 1000)
	return nil
}

// ReadTime reads a field with a time, such as "expires_at". It returns milliseconds since the Unix
// epoch, and 0 for no time.
func ReadTime(field []byte) (int64, error) {
	var t timeJSON
	err := decodeInner(field, &t)
	return int64(t), err
}

// InSeconds reports whether a time in milliseconds since 1970 comes from a client that has mistaken
// the unit for seconds. It would be a time in the first months of 1970. So a new point would expire
// at once, and a task would not wait for its start.
func InSeconds(millis int64) bool {
	const secondsIn1973, secondsIn2286 = 100_000_000, 10_000_000_000
	return millis >= secondsIn1973 && millis < secondsIn2286
}

// millisOf reads a number of milliseconds since 1970. It returns false if raw is no such number,
// and an error if the time cannot be written as text.
func millisOf(raw jsontext.Value) (n int64, ok bool, err error) {
	n, err = strconv.ParseInt(string(raw), 10, 64)
	if err != nil || n < 0 {
		return 0, false, nil
	}
	if n > int64(api.MaxTimestamp) {
		err = invalid(n, fmt.Sprintf("from 0 to %d milliseconds since 1970", api.MaxTimestamp))
	}
	if InSeconds(n) {
		err = invalid(n, "in milliseconds since 1970, not in seconds")
	}
	return n, true, err
}

// momentJSON is a time, possibly before 1970: a string that api.ParseDatetime accepts, or
// milliseconds since 1970. null means no time.
type momentJSON api.Datetime

func (m *momentJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	*m = 0
	raw, err := d.ReadValue()
	if err != nil || raw.Kind() == 'n' {
		return err
	}
	if n, ok, err := millisOf(raw); ok {
		*m = momentJSON(n * 1000)
		return err
	}
	if (*api.Datetime)(m).UnmarshalJSON(raw) != nil {
		return noTime(raw)
	}
	return nil
}

func noTime(raw jsontext.Value) error {
	return api.Errorf(api.KindInvalid,
		"expected milliseconds since 1970 or a time like 2026-01-31T12:00:00Z, got %s", api.Excerpt(raw))
}

// secondsJSON is a duration in milliseconds. In JSON it is in whole seconds, rounded up.
type secondsJSON int64

func (s *secondsJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	*s = 0
	if d.PeekKind() == 'n' {
		return d.SkipValue()
	}
	var seconds uint64
	if err := jsonv2.UnmarshalDecode(d, &seconds); err != nil {
		return err
	}
	if seconds < 1 || seconds > api.MaxMemoryMillis/1000 {
		return invalid(seconds, fmt.Sprintf("from 1 to %d", api.MaxMemoryMillis/1000))
	}
	*s = secondsJSON(seconds * 1000)
	return nil
}

func (s secondsJSON) MarshalJSON() ([]byte, error) {
	return strconv.AppendInt(nil, s.seconds(), 10), nil
}

func (s secondsJSON) seconds() int64 { return int64(s+999) / 1000 }

// RoundToSeconds changes a duration of a memory to the value that a server would read. It returns
// an error if a request cannot hold the duration.
func RoundToSeconds(field string, millis *int64) error {
	if err := api.CheckRange(field, *millis, 0, api.MaxMemoryMillis); err != nil {
		return err
	}
	*millis = secondsJSON(*millis).seconds() * 1000
	return nil
}

// AppendString appends s as a JSON string.
func AppendString(dst []byte, s string) []byte {
	dst, _ = jsontext.AppendQuote(dst, strings.ToValidUTF8(s, "\uFFFD")) // fails on invalid UTF-8 only
	return dst
}
