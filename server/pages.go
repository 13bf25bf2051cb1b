package server

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/yield"
)

// As JSON, a page of 10,000 points with large vectors takes hundreds of megabytes. So the server
// reads and encodes large pages piece by piece while it sends them. This limits the memory for a
// page, however slowly the client reads.
const (
	// pieceBytes is the approximate size in memory of the records in a piece.
	pieceBytes = 256 << 10

	// wholeBytes limits the records of a response that is sent as a whole. Larger responses are sent
	// in pieces if the client supports it.
	wholeBytes = 4 << 20

	// pageReserve is the memory that a page reserves while it is sent. It covers a piece, its JSON,
	// the buffers that the JSON has outgrown, and a compressor.
	pageReserve = 4 << 20

	// If another node refuses a piece of a page, the page requests it again after pieceRetry.
	pieceRetry = 100 * time.Millisecond

	// pageWithin limits the time to send a whole page. Each piece may take RequestTimeout.
	pageWithin = 10 * time.Minute
)

// page is the body of a response that consists of an array of records with text before and after
// it. fasthttp writes and closes it.
type page struct {
	log      *slog.Logger
	timeout  time.Duration // of each piece
	release  func()        // returns the pageReserve
	http     *fasthttp.RequestCtx
	ctx      context.Context
	cancel   context.CancelFunc
	encoding string // that the client accepts; "" for none
	buffer   []byte // the piece to write next

	// next appends a piece to dst and reports whether there are more.
	next func(ctx context.Context, dst []byte) (piece []byte, more bool, err error)
}

// respondInPieces sends a response in pieces. It calls the function next once for each piece, and
// this function appends the piece to dst. If there is only one piece, it is sent as a normal
// response. Otherwise each piece is produced when the previous ones have been sent.
func (a *pointsAPI) respondInPieces(r *request, next func(ctx context.Context, dst []byte) (piece []byte, more bool, err error)) error {
	r.ctx = admission.OneRequest(r.ctx)
	var more bool
	var err error
	if r.out, more, err = next(r.ctx, r.out); err != nil || !more {
		return err
	}
	release, err := r.reserved.takeForStream(pageReserve)
	if err != nil {
		return err
	}
	p := &page{log: a.log, timeout: r.timeout, release: release, http: r.http, buffer: r.out,
		encoding: acceptedCoding(&r.http.Request.Header)}
	p.next = func(ctx context.Context, dst []byte) ([]byte, bool, error) {
		leave, err := admission.Resume(ctx) // wait for admission again, because encoding takes longer than reading
		if err != nil {
			return dst, false, err
		}
		defer leave()
		dst, more, err := next(ctx, dst)
		if err == nil && !more {
			dst = r.closeEnvelope(dst)
		}
		return dst, more, err
	}
	// pageReserve already covers the whole page, so the response budget has no limit here.
	free := reqctx.WithoutResponseBudget(context.WithoutCancel(r.ctx))
	limited, cancel := context.WithTimeout(free, pageWithin)
	unwatch := r.caller.Watch(func(error) { cancel() })
	p.ctx, p.cancel = limited, func() { unwatch(); cancel() }
	r.out, r.streamed = nil, true
	response := &r.http.Response
	response.Header.SetContentType(jsonContentType)
	r.setSession()
	response.Header.Set(fasthttp.HeaderVary, fasthttp.HeaderAcceptEncoding)
	if p.encoding != "" {
		response.Header.SetContentEncoding(p.encoding)
	}
	response.SetBodyStream(p, -1)
	return nil
}

// SupportsBodyWriteTo implements fasthttp.BodyWriterTo.
func (p *page) SupportsBodyWriteTo() bool { return true }

// Read implements io.Reader. fasthttp requires it but calls WriteTo instead.
func (p *page) Read([]byte) (int, error) { return 0, errors.New("a page is written, not read") }

