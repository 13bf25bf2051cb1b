package quota

import (
	"bytes"

	"github.com/go-json-experiment/json/jsontext"
)

// This file estimates how much memory a request takes after it is decoded and compiled. An element
// of three bytes can become a struct of hundreds, so the size of a body says little. The estimates
// come from one scan that allocates next to nothing. They need no valid input: a decoder stops at
// the first error, and the scan has counted everything before it.

// SmallBodyBytes is the size of the largest body that is not worth a scan. The number of requests
// at the same time limits the memory of such bodies.
const SmallBodyBytes = 1 << 10

// DecodedBytes returns the bytes that a body of the HTTP API takes. It returns 0 if the body is
// small, or if it is no JSON object or array.
func DecodedBytes(body []byte) int { return scan(body, other) }

// UntypedBytes is like DecodedBytes, for a body that is copied several times and decoded into maps
// and interfaces, as a message of MCP is.
func UntypedBytes(body []byte) int { return scan(body, untyped) }

// prices says how many bytes the parts of a JSON value take. They include the spare capacity of
// slices and maps, and the compiled forms of filters, paths and formulas.
type prices struct {
	object, list int // an object in a list; any list
	inner        int // an object that is the value of a member
	number, text int // an element of a list. true, false and null count as numbers
	textByte     int
	segment      int  // each segment that a string would have as a payload path
	rawByte      int  // each byte of the whole value, whatever it contains
	wide         int  // if an object has more members than this, each further one takes memberBytes
	inherited    bool // the keys within the value have no meaning of their own
}

// memberBytes is the size of an entry in a map.
const memberBytes = 192

var (
	// other applies to all keys that pricesOf does not know. So a new field of the API is counted
	// generously until somebody gives it prices.
	other = &prices{object: 1024, inner: 256, list: 64, number: 320, text: 320, textByte: 2, segment: 80, wide: 8}
	// names is an object whose keys the client chooses, such as the names of queues.
	names = &prices{object: 1024, inner: 256, list: 64, number: 320, text: 320, textByte: 2, segment: 80}

	queries    = &prices{object: 2560, inner: 2560, list: 64, wide: 8}
	conditions = &prices{object: 512, inner: 512, list: 64, wide: 8}
	words      = &prices{textByte: 96}
	texts      = &prices{object: 1024, inner: 256, list: 64, number: 40, text: 40, textByte: 2, wide: 8}
	points     = &prices{object: 224, inner: 256, list: 64, number: 40, text: 40, wide: 8}
	set        = &prices{object: 128, list: 64, number: 160, text: 160, textByte: 2, wide: 8}
	example    = &prices{object: 1024, inner: 256, list: 128, number: 12, text: 320, textByte: 2, segment: 80, wide: 8}
	pairs      = &prices{object: 768, inner: 256, list: 128, number: 12, text: 320, textByte: 2, inherited: true}
	vector     = &prices{object: 256, inner: 128, list: 128, number: 5, text: 128, textByte: 1, wide: 8, inherited: true}
	columns    = &prices{object: 512, inner: 512, list: 384, number: 5, text: 128, textByte: 1, inherited: true}
	// raw stays JSON. The decoder only keeps the keys of the open objects, to find duplicates.
	raw  = &prices{rawByte: 1, wide: 1024, inherited: true}
	raws = &prices{rawByte: 8, wide: 1024, inherited: true}
	// trees are decoded into maps and interfaces, as the messages of a history are.
	trees   = &prices{object: 448, inner: 448, list: 64, number: 56, text: 64, rawByte: 3, wide: 8, inherited: true}
	untyped = &prices{object: 768, inner: 768, list: 128, number: 96, text: 128, rawByte: 10, wide: 4, inherited: true}
)

// pricesOf returns the prices for the value of a key. parent is the key of the object
// that has it, or nil if this object is an element of a list.
func pricesOf(parent, key []byte) *prices {
	switch string(parent) {
	case "tasks", "points", "defaults":
		return names
	case "match":
		switch string(key) {
		case "text", "text_any", "phrase":
			return words
		}
	}
	switch string(key) {
	case "payload", "metadata", "result", "progress", "request", "response", "value", "content":
		return raw
	case "messages", "text": // a question may be a history
		return trees
	case "input":
		return texts
	case "payloads":
		return raws
	case "vector", "indices", "values":
		return vector
	case "vectors":
		return columns
	case "query", "nearest", "target":
		return example
	case "context":
		return pairs
	case "points", "ids":
		return points
	case "has_id", "any", "except", "depends_on":
		return set
	case "must", "should", "must_not", "conditions":
		return conditions
	case "searches", "prefetch":
		return queries
	}
	return other
}

