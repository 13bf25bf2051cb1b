package api

import (
	"cmp"
	"math"
	"strconv"
)

// Number is a number of a payload or of a bound. An integer in the range of int64 is kept as an
// int64, and any other number as a float64. So numbers can be compared without loss of precision.
// Equal numbers are also equal under ==. The zero value is 0.
type Number struct {
	integer int64
	float   float64 // 0 if the number is an int64
}

// IntNumber returns the number n.
func IntNumber(n int64) Number { return Number{integer: n} }

// FloatNumber returns the number x, which must be finite.
func FloatNumber(x float64) Number {
	if x >= -(1<<63) && x < 1<<63 && x == math.Trunc(x) {
		return Number{integer: int64(x)}
	}
	return Number{float: x}
}

// ParseNumber parses a JSON number. An integer in the range of int64 keeps its exact value. Any
// other number becomes the nearest float64. It returns false for other JSON values and for numbers
// beyond the range of float64.
func ParseNumber(b []byte) (Number, bool) {
	if n, ok := parseInt(b); ok {
		return IntNumber(n), true
	}
	if len(b) == 0 || b[0] != '-' && (b[0] < '0' || b[0] > '9') {
		return Number{}, false
	}
	x, err := strconv.ParseFloat(string(b), 64)
	if err != nil {
		return Number{}, false
	}
	return FloatNumber(x), true
}

// parseInt parses an optional minus sign and digits. It does not allocate, whatever the text is.
func parseInt(b []byte) (int64, bool) {
	negative := len(b) > 0 && b[0] == '-'
	digits := b
	if negative {
		digits = b[1:]
	}
	if len(digits) == 0 || len(digits) > 19 { // 19 digits cannot overflow the uint64 below
		return 0, false
	}
	var n uint64
	for _, c := range digits {
		if c < '0' || c > '9' {
			return 0, false
		}
		n = n*10 + uint64(c-'0')
	}
	if negative {
		return -int64(n), n <= 1<<63
	}
	return int64(n), n <= math.MaxInt64
}

// Int64 returns the number if it is an integer in the range of int64.
func (n Number) Int64() (int64, bool) { return n.integer, n.float == 0 }

// Float64 returns the nearest float64.
func (n Number) Float64() float64 {
	if n.float != 0 {
		return n.float
	}
	return float64(n.integer)
}

// Compare returns -1, 0 or 1 if n is less than, equal to or greater than other. It loses no
// precision: 2^53 and 2^53+1 differ.
func (n Number) Compare(other Number) int {
	switch {
	case n.float == 0 && other.float == 0:
		return cmp.Compare(n.integer, other.integer)
	case n.float != 0 && other.float != 0:
		return cmp.Compare(n.float, other.float)
	case n.float != 0:
		return -compareIntFloat(other.integer, n.float)
	default:
		return compareIntFloat(n.integer, other.float)
	}
}

// compareIntFloat compares n with x, which is not an int64. Either x is beyond the range of int64,
// or x has a fraction. In the latter case |x| is below 2^53, so rounding n to a float64 cannot move
// n past x.
func compareIntFloat(n int64, x float64) int {
	if x >= 1<<63 || float64(n) < x {
		return -1
	}
	return 1
}

// String returns the number in its shortest JSON form.
func (n Number) String() string { return string(n.append(nil)) }

func (n Number) append(dst []byte) []byte {
	if n.float != 0 {
		return strconv.AppendFloat(dst, n.float, 'g', -1, 64)
	}
	return strconv.AppendInt(dst, n.integer, 10)
}

// MarshalJSON implements json.Marshaler.
func (n Number) MarshalJSON() ([]byte, error) {
	if math.IsInf(n.float, 0) || math.IsNaN(n.float) {
		return nil, Errorf(KindInvalid, "number %v is not finite", n.float)
	}
	return n.append(nil), nil
}

// UnmarshalJSON implements json.Unmarshaler.
func (n *Number) UnmarshalJSON(b []byte) error {
	parsed, ok := ParseNumber(b)
	if !ok {
		return Errorf(KindInvalid, "expected a number in the range of a 64-bit float, got %s", Excerpt(b))
	}
	*n = parsed
	return nil
}
