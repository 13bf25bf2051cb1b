package server

import (
	"strings"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/server/connection"
)

// This file limits the memory of all bodies and answers together.

// keptBufferBytes is the largest buffer that is reused for another body.
const keptBufferBytes = 1 << 20

// reserve takes n bytes from the server's budget for bodies until the request is answered.
func (r *request) reserve(n int) error {
	if err := r.reserveShare(n); err != nil {
		return err
	}
	most := r.server.options.MaxBodiesBytes
	if r.route.needs == permissionWrite {
		most = shareOfWrites(most)
		if r.server.written.Add(int64(n)) > int64(most) {
			r.server.written.Add(int64(-n))
			return vectord.Errorf(vectord.KindOverloaded, "the bodies of writes in memory exceed %d bytes", most)
		}
		r.writing += n
	}
	if r.route.alwaysServed() {
		r.server.bodies.Add(int64(n))
	} else if !r.server.take(n) {
		return vectord.Errorf(vectord.KindOverloaded, "the request bodies in memory exceed %d bytes", most)
	}
	r.reserved += n
	return nil
}

// reserveShare counts n bytes of the body in the shares of the caller. The largest state exceeds a
// share of the memory for writes. Such a body fills the share instead of being refused.
func (r *request) reserveShare(n int) error {
	holder, written := r.caller.Holder(), r.server.shares.written
	if err := r.server.options.BodyShares.Take(holder, n); err != nil {
		return err
	}
	r.bodyShare += n
	if r.route.needs != permissionWrite {
		return nil
	}
	n = min(n, written.Each()-r.writeShare)
	if err := written.Take(holder, n); err != nil {
		return err
	}
	r.writeShare += n
	return nil
}

// take takes n bytes from the budget for bodies and answers, or returns false if too few are left.
func (s *Server) take(n int) bool {
	if s.bodies.Add(int64(n)) <= int64(s.options.MaxBodiesBytes) {
		return true
	}
	s.bodies.Add(int64(-n))
	return false
}

// answerFactor is how much memory an answer takes at most, as a multiple of the size of its
// records. The records stay in memory until the whole answer is encoded. Numbers take three times
// as much memory when they are written as text. And the buffer is copied while it grows.
const answerFactor = 5

// errAnswerTooLarge refuses an answer that does not fit into memory.
func (s *Server) errAnswerTooLarge() error {
	return vectord.Errorf(vectord.KindOverloaded, "this answer and others in memory would exceed %d bytes: try again, or request less, such as no vectors and payloads",
		s.options.MaxBodiesBytes)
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
	if !r.server.take(bytes) {
		return r.server.errAnswerTooLarge()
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
	if !r.route.refusable() {
		r.server.bodies.Add(int64(bytes))
	} else if !r.server.take(bytes) {
		return r.server.errAnswerTooLarge()
	}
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
		c.Hold(bytes, r.server.bodies)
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
	r.server.bodies.Add(int64(-r.reserved) - r.answer.Swap(0))
	r.server.written.Add(int64(-r.writing))
	r.reserved, r.writing = 0, 0
	r.server.options.BodyShares.Return(r.caller.Holder(), r.bodyShare)
	r.server.shares.written.Return(r.caller.Holder(), r.writeShare)
	r.bodyShare, r.writeShare = 0, 0
	if b := r.buffer; b != nil && cap(b) <= keptBufferBytes {
		r.server.buffers.Put(&b)
	}
	r.buffer = nil
}
