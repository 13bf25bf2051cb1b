package rest

import (
	"bytes"
	"encoding/binary"
	"math"
	"math/bits"
	"strconv"
	"unsafe"

	"github.com/vectord/vectord/api"
)

// ParseFloats reads one JSON array of numbers. It rounds each to the nearest float32, ties to even,
// exactly like strconv.ParseFloat(s, 32). A number that is too large for a float32 is an error.
// Parse allocates memory only for the result.
//
// Most bytes that the server parses are vectors, so they have a parser of their own.
func ParseFloats(b []byte) ([]float32, error) { return parseFloats(b, api.MaxDimension) }

func parseFloats(b []byte, most int) ([]float32, error) {
	i := skipSpace(b, 0)
	if i == len(b) || b[i] != '[' {
		return nil, api.Errorf(api.KindInvalid, "expected an array of numbers, got %s", api.Excerpt(b))
	}
	n := bytes.Count(b, []byte{','}) + 1
	if n > most {
		return nil, api.Errorf(api.KindUnprocessable, "%d components, at most %d are accepted", n, most)
	}
	out := make([]float32, 0, n)
	if i = skipSpace(b, i+1); i < len(b) && b[i] == ']' {
		return out, checkTail(b, i+1)
	}
	for {
		out, i = appendFractions(out, b, i)
		x, end, ok := parseNumber(b, i)
		if end == i {
			return nil, api.Errorf(api.KindInvalid, "expected a number at index %d, got %s",
				len(out), api.Excerpt(element(b[i:])))
		}
		if !ok {
			return nil, api.Errorf(api.KindInvalid, "value %s at index %d is out of the range of a 32-bit float",
				api.Excerpt(b[i:end]), len(out))
		}
		out = append(out, x)
		i = skipSpace(b, end)
		switch {
		case i < len(b) && b[i] == ',':
			i = skipSpace(b, i+1)
		case i < len(b) && b[i] == ']':
			return out, checkTail(b, i+1)
		default:
			return nil, api.Errorf(api.KindInvalid, "expected , or ] after index %d, got %s",
				len(out)-1, api.Excerpt(element(b[i:])))
		}
	}
}

// element returns the first element of b, for error texts.
func element(b []byte) []byte {
	if i := bytes.IndexAny(b, ",]"); i > 0 {
		return b[:i]
	}
	return b
}

func checkTail(b []byte, i int) error {
	if i = skipSpace(b, i); i < len(b) {
		return api.Errorf(api.KindInvalid, "unexpected %s after the array", api.Excerpt(b[i:]))
	}
	return nil
}

func skipSpace(b []byte, i int) int {
	for i < len(b) && (b[i] == ' ' || b[i] == '\n' || b[i] == '\t' || b[i] == '\r') {
		i++
	}
	return i
}

// The fast path of parseNumber handles at most maxExactDigits digits, which fit a uint64, and
// powers of ten up to maxExactPower, which a float64 represents exactly.
const (
	maxExactDigits = 19
	maxExactPower  = 22
)

var powersOfTen = [maxExactPower + 1]float64{1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13,
	1e14, 1e15, 1e16, 1e17, 1e18, 1e19, 1e20, 1e21, 1e22}

var inversePowers = func() (inverse [maxExactPower + 1]float64) {
	for i, power := range powersOfTen {
		inverse[i] = 1 / power
	}
	return inverse
}()

// appendFractions reads numbers from b[i] on while they have the usual form of a component: one
// digit, a point, up to 24 digits, and a comma. It returns the index of the first other element.
// It also stops at a number that it cannot round with certainty, and near the end of b.
//
// The sign and the number of digits vary at random. So it has no branch for them: it always reads
// 16 digits after the point, and replaces missing ones by zeros.
func appendFractions(out []float32, b []byte, i int) ([]float32, int) {
	const (
		room = 32 // bytes that one turn may read

		// Further digits add less than 1e-16. For a number of at least 1e-5, that is less than
		// cutMargin units in the last place of a float64, with the errors of rounding.
		cutMin    = 1e11
		cutMargin = 1 << 17
	)
	for len(b)-i >= room {
		text := (*[room]byte)(b[i:])
		var sign uint32
		if text[0] == '-' {
			sign = 1
		}
		whole := binary.LittleEndian.Uint16(text[sign&1:]) ^ ('0' | '.'<<8)
		first, second := digitsAt(text[sign&1+2:]), digitsAt(text[sign&1+10:])
		firstEnd := nonDigits(first)
		secondEnd := nonDigits(second) | (firstEnd|-firstEnd)>>63<<7 // no digits if the first eight are incomplete
		digits := bits.TrailingZeros64(firstEnd)>>3 + bits.TrailingZeros64(secondEnd)>>3
		mantissa := uint64(whole)*1e16 + valueBefore(first, firstEnd)*1e8 + valueBefore(second, secondEnd)
		if digits == 16 {
			if mantissa < cutMin {
				break
			}
			digits += bits.TrailingZeros64(nonDigits(digitsAt(text[sign&1+18:]))) >> 3
		}
		f, end := float64(int64(mantissa))*1e-16, int(sign)+2+digits
		if whole > 9 || digits == 0 || text[end] != ',' || nearHalfway(f, cutMargin) {
			break
		}
		out = append(out, math.Float32frombits(math.Float32bits(float32(f))|sign<<31))
		i += end + 1
		if text[end+1] <= ' ' {
			i = skipSpace(b, i)
		}
	}
	return out, i
}

