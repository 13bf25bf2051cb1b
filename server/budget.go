package server

import (
	"fmt"
	"strings"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/server/connection"
)

// This file limits the memory of all bodies and answers together.

// keptBufferBytes is the largest buffer that is reused for another body.
const keptBufferBytes = 1 << 20

// reserve takes n bytes from the server's budget for bodies until the request is answered.
func (r *request) reserve(n int) (err error) {
	if m := r.server.options.Memory; r.route.alwaysServed() {
		err = m.TakeFromShare(r.caller.Holder(), n)
	} else {
		err = m.Grow(r.caller.Holder(), r.reserved, n)
	}
	if err != nil {
		return err
	}
	r.reserved += n
	if r.route.needs == permissionWrite {
		return r.reserveWrite(n)
	}
	return nil
}

// reserveWrite counts n bytes of the body in the memory for writes. The largest state exceeds a
// share of this memory. Such a body fills the share instead of being refused.
func (r *request) reserveWrite(n int) error {
	written := r.server.shares.written
	own := min(n, written.Each()-r.writeShare)
	if err := written.Take(r.caller.Holder(), own); err != nil {
		return err
	}
	r.writeShare += own
	if most := shareOfWrites(r.server.options.Memory.Bytes()); r.server.written.Add(int64(n)) > int64(most) {
		r.server.written.Add(int64(-n))
		return vectord.Errorf(vectord.KindOverloaded, "the bodies of writes in memory exceed %d bytes", most)
	}
	r.writing += n
	return nil
}

// answerFactor is how much memory an answer takes at most, as a multiple of the size of its
// records. The records stay in memory until the whole answer is encoded. Numbers take three times
// as much memory when they are written as text. And the buffer is copied while it grows.
const answerFactor = 5

// takeAnswerMemory takes bytes for an answer from the server's budget. The caller returns them.
func (r *request) takeAnswerMemory(bytes int) error {
	if err := r.server.options.Memory.Grow(r.caller.Holder(), r.reserved+int(r.answer.Load()), bytes); err != nil {
		return fmt.Errorf("%w: try again, or request less, such as no vectors and payloads", err)
	}
	return nil
}

// reserveAnswer reserves memory for encoding a record of the given size. The engine calls it,
// possibly from several goroutines.
func (r *request) reserveAnswer(bytes int) error {
	bytes *= answerFactor
	if r.splits && r.answer.Load()+int64(bytes) > answerFactor*wholeBytes {
		return errSplit
	}
	return r.takeForAnswer(bytes)
}

// takeForAnswer takes bytes from the server's budget until the request is answered.
func (r *request) takeForAnswer(bytes int) error {
	if err := r.takeAnswerMemory(bytes); err != nil {
		return err
	}
	r.answer.Add(int64(bytes))
	return nil
}

// cover makes sure that the request has reserved at least so many bytes for its answer. Small
// answers need no reservation; see hold.
func (r *request) cover(bytes int) error {
	if missing := bytes - int(r.answer.Load()); bytes > keptAnswerBytes && missing > 0 {
		return r.takeForAnswer(missing)
	}
	return nil
}

// refusable reports whether the answer may still be refused after the handler has run. That is
// wrong if the request may have changed something. For example, MCP calls lease tasks.
func (rt *route) refusable() bool {
	return rt.needs == permissionRead && !strings.HasSuffix(rt.path, mcpPath) && !rt.alwaysServed()
}

// reserveForwarded reserves memory for the answer of another node. For a short time the answer is
// in memory twice. If too little memory is left, reserveForwarded refuses the answer if the
// route allows that.
func (r *request) reserveForwarded(bytes int) error {
	bytes *= 2
	if r.route.refusable() {
		return r.takeForAnswer(bytes)
	}
	r.server.options.Memory.Overdraw(r.caller.Holder(), bytes)
	r.answer.Add(int64(bytes))
	return nil
}

// hold keeps the memory of an answer reserved until the client has received it. Small answers are
// not counted, because the number of connections limits them.
func (r *request) hold(bytes int) {
	if bytes <= keptAnswerBytes {
		return
	}
	if c, ok := conns.Find[*connection.Conn](r.http.Conn()); ok {
		c.Hold(r.server.options.Memory, r.caller.Holder(), bytes)
	}
}

func (r *request) newBuffer(size int) []byte {
	if b, ok := r.server.buffers.Get().(*[]byte); ok {
		if cap(*b) >= size {
			return (*b)[:0]
		}
	}
	return make([]byte, 0, size)
}

// release returns the memory reserved for the body and for encoding the answer.
func (r *request) release() {
	r.server.options.Memory.Return(r.caller.Holder(), r.reserved+int(r.answer.Swap(0)))
	r.server.written.Add(int64(-r.writing))
	r.server.shares.written.Return(r.caller.Holder(), r.writeShare)
	r.reserved, r.writing, r.writeShare = 0, 0, 0
	if b := r.buffer; b != nil && cap(b) <= keptBufferBytes {
		r.server.buffers.Put(&b)
	}
	r.buffer = nil
}
