package api

import (
	"cmp"
	"encoding/json"
	"time"
)

// Datetime is a time in microseconds since the Unix epoch. Only the years 0 to 9999 can be written
// as text.
type Datetime int64

// The first and the last Datetime that can be written as text.
var (
	datetimeMin = Datetime(time.Date(0, 1, 1, 0, 0, 0, 0, time.UTC).UnixMicro())
	datetimeMax = Datetime(time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC).UnixMicro() - 1)
)

// ParseDatetime parses RFC 3339 and similar forms that programs write:
//
//	2026-08-04, 2026-8-4
//	2026-08-04 12:30, 2026-08-04T12:30
//	2026-08-04 12:30:59, 2026-08-04T12:30:59.123456, 2026-08-04 12:30:59,123
//
// A time may be followed by a zone, with or without a blank between them: Z, UTC, GMT, +02:00,
// +0200, +02 or "+0200 CEST". Without a zone it is UTC. Numbers may be padded with blanks. Second
// 60 is the first second of the next minute. Digits beyond microseconds are cut off. For any other
// text it returns false.
func ParseDatetime[T string | []byte](s T) (Datetime, bool) { return ParseDatetimeIn(s, time.UTC) }

// ParseDatetimeIn is like ParseDatetime, but a text without a zone is a time in the given one.
func ParseDatetimeIn[T string | []byte](s T, zone *time.Location) (Datetime, bool) {
	micros, ok := parseDatetime(s, zone)
	d := Datetime(micros)
	return d, ok && d >= datetimeMin && d <= datetimeMax
}

// Compare returns -1, 0 or 1 if d is before, equal to or after other.
func (d Datetime) Compare(other Datetime) int { return cmp.Compare(d, other) }

// String returns the RFC 3339 form in UTC, without trailing zeros in the fraction of a second.
func (d Datetime) String() string {
	return time.UnixMicro(int64(d)).UTC().Format("2006-01-02T15:04:05.999999Z")
}

// MarshalJSON implements json.Marshaler.
func (d Datetime) MarshalJSON() ([]byte, error) {
	if d < datetimeMin || d > datetimeMax {
		return nil, Errorf(KindInvalid, "datetime %d is not of the years 0 to 9999", int64(d))
	}
	return []byte(`"` + d.String() + `"`), nil
}

// UnmarshalJSON accepts a string in one of the forms of ParseDatetime.
func (d *Datetime) UnmarshalJSON(b []byte) error {
	var s string
	if err := json.Unmarshal(b, &s); err == nil {
		if parsed, ok := ParseDatetime(s); ok {
			*d = parsed
			return nil
		}
	}
	return Errorf(KindInvalid, "%s is no date and time, expected one as 2026-08-04T12:30:59Z", Excerpt(b))
}
