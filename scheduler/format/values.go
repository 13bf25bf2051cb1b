package format

import (
	"bytes"
	"encoding/json"
	"strconv"
	"strings"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/binary"
)

// Fingerprint returns a hash that tells a repeated submission of a task from another task. It is
// the same for all ways to write the JSON of the payload and the metadata.
func Fingerprint(n vectord.NewTask) uint64 {
	n.Payload, n.Metadata = canonical(n.Payload), canonical(n.Metadata)
	return FingerprintOfBytes(n)
}

// FingerprintOfBytes returns the fingerprint that was used before rules 4.
func FingerprintOfBytes(n vectord.NewTask) uint64 {
	// The refs belong to the fingerprint, because the tasks that they name get new ids with each
	// submission. The trace does not, because each attempt to submit has its own.
	n.TraceParent = ""
	body := AppendBody(nil, &n)
	for _, ref := range n.DependsOnRefs {
		body = binary.AppendBytes(body, ref)
	}
	return xxh3.Hash(body)
}

// SameValue reports whether two JSON texts have the same value. An empty text means null.
func SameValue(a, b []byte) bool { return bytes.Equal(canonical(a), canonical(b)) }

// canonical returns one spelling for all JSON texts with the same value, which is empty for null.
// It returns other texts unchanged. Fingerprints are stored, so the spelling must never change.
func canonical(text []byte) []byte {
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	var v any
	if !json.Valid(text) || d.Decode(&v) != nil {
		return text
	}
	if v == nil {
		return nil
	}
	out, err := json.Marshal(withPlainNumbers(v)) // sorts the keys
	// The decoder turns invalid UTF-8 and lone surrogates into U+FFFD, which makes different texts
	// equal.
	if err != nil || bytes.Contains(out, []byte("\uFFFD")) {
		return text
	}
	return out
}

func withPlainNumbers(v any) any {
	switch v := v.(type) {
	case map[string]any:
		for key := range v {
			v[key] = withPlainNumbers(v[key])
		}
	case []any:
		for i := range v {
			v[i] = withPlainNumbers(v[i])
		}
	case json.Number:
		return plainNumber(v)
	}
	return v
}

// plainNumber writes a number as digits without zeros at either end, and an exponent. It does not
// round, so numbers of any length stay different.
func plainNumber(n json.Number) json.Number {
	mantissa, power, found := strings.Cut(strings.ToLower(string(n)), "e")
	exponent, err := strconv.ParseInt(power, 10, 32)
	if found && err != nil {
		return n
	}
	unsigned := strings.TrimPrefix(mantissa, "-")
	whole, fraction, _ := strings.Cut(unsigned, ".")
	digits := strings.TrimRight(whole+fraction, "0")
	exponent += int64(len(whole) - len(digits))
	if digits = strings.TrimLeft(digits, "0"); digits == "" {
		return "0"
	}
	return json.Number(mantissa[:len(mantissa)-len(unsigned)] + digits + "e" + strconv.FormatInt(exponent, 10))
}
