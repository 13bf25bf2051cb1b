package postings

import (
	"encoding/binary"
	"math"
	"strings"

	"github.com/google/uuid"
	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
)

// A term is a tag followed by a value, encoded so that the bytes sort like the values. No term is a
// prefix of another. So a term followed by a slot sorts by term first, and then by slot. Terms are
// part of the data directory's format.
const (
	tagArray   = 'A' // the field has an array that contains null
	tagLength  = 'L' // the number of tokens in the field, u32 big-endian
	tagNull    = 'N' // the field is null or has an array that contains null
	tagOther   = 'O' // the field has a value that is not null and has no term of its own
	tagRepeats = 'R' // a token, encoded like a string, and how often the field has it, u32 big-endian
	tagSeveral = 'S' // the field has several values; null counts as one

	tagBool   = 'b' // 0 or 1
	tagTime   = 'd' // api.Datetime with its sign bit flipped, big-endian
	tagPlace  = 'g' // Cell, u64 big-endian
	tagNumber = 'n' // see the function number
	tagString = 's' // see stringTerm
	tagToken  = 't' // encoded like a string
	tagUUID   = 'u' // 16 bytes
)

// These terms describe a field as a whole.
const (
	Array   = string(tagArray)
	Null    = string(tagNull)
	Other   = string(tagOther)
	Several = string(tagSeveral)
)

// IsValue reports whether the term proves that the field has a value other than null.
func IsValue(term string) bool { return term[0] == tagOther || term[0] >= 'a' }

// Bool returns the term of a bool.
func Bool(b bool) string {
	if b {
		return string([]byte{tagBool, 1})
	}
	return string([]byte{tagBool, 0})
}

// BoolOf returns the bool that a term represents; ok is false if the term represents something
// else.
func BoolOf(term string) (b, ok bool) {
	return term == Bool(true), term == Bool(true) || term == Bool(false)
}

// The ranges of all terms of one type.
var (
	Bools   = Range{string(rune(tagBool)), string(rune(tagBool + 1))}
	Times   = Range{string(rune(tagTime)), string(rune(tagTime + 1))}
	Places  = Range{string(rune(tagPlace)), string(rune(tagPlace + 1))}
	Numbers = Range{string(rune(tagNumber)), string(rune(tagNumber + 1))}
	Strings = Range{string(rune(tagString)), string(rune(tagString + 1))}
	UUIDs   = Range{string(rune(tagUUID)), string(rune(tagUUID + 1))}
)

const numberSize = 1 + 8 + 2 + 1

// orderedFloat maps numbers to integers that sort the same way. Both zeros get the same integer.
func orderedFloat(x float64) uint64 {
	b := math.Float64bits(x + 0)
	return b ^ (uint64(int64(b)>>63) | 1<<63)
}

func floatOf(ordered uint64) float64 {
	if ordered>>63 != 0 {
		return math.Float64frombits(ordered ^ 1<<63)
	}
	return math.Float64frombits(^ordered)
}

// The last byte of a number's term. numberAfter appears only in bounds, and sorts after the other
// two.
const (
	numberDecimal = iota
	numberInteger
	numberAfter
)

// number returns the term of a number. After the tag come the nearest float64 in ordered form, the
// difference between an int64 and that float64, and the last byte.
func number(n api.Number, last byte) string {
	x := n.Float64()
	rest := int64(0) // absolute value at most 512, because float64 just below 2^63 are 1,024 apart
	if i, ok := n.Int64(); ok && x == 1<<63 {
		rest = i - math.MaxInt64 - 1
	} else if ok {
		rest = i - int64(x)
	}
	var b [numberSize]byte
	b[0] = tagNumber
	binary.BigEndian.PutUint64(b[1:], orderedFloat(x))
	binary.BigEndian.PutUint16(b[9:], uint16(rest+1<<15))
	b[11] = last
	return string(b[:])
}

// Number returns the term of a number. Terms sort like numbers. Set integer if the number is
// written as an integer: 1 and 1.0 are equal, but have different terms.
func Number(n api.Number, integer bool) string {
	if integer {
		return number(n, numberInteger)
	}
	return number(n, numberDecimal)
}

// NumbersIn returns the range of terms of the numbers within the bounds.
func NumbersIn(b *api.Range) Range {
	r := Numbers
	for _, bound := range []struct {
		n    *api.Number
		last byte
	}{{b.GT, numberAfter}, {b.GTE, numberDecimal}} {
		if bound.n != nil {
			r.From = max(r.From, number(*bound.n, bound.last))
		}
	}
	for _, bound := range []struct {
		n    *api.Number
		last byte
	}{{b.LT, numberDecimal}, {b.LTE, numberAfter}} {
		if bound.n != nil {
			r.To = min(r.To, number(*bound.n, bound.last))
		}
	}
	return r
}

// NumberOf returns the number that a term represents, and whether it is written as an integer. ok
// is false if the term represents something else.
func NumberOf(term string) (n api.Number, integer, ok bool) {
	if len(term) != numberSize || term[0] != tagNumber {
		return n, false, false
	}
	b := []byte(term)
	x := floatOf(binary.BigEndian.Uint64(b[1:]))
	rest := int64(binary.BigEndian.Uint16(b[9:])) - 1<<15
	integer = b[11] == numberInteger
	switch {
	case rest == 0:
		n = api.FloatNumber(x)
	case x == 1<<63:
		n = api.IntNumber(rest + math.MaxInt64 + 1)
	default:
		n = api.IntNumber(int64(x) + rest)
	}
	return n, integer, true
}

// Time returns the term of a time.
func Time(d api.Datetime) string {
	return string(binary.BigEndian.AppendUint64([]byte{tagTime}, uint64(d)^1<<63))
}

