package table

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"math"
	"math/big"
	"strconv"
	"time"

	"github.com/go-json-experiment/json/jsontext"
)

// source reads the rows of one file.
type source interface {
	// next returns the cells of the next row, which are valid until the next call, or io.EOF. After
	// an *unreadableRow, the following rows can still be read.
	next() ([]cell, error)
	// place names the row that next returned last: "row 0", or "line 1" in a text file.
	place() string
}

// unreadableRow is a row that cannot be divided into cells.
type unreadableRow struct {
	error
	text string
}

// cell is the value of one column in one row. Most values are JSON, whatever the file's format. The
// other forms keep vectors fast, or leave a decision to the mapping.
type cell struct {
	name    string
	form    form
	data    []byte
	floats  []float32 // a null component is NaN
	doubles []float64
	tensor  *tensor // the shape of a flat list, if the file has one
	err     error   // why the value has no JSON form
}

type form uint8

const (
	formJSON    form = iota // in data
	formText                // in data: a field of CSV, which has no type
	formBytes               // in data
	formFloats              // in floats
	formDoubles             // in doubles
)

// tensor is the metadata of Arrow's type for tensors of a fixed shape.
type tensor struct {
	Shape       []int `json:"shape"`       // as the numbers are stored
	Permutation []int `json:"permutation"` // the stored axis of each logical one
}

const null = "null"

// reset makes c an empty cell in JSON form, and keeps its memory.
func (c *cell) reset(name string) {
	*c = cell{name: name, data: c.data[:0], floats: c.floats[:0], doubles: c.doubles[:0]}
}

func (c *cell) isNull() bool {
	return c.form == formJSON && string(c.data) == null || c.form == formText && len(c.data) == 0
}

// text returns the value if it is a string or a field of CSV.
func (c *cell) text() (text []byte, ok bool) {
	if c.form == formJSON && len(c.data) > 0 && c.data[0] == '"' {
		text, err := jsontext.AppendUnquote(nil, c.data)
		return text, err == nil
	}
	return c.data, c.form == formText
}

// object returns the value if it is a JSON object, or a text that contains one.
func (c *cell) object() (object []byte, ok bool) {
	if text, ok := c.text(); ok {
		text = bytes.TrimSpace(text)
		return text, bytes.HasPrefix(text, []byte("{")) && json.Valid(text)
	}
	return c.data, c.form == formJSON && bytes.HasPrefix(c.data, []byte("{"))
}

// appendJSON appends the value. A field of CSV becomes a number, a boolean, a list or an object if
// it is spelled like one.
func (c *cell) appendJSON(dst []byte) ([]byte, error) {
	switch c.form {
	case formFloats:
		return appendNumbers(dst, c.floats, 32), nil
	case formDoubles:
		return appendNumbers(dst, c.doubles, 64), nil
	case formBytes:
		return appendBytes(dst, c.data), nil
	case formText:
		switch text := c.data; {
		case len(text) == 0:
			return append(dst, null...), nil
		case string(text) == "True" || string(text) == "False":
			return append(dst, bytes.ToLower(text)...), nil
		case text[0] == '"' || text[0] == 'n' || len(bytes.TrimSpace(text)) != len(text) || !jsontext.Value(text).IsValid():
			return appendText(dst, text)
		}
	}
	return append(dst, c.data...), c.err
}

// separate appends a comma, unless a list or an object has just begun.
func separate(dst []byte) []byte {
	if last := dst[len(dst)-1]; last == '[' || last == '{' {
		return dst
	}
	return append(dst, ',')
}

// appendKey begins a member of an object.
func appendKey(dst []byte, name string) []byte {
	dst, _ = jsontext.AppendQuote(separate(dst), name) // replaces invalid UTF-8
	return append(dst, ':')
}

// quoteKey turns the JSON value in dst[start:] into the key of a member.
func quoteKey(dst []byte, start int) []byte {
	if dst[start] != '"' {
		dst, _ = jsontext.AppendQuote(dst[:start], string(dst[start:])) // JSON is valid UTF-8
	}
	return append(dst, ':')
}

func appendText[T string | []byte](dst []byte, text T) ([]byte, error) {
	dst, err := jsontext.AppendQuote(dst, text)
	if err != nil {
		return dst, errors.New("the text is not valid UTF-8")
	}
	return dst, nil
}

// appendJSONText appends a text that the file's schema calls JSON.
func appendJSONText(dst, text []byte) ([]byte, error) {
	if !json.Valid(text) {
		return appendText(dst, text)
	}
	return append(dst, bytes.TrimSpace(text)...), nil
}

func appendBytes(dst, b []byte) []byte {
	return append(base64.StdEncoding.AppendEncode(append(dst, '"'), b), '"')
}

// appendNumber appends x. JSON has no NaN and no infinity. NaN is how pandas marks a missing value,
// so it becomes null. An infinity becomes the string "+Inf" or "-Inf".
func appendNumber(dst []byte, x float64, bits int) []byte {
	switch abs := math.Abs(x); {
	case math.IsNaN(x):
		return append(dst, null...)
	case math.IsInf(x, 0):
		return strconv.AppendQuote(dst, strconv.FormatFloat(x, 'g', -1, bits))
	case abs == 0 || abs >= 1e-6 && abs < 1e21: // as encoding/json does
		return strconv.AppendFloat(dst, x, 'f', -1, bits)
	}
	return strconv.AppendFloat(dst, x, 'e', -1, bits)
}

func appendNumbers[T float32 | float64](dst []byte, numbers []T, bits int) []byte {
	dst = append(dst, '[')
	for _, x := range numbers {
		dst = appendNumber(separate(dst), float64(x), bits)
	}
	return append(dst, ']')
}

// appendDecimal appends unscaled × 10^-scale with all its digits.
func appendDecimal(dst []byte, unscaled *big.Int, scale int32) []byte {
	const scaleMax = 76 // of the widest decimals
	if scale < 0 || scale > scaleMax {
		return strconv.AppendInt(append(unscaled.Append(dst, 10), 'e'), -int64(scale), 10)
	}
	divisor := new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(scale)), nil)
	return append(dst, new(big.Rat).SetFrac(unscaled, divisor).FloatString(int(scale))...)
}

// The layouts of times in payloads. Filters read a time without a zone as UTC.
const (
	layoutLocal = "2006-01-02T15:04:05.999999999"
	layoutClock = "15:04:05.999999999"
)

// appendTime appends the time that is a number of units after the start of 1970.
func appendTime(dst []byte, units int64, unit time.Duration, layout string) []byte {
	perSecond := int64(time.Second / unit)
	t := time.Unix(units/perSecond, units%perSecond*int64(unit)).UTC()
	return append(t.AppendFormat(append(dst, '"'), layout), '"')
}

func timestampLayout(zoned bool) string {
	if zoned {
		return time.RFC3339Nano
	}
	return layoutLocal
}

const secondsPerDay = 24 * 60 * 60
