// Package terminal formats what commands show to a person.
package terminal

import (
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"
)

const (
	progressEvery = 200 * time.Millisecond
	progressCells = 30
)

// Progress shows the progress of a task in one line that it overwrites. It shows nothing if the
// output is not a terminal. It is safe for concurrent use.
type Progress struct {
	out  io.Writer // nil: not a terminal
	mu   sync.Mutex
	last time.Time // when the line was last written
}

// NewProgress returns a Progress that writes to out.
func NewProgress(out io.Writer) *Progress {
	if w, ok := out.(*Writer); ok { // the line needs control codes of its own
		out = w.out
	}
	if f, ok := out.(*os.File); ok {
		if info, err := f.Stat(); err == nil && info.Mode()&os.ModeCharDevice != 0 {
			return &Progress{out: out}
		}
	}
	return &Progress{}
}

// Show displays text, unless it displayed another text less than progressEvery ago.
func (p *Progress) Show(text string) {
	if p.out == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.last) < progressEvery {
		return
	}
	p.last = time.Now()
	fmt.Fprintf(p.out, "\r%s\x1b[K", Printable(text))
}

// Clear removes the line.
func (p *Progress) Clear() {
	if p.out != nil {
		fmt.Fprint(p.out, "\r\x1b[K")
	}
}

// Bar draws a bar for the completed share, from 0 to 1.
func Bar(share float64) string {
	share = min(max(share, 0), 1)
	full := int(share * progressCells)
	return fmt.Sprintf("[%s%s] %3.0f%%", strings.Repeat("=", full), strings.Repeat(" ", progressCells-full), 100*share)
}