// digitsAt returns eight characters, the first one in the lowest byte. Digits become their values.
func digitsAt(text []byte) uint64 { return binary.LittleEndian.Uint64(text) ^ 0x3030303030303030 }

// nonDigits takes a result of digitsAt. The lowest bit that it sets is the top bit of the first
// byte that is no digit.
func nonDigits(digits uint64) uint64 {
	return (digits + 0x7676767676767676 | digits) & 0x8080808080808080
}

// valueBefore returns the number of eight digits that has zeros from the first non-digit on. It
// combines the digits into pairs, and then the pairs into the result.
func valueBefore(digits, nonDigits uint64) uint64 {
	const pairs = 0x000000ff000000ff
	digits &= (nonDigits&-nonDigits)>>7 - 1
	digits = digits*10 + digits>>8
	return (digits&pairs*(100+1000000<<32) + digits>>16&pairs*(1+10000<<32)) >> 32
}

// parseNumber reads the JSON number that begins at b[i]. It returns the index after the number, or
// i if there is none. ok is false if the number overflows a float32.
func parseNumber(b []byte, i int) (x float32, end int, ok bool) {
	start := i
	negative := i < len(b) && b[i] == '-'
	if negative {
		i++
	}
	var mantissa uint64      // valid only if there are at most maxExactDigits digits
	var digits, exponent int // digits does not count leading zeros
	first := i
	for ; i < len(b) && b[i]-'0' <= 9; i++ {
		mantissa = mantissa*10 + uint64(b[i]-'0')
		if digits > 0 || b[i] != '0' {
			digits++
		}
	}
	if i == first || b[first] == '0' && i > first+1 { // no digit, or a leading zero
		return 0, start, false
	}
	if i < len(b) && b[i] == '.' {
		i++
		first = i
		for ; i < len(b) && b[i]-'0' <= 9; i++ {
			mantissa = mantissa*10 + uint64(b[i]-'0')
			if digits > 0 || b[i] != '0' {
				digits++
			}
		}
		if i == first {
			return 0, start, false
		}
		exponent = first - i
	}
	if i < len(b) && (b[i] == 'e' || b[i] == 'E') {
		i++
		down := i < len(b) && b[i] == '-'
		if i < len(b) && (b[i] == '-' || b[i] == '+') {
			i++
		}
		first = i
		e := 0
		for ; i < len(b) && b[i]-'0' <= 9; i++ {
			e = min(e*10+int(b[i]-'0'), 1<<20) // enough for any float, and cannot overflow an int
		}
		if i == first {
			return 0, start, false
		}
		if down {
			e = -e
		}
		exponent += e
	}
	if digits <= maxExactDigits && exponent >= -maxExactPower && exponent <= maxExactPower {
		if x, ok := roundQuickly(mantissa, exponent); ok {
			if negative {
				x = -x
			}
			return x, i, true
		}
	}
	f, err := strconv.ParseFloat(unsafe.String(&b[start], i-start), 32)
	return float32(f), i, err == nil
}

// roundQuickly returns the float32 nearest to mantissa × 10^exponent, or false if it cannot be
// sure.
//
// The float64 computed here is the result of up to three roundings, so it is within three units in
// the last place of the exact value.
func roundQuickly(mantissa uint64, exponent int) (float32, bool) {
	const margin = 4
	if mantissa == 0 {
		return 0, true
	}
	f := float64(mantissa)
	if exponent < 0 {
		f *= inversePowers[-exponent] // a division would take three times as long
	} else {
		f *= powersOfTen[exponent]
	}
	if nearHalfway(f, margin) || f > math.MaxFloat32 {
		return 0, false
	}
	return float32(f), true
}

// nearHalfway reports whether f is within margin units in its last place of a value halfway between
// two float32s. If not, all values that near to f round to the same float32.
//
// A float64 has 29 more mantissa bits than a float32. In a value halfway between two float32s these
// bits are 1000…0. For subnormal float32s, the pattern is a different one. But these numbers are
// far below the smallest value here, 10^-maxExactPower.
func nearHalfway(f float64, margin uint64) bool {
	const (
		extraBits = 29
		halfway   = 1 << (extraBits - 1)
	)
	return math.Float64bits(f)&(1<<extraBits-1)-(halfway-margin) <= 2*margin
}