// WriteTo implements io.WriterTo. After an error fasthttp closes the connection, which tells the
// client that the page is incomplete.
func (p *page) WriteTo(w io.Writer) (int64, error) {
	to, err := newCompressor(p.encoding, w, p.buffer, pieceBytes)
	if err != nil {
		return 0, err
	}
	paced := yield.Writer(to)
	for more := true; ; {
		if err := p.http.SetWriteDeadline(time.Now().Add(p.timeout)); err != nil {
			return 0, err
		}
		if _, err := paced.Write(p.buffer); err != nil {
			return 0, err
		}
		if !more {
			return 0, to.Close()
		}
		if err := p.ctx.Err(); err != nil {
			return 0, err
		}
		ctx, cancel := context.WithTimeout(p.ctx, p.timeout)
		p.buffer, more, err = p.next(ctx, p.buffer[:0])
		for api.KindOf(err) == api.KindOverloaded && service.Sleep(ctx, pieceRetry) == nil { // another node refused
			p.buffer, more, err = p.next(ctx, p.buffer)
		}
		cancel()
		if err != nil {
			p.log.Warn("a page was cut off", "path", string(p.http.Path()), "error", err)
			return 0, err
		}
	}
}

// Close implements io.Closer.
func (p *page) Close() error {
	if p.buffer != nil {
		p.buffer = nil
		p.cancel()
		p.release()
	}
	return nil
}

// scroll answers with a page of points.
func (a *pointsAPI) scroll(r *request, request rest.Scroll) error {
	if request.OrderBy != nil {
		return a.scrollOrdered(r, &request)
	}
	if acceptsPieces(r) {
		request.MaxBytes = pieceBytes
	}
	r.out = append(r.out, `{"points":[`...)
	first := true
	return a.respondInPieces(r, func(ctx context.Context, dst []byte) ([]byte, bool, error) {
		page, err := a.engine.Scroll(ctx, r.collection, request.ScrollRequest)
		if err != nil {
			return dst, false, err
		}
		dst = rest.AppendRecords(dst, page.Points, &request.Response, first)
		first = first && len(page.Points) == 0
		request.Limit -= len(page.Points)
		request.Offset = page.Next
		if page.Next != nil && request.Limit > 0 {
			return dst, true, nil
		}
		dst = append(dst, `],"next_page_offset":`...)
		if page.Next == nil {
			return append(dst, "null}"...), false, nil
		}
		return append(page.Next.AppendJSON(dst), '}'), false, nil
	})
}

// scrollOrdered answers with points ordered by a payload value.
func (a *pointsAPI) scrollOrdered(r *request, request *rest.Scroll) error {
	const begin, end = `{"points":[`, `],"next_page_offset":null}`
	var page api.ScrollPage
	split, err := perhapsSplit(r, &request.Select, func() (err error) {
		page, err = a.engine.Scroll(r.ctx, r.collection, request.ScrollRequest)
		return err
	})
	if err != nil {
		return err
	}
	r.out = append(r.out, begin...)
	if !split {
		r.out = append(rest.AppendRecords(r.out, page.Points, &request.Response, true), end...)
		return nil
	}
	found := pointList{}
	for i := range page.Points {
		found.add(&page.Points[i])
	}
	return a.recordsInPieces(r, found, firstRecords, &request.Response, func(dst []byte, i int, record *api.Record) []byte {
		record.Order = page.Points[i].Order
		return rest.AppendRecord(dst, record, &request.Response)
	}, func(dst []byte) []byte { return append(dst, end...) })
}

// retrieve answers with the points that have the requested ids, each once.
func (a *pointsAPI) retrieve(r *request, request rest.Retrieve) error {
	ids := api.UniqueIDs(request.IDs)
	n := len(ids)
	if acceptsPieces(r) && n <= api.MaxLimit { // the engine refuses more
		n = min(n, firstRecords)
	}
	r.out = append(r.out, '[')
	return a.recordsInPieces(r, pointList{ids: ids, selector: request.ShardKeys}, n, &request.Response, func(dst []byte, _ int, record *api.Record) []byte {
		return rest.AppendRecord(dst, record, &request.Response)
	}, func(dst []byte) []byte { return append(dst, ']') })
}

