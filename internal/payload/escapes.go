package payload

import (
	"bytes"
	"fmt"
	"strconv"
	"unicode/utf8"
)

// correctEscapes replaces the escape sequences \a, \v, \x and \U by JSON's own. The library
// fastjson writes them if a string also contains a quotation mark, a backslash or a control
// character. Valid JSON never contains them, so it is returned unchanged, without a copy.
func correctEscapes(text []byte) []byte {
	var corrected []byte
	copied := 0 // bytes of text that are in corrected
	for at := 0; ; {
		n := bytes.IndexByte(text[at:], '\\')
		if n < 0 {
			break
		}
		at += n
		r, size := goEscape(text[at+1:])
		if size == 0 {
			at = min(at+2, len(text)) // the second character may be a backslash, too
			continue
		}
		corrected = append(corrected, text[copied:at]...)
		if r < ' ' {
			corrected = fmt.Appendf(corrected, `\u%04x`, r)
		} else {
			corrected = utf8.AppendRune(corrected, r)
		}
		at += 1 + size
		copied = at
	}
	if copied == 0 {
		return text
	}
	return append(corrected, text[copied:]...)
}

// goEscape returns the character for which the rest of an escape sequence stands, and the number of
// bytes of that rest. The size is 0 if JSON has the same sequence.
func goEscape(rest []byte) (r rune, size int) {
	if len(rest) == 0 {
		return 0, 0
	}
	switch rest[0] {
	case 'a':
		return '\a', 1
	case 'v':
		return '\v', 1
	case 'x':
		size = 1 + 2
	case 'U':
		size = 1 + 8
	default:
		return 0, 0
	}
	if len(rest) < size {
		return 0, 0
	}
	n, err := strconv.ParseUint(string(rest[1:size]), 16, 32)
	if err != nil {
		return 0, 0
	}
	if rest[0] == 'x' && n >= utf8.RuneSelf { // a byte that was not valid UTF-8
		return utf8.RuneError, size
	}
	return rune(n), size
}
