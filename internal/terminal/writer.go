package terminal

import (
	"fmt"
	"io"
	"sync"
	"unicode"
	"unicode/utf8"
)

// Writer keeps all that a command prints from sending commands to the terminal. It passes on line
// breaks and tabs, and writes other control codes as escapes such as \u001b. It is safe for
// concurrent use.
//
// JSON keeps its meaning. A control code can occur there only within a string, where its escape
// means the same. The exception is a carriage return between values, so that becomes a space.
type Writer struct {
	out io.Writer

	mu      sync.Mutex // guards partial, and the order of writes
	partial []byte     // the first bytes of a character with which the last write ended
}

// NewWriter returns a Writer that writes to out.
func NewWriter(out io.Writer) *Writer { return &Writer{out: out} }

// Write implements io.Writer.
func (w *Writer) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	text := append(w.partial, p...)
	escaped := make([]byte, 0, len(text))
	for utf8.FullRune(text) {
		r, size := utf8.DecodeRune(text)
		escaped = appendEscaped(escaped, r)
		text = text[size:]
	}
	w.partial = append([]byte(nil), text...)

	if _, err := w.out.Write(escaped); err != nil {
		return 0, err
	}
	return len(p), nil
}

// appendEscaped appends a character. A byte that is not UTF-8 arrives as U+FFFD, which matters
// because some terminals take the bytes from 0x80 to 0x9f for control codes.
func appendEscaped(dst []byte, r rune) []byte {
	switch {
	case r == '\r':
		return append(dst, ' ')
	case isControlCode(r):
		return fmt.Appendf(dst, `\u%04x`, r)
	}
	return utf8.AppendRune(dst, r)
}

func isControlCode(r rune) bool { return unicode.IsControl(r) && r != '\n' && r != '\t' }