// firstRecords is how many records are read first, to learn their size.
const firstRecords = 32

// pointList names the points of a response.
type pointList struct {
	ids      []api.PointID
	keys     []api.ShardKey // one for each id; nil: selector applies to all ids
	selector *api.ShardSelector
}

func (l *pointList) add(r *api.Record) {
	l.ids = append(l.ids, r.ID)
	if r.ShardKey != nil {
		l.keys = append(l.keys, *r.ShardKey)
	}
}

// part returns at most n ids from an index on, and the shard keys in which to retrieve them.
func (l *pointList) part(from, n int) ([]api.PointID, *api.ShardSelector) {
	end := min(from+n, len(l.ids))
	if l.keys == nil {
		return l.ids[from:end], l.selector
	}
	if other := slices.IndexFunc(l.keys[from:end], func(k api.ShardKey) bool { return k != l.keys[from] }); other >= 0 {
		end = from + other
	}
	return l.ids[from:end], &api.ShardSelector{Keys: l.keys[from : from+1]}
}

// recordsInPieces answers with the listed points. It first reads n points and adapts n to their
// size. The function add appends a record, given its index in the list. The function end appends
// the text after the records.
func (a *pointsAPI) recordsInPieces(r *request, list pointList, n int, selected *rest.Selection, add func(dst []byte, i int, record *api.Record) []byte,
	end func(dst []byte) []byte) error {
	next, first := 0, true
	return a.respondInPieces(r, func(ctx context.Context, dst []byte) ([]byte, bool, error) {
		for {
			some, keys := list.part(next, n)
			records, err := a.engine.Retrieve(ctx, r.collection,
				api.RetrieveRequest{IDs: some, Select: selected.Selection, ShardKeys: keys})
			if err != nil && (list.keys == nil || api.KindOf(err) != api.KindNotFound) { // a key may be deleted meanwhile
				return dst, false, err
			}
			bytes := 1
			for i := 0; len(records) > 0; {
				if records[0].ID != some[i] { // this point does not exist, or all its records were added
					i++
					continue
				}
				if !first {
					dst = append(dst, ',')
				}
				first = false
				bytes += records[0].Bytes()
				dst = add(dst, next+i, &records[0])
				records = records[1:]
				if i+1 < len(some) && some[i+1] == some[i] {
					i++ // a list that is ordered by a payload value can have a point twice
				}
			}
			if next += len(some); next == len(list.ids) {
				return end(dst), false, nil
			}
			n = max(1, min(2*len(some), len(some)*pieceBytes/bytes))
			if len(dst) >= pieceBytes {
				return dst, true, nil
			}
		}
	})
}

// errSplit ends a search whose response should be sent in pieces.
var errSplit = errors.New("the answer is larger than what is sent as a whole")

// perhapsSplit calls the function find to get points with the selected parts. If they are too large
// for one response and the client accepts pieces, it calls this function again for the points
// without these parts and returns true. The caller then reads the records piece by piece.
func perhapsSplit(r *request, selected *api.Selection, find func() error) (split bool, err error) {
	r.reserved.splits = acceptsPieces(r)
	err = find()
	r.reserved.splits = false
	if !errors.Is(err, errSplit) {
		return false, err
	}
	r.reserved.memory.DiscardResponse()
	*selected = api.Selection{}
	return true, find()
}

// acceptsPieces reports whether the response can be sent in pieces. This requires a direct
// connection to the client and HTTP/1.1.
func acceptsPieces(r *request) bool {
	_, direct := conns.Find[*clientConn](r.http.Conn())
	return direct && r.http.Request.Header.IsHTTP11()
}