// level is an open object or list.
type level struct {
	*prices
	key     []byte // of which it is the value; nil in a list
	start   int
	members int
	isList  bool
	copies  int // how often the decoder copies its text
}

// depthMax is the depth at which the decoders give up.
const depthMax = 10_000

func scan(b []byte, top *prices) (total int) {
	if len(b) <= SmallBodyBytes {
		return 0
	}
	if b = bytes.TrimLeft(b, " \t\r\n"); len(b) == 0 || b[0] != '{' && b[0] != '[' {
		return top.rawByte * len(b)
	}
	var (
		open    = make([]level, 0, 16)
		in      = level{prices: &prices{}} // the innermost level; the others are in open
		next    = top                      // for the next value
		key     []byte                     // of the next value
		wantKey bool
		formula int // the depth of the formula that is open, or 0
		closing int // the position of the next ']'. Keeping it makes the scan linear
	)
	for i := 0; i < len(b) && len(open) <= depthMax; i++ {
		switch c := b[i]; c {
		case ' ', '\t', '\r', '\n', ':':
		case ',':
			wantKey = !in.isList
		case '"':
			s := b[i+1 : i+1+stringLength(b[i+1:])]
			if wantKey {
				wantKey, key, next = false, s, in.prices
				if in.members++; in.members > in.wide {
					total += memberBytes + len(s)
				}
				if !in.inherited {
					if bytes.IndexByte(s, '\\') >= 0 {
						key, _ = jsontext.AppendUnquote(nil, b[i:min(i+len(s)+2, len(b))]) // the decoder reports errors
					}
					next = pricesOf(in.key, key)
				}
			} else {
				total += next.ofString(s)
				if in.isList {
					total += next.text
				} else if next != in.prices {
					total += min(next.rawByte, 1) * len(s) // a string is copied only once
				}
			}
			i += len(s) + 1
		case '{', '[':
			l := level{prices: next, key: key, start: i, isList: c == '['}
			if formula == 0 && !in.inherited && string(key) == "formula" {
				formula = len(open) + 1
			}
			if formula > 0 { // each level of a formula is decoded from a copy
				l.copies = 1
			} else if next != in.prices {
				l.copies = next.rawByte
			}
			switch {
			case l.isList:
				if in.isList && next == other { // a vector among examples
					l.prices = example
				}
				total += l.list
			case in.isList:
				total += l.object
			default:
				total += l.inner
			}
			open = append(open, in)
			in, next, key, wantKey = l, l.prices, nil, !l.isList
			if l.isList { // most bytes of most bodies are lists of numbers, so skip them in one step
				if closing <= i {
					closing = i + index(b[i:], ']')
				}
				if rest := b[i+1 : closing]; onlyNumbers(rest) {
					total += l.number * (bytes.Count(rest, []byte{','}) + 1)
					i = closing - 1
				}
			}
		case '}', ']':
			total += in.copies * (i - in.start) * 9 / 8 // the allocator rounds sizes up
			if len(open) == formula {
				formula = 0
			}
			in, open = open[len(open)-1], open[:len(open)-1]
			if len(open) == 0 {
				return total + top.rawByte*(len(b)-i)
			}
			next, key, wantKey = in.prices, nil, false
		default:
			if in.isList {
				total += in.number
			}
			for i+1 < len(b) && b[i+1] > ',' && b[i+1] != ']' && b[i+1] != '}' {
				i++
			}
		}
	}
	return total + top.rawByte*len(b)
}

// ofString returns the bytes that the contents of a string take.
func (p *prices) ofString(s []byte) int {
	total := p.textByte * len(s)
	if p.segment > 0 {
		for _, c := range s {
			if c == '.' || c == '[' || c == '\\' { // an escape may stand for one of the others
				total += p.segment
			}
		}
	}
	return total
}

// stringLength returns the position of the quote that ends a string, or len(b).
func stringLength(b []byte) int {
	for i := 0; ; i++ {
		if i += index(b[i:], '"'); i == len(b) {
			return i
		}
		start := i
		for start > 0 && b[start-1] == '\\' {
			start--
		}
		if (i-start)%2 == 0 {
			return i
		}
	}
}

func onlyNumbers(b []byte) bool {
	return bytes.IndexByte(b, '[') < 0 && bytes.IndexByte(b, '"') < 0 && bytes.IndexByte(b, '{') < 0
}

// index returns the position of the first c in b, or len(b).
func index(b []byte, c byte) int {
	if i := bytes.IndexByte(b, c); i >= 0 {
		return i
	}
	return len(b)
}