// TimesIn returns the range of terms of the times within the bounds.
func TimesIn(b *api.DatetimeRange) Range {
	r := Times
	if b.GT != nil {
		r.From = max(r.From, after(Time(*b.GT)))
	}
	if b.GTE != nil {
		r.From = max(r.From, Time(*b.GTE))
	}
	if b.LT != nil {
		r.To = min(r.To, Time(*b.LT))
	}
	if b.LTE != nil {
		r.To = min(r.To, after(Time(*b.LTE)))
	}
	return r
}

// TimeOf returns the time that a term represents; ok is false if the term represents something
// else.
func TimeOf(term string) (d api.Datetime, ok bool) {
	if len(term) != 9 || term[0] != tagTime {
		return 0, false
	}
	return api.Datetime(binary.BigEndian.Uint64([]byte(term[1:])) ^ 1<<63), true
}

// after computes the first string that sorts after all strings that begin with s. The result is ""
// if there is no such string.
func after(s string) string {
	b := []byte(s)
	for i := len(b) - 1; i >= 0; i-- {
		b[i]++
		if b[i] != 0 {
			return string(b[:i+1])
		}
	}
	return ""
}

// StringBytesMax is the maximum number of bytes of a string that its term contains. Terms of longer
// strings also contain a hash of the whole string.
const StringBytesMax = 200

const (
	endOfString = "\x00\x01"
	endOfLong   = "\x00\x02"
)

func stringTerm(tag byte, s string) string {
	long := len(s) > StringBytesMax
	var b strings.Builder
	b.Grow(min(len(s), StringBytesMax) + 20)
	b.WriteByte(tag)
	head := s[:min(len(s), StringBytesMax)]
	for {
		i := strings.IndexByte(head, 0)
		if i < 0 {
			break
		}
		b.WriteString(head[:i])
		b.WriteString("\x00\xff")
		head = head[i+1:]
	}
	b.WriteString(head)
	if !long {
		b.WriteString(endOfString)
		return b.String()
	}
	b.WriteString(endOfLong)
	hash := xxh3.HashString128(s).Bytes()
	b.Write(hash[:])
	return b.String()
}

// String returns the term of a string. Two strings longer than StringBytesMax have the same term if
// they begin with the same bytes and have the same hash.
func String(s string) string { return stringTerm(tagString, s) }

// Stem returns the term of a string without the hash of a long one. Strings with different stems
// are ordered like their stems.
func Stem(term string) string {
	const hashBytes = 16
	if end := len(term) - hashBytes; end > StringBytesMax && strings.HasSuffix(term[:end], endOfLong) {
		return term[:end]
	}
	return term
}

// Token returns the term of a word of a text.
func Token(s string) string { return stringTerm(tagToken, s) }

// Length returns the term of a text with n tokens.
func Length(n uint32) string { return string(binary.BigEndian.AppendUint32([]byte{tagLength}, n)) }

// IsLength reports whether the function Length has made the term.
func IsLength(term string) bool { return term[0] == tagLength }

// Repeats returns the term of a token that a text has n times.
func Repeats(token string, n uint32) string {
	return string(binary.BigEndian.AppendUint32([]byte(stringTerm(tagRepeats, token)), n))
}

// RepeatsOf returns the range of all terms that Repeats makes for a token.
func RepeatsOf(token string) Range {
	prefix := stringTerm(tagRepeats, token)
	return Range{prefix, after(prefix)}
}

// CountOf returns the number in a term that Length or Repeats has made.
func CountOf(term string) uint32 { return binary.BigEndian.Uint32([]byte(term[len(term)-4:])) }

// StringPrefix returns the range of terms of all strings that begin with s. If s is longer than
// StringBytesMax, the range also contains other strings.
func StringPrefix(s string) Range {
	whole := stringTerm(tagString, s[:min(len(s), StringBytesMax)])
	prefix := whole[:len(whole)-len(endOfString)]
	return Range{prefix, after(prefix)}
}

// Text returns the string that a term represents. The term may represent a string, a token or a
// UUID. ok is false if the term does not contain the whole string.
func Text(term string) (s string, ok bool) {
	if term == "" {
		return "", false
	}
	switch term[0] {
	case tagUUID:
		return textOfUUID(term[1:])
	case tagString, tagToken:
		body, ok := strings.CutSuffix(term[1:], endOfString)
		if !ok {
			return "", false
		}
		return strings.ReplaceAll(body, "\x00\xff", "\x00"), true
	}
	return "", false
}

// UUID returns the term of a UUID. It accepts upper and lower case, with or without hyphens, in
// braces, or after "urn:uuid:". ok is false for all other strings.
func UUID(s string) (term string, ok bool) {
	// uuid.Parse does not check the braces, and it allocates an error for each string that it refuses.
	// So this function refuses the strings of a wrong shape itself.
	if len(s) == 38 && s[0] == '{' && s[37] == '}' {
		s = s[1:37]
	} else if len(s) == 45 && strings.EqualFold(s[:9], "urn:uuid:") {
		s = s[9:]
	}
	if len(s) != 32 && len(s) != 36 {
		return "", false
	}
	u, err := uuid.Parse(s)
	if err != nil {
		return "", false
	}
	b := [1 + len(u)]byte{tagUUID}
	copy(b[1:], u[:])
	return string(b[:]), true
}

// UUIDOrString returns the UUID term of s if s is a UUID, and its string term otherwise.
func UUIDOrString(s string) string {
	if term, ok := UUID(s); ok {
		return term
	}
	return String(s)
}

func textOfUUID(b string) (string, bool) {
	if len(b) != 16 {
		return "", false
	}
	return uuid.UUID([]byte(b)).String(), true
}
