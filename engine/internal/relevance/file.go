package relevance

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"sync"
	"unicode"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
)

// This file saves an Index and reads it again. docs/internals/format.md has the format.

const fileMagic = "vdwords\x01"

// analysisVersion must rise with every change of what analyze returns for some payload: of terms,
// dates or the limits of passages. TestAnalysisVersion notices most such changes.
const analysisVersion = 2

// analysisID identifies the analysis by which this program makes its entries. Terms also depend on
// the Unicode tables of the Go release that has compiled it.
var analysisID = sync.OnceValue(func() uint64 { return xxh3.HashStringSeed(unicode.Version, analysisVersion) })

// ErrOtherVersion is the error of Load for an intact file that another version of vectord has
// written, whose words may differ.
var ErrOtherVersion = errors.New("another version of vectord has written it")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Origin says what a saved index was made from.
type Origin struct {
	Shard uint32
	// Through is a log index. No point in the file has a later version.
	Through uint64
}

// Snapshot is an Index at one moment.
type Snapshot struct {
	entries  []entry
	segments [fields]segment
}

// Snapshot does the same as Merge, and returns the index as it was at the beginning.
func (x *Index) Snapshot(next func() error) (*Snapshot, error) {
	x.mu.Lock()
	frozen := x.freeze()
	entries := slices.Clone(x.entries)
	x.mu.Unlock()

	segments, err := x.merge(&frozen, next)
	if err != nil {
		return nil, err
	}
	return &Snapshot{entries, segments}, nil
}

// chunkBytes is about how many bytes Save encodes before it writes them.
const chunkBytes = 64 << 10

// Save writes the snapshot in the form that Load reads.
func (s *Snapshot) Save(to io.Writer, o Origin) error {
	sum := crc32.New(castagnoli)
	w := chunkWriter{to: io.MultiWriter(to, sum)}

	w.b = append(w.b, fileMagic...)
	w.b = binary.AppendFixed64(w.b, analysisID())
	w.b = binary.AppendFixed32(w.b, o.Shard)
	w.b = binary.AppendFixed64(w.b, o.Through)

	w.b = binary.AppendUvarint(w.b, len(s.entries))
	for i := range s.entries {
		w.b = appendEntry(w.b, &s.entries[i])
		w.flushIfFull()
	}
	for f := range fields {
		w.writeSegment(&s.segments[f])
	}

	w.flush()
	w.write(binary.AppendFixed32(nil, sum.Sum32()))
	return w.err
}

// chunkWriter collects bytes in b. After an error, it writes nothing more.
type chunkWriter struct {
	to  io.Writer
	b   []byte
	err error
}

func (w *chunkWriter) write(b []byte) {
	if w.err == nil {
		_, w.err = w.to.Write(b)
	}
}

func (w *chunkWriter) flush() {
	w.write(w.b)
	w.b = w.b[:0]
}

func (w *chunkWriter) flushIfFull() {
	if len(w.b) >= chunkBytes {
		w.flush()
	}
}

func (w *chunkWriter) writeSegment(s *segment) {
	w.b = binary.AppendUvarint(w.b, len(s.words))
	start := 0
	for i, word := range s.words {
		w.b = binary.AppendFixed32(w.b, uint32(word))
		w.b = binary.AppendUvarint(w.b, s.ends[i]-start)
		start = s.ends[i]
		w.flushIfFull()
	}

	w.b = binary.AppendUvarint(w.b, len(s.blocks))
	w.flush()
	w.write(s.blocks)
}

// The first byte of an entry says which parts follow.
const (
	hasStamp = 1 << iota
	hasText
	hasPassage
	hasDetails
	hasMessage
	hasReply
	hasQuestion
)

// The first byte of a mention.
const (
	isYearly = 1 << iota
	isRelative
)

func flagIf(condition bool, flag byte) byte {
	if condition {
		return flag
	}
	return 0
}

func appendEntry(b []byte, e *entry) []byte {
	b = append(b, flagIf(e.stamp != 0, hasStamp)|flagIf(e.hash != 0, hasText)|
		flagIf(e.turn.Passage, hasPassage)|flagIf(e.details != nil, hasDetails)|
		flagIf(e.turn.Message, hasMessage)|flagIf(e.turn.Reply, hasReply)|flagIf(e.turn.Asks, hasQuestion))
	if e.stamp != 0 {
		b = binary.AppendFixed64(b, e.stamp)
	}
	if e.hash != 0 {
		b = binary.AppendFixed64(b, e.hash)
		b = binary.AppendFixed64(b, e.turn.Session)
		b = binary.AppendUvarint(b, uint64(e.turn.Created))
		b = binary.AppendUvarint(b, e.turn.Order)
	}
	if e.details != nil {
		b = appendMentions(b, e.details.mentions)
		b = appendLongText(b, e.details.long)
	}
	return b
}

func readEntry(r *binary.Reader) (e entry) {
	parts := r.Byte()
	if parts&hasStamp != 0 {
		e.stamp = r.Fixed64()
	}
	if parts&hasText != 0 {
		e.hash = r.Fixed64()
		e.turn = Turn{Session: r.Fixed64(), Created: api.Datetime(r.Uvarint()), Order: r.Uvarint()}
		e.turn.Passage = parts&hasPassage != 0
		e.turn.Message, e.turn.Reply, e.turn.Asks = parts&hasMessage != 0, parts&hasReply != 0, parts&hasQuestion != 0
	}
	if parts&hasDetails != 0 {
		e.details = &details{mentions: readMentions(r), long: readLongText(r)}
	}
	return e
}

func appendMentions(b []byte, mentions []mention) []byte {
	b = binary.AppendUvarint(b, len(mentions))
	for _, m := range mentions {
		b = append(b, flagIf(m.Yearly, isYearly)|flagIf(m.Relative, isRelative))
		for _, t := range [...]api.Datetime{m.From, m.To, m.written} {
			b = binary.AppendFixed64(b, uint64(t))
		}
	}
	return b
}

func readMentions(r *binary.Reader) []mention {
	const mentionBytes = 1 + 3*8
	mentions := make([]mention, r.Count(mentionBytes))
	for i := range mentions {
		m := &mentions[i]
		flags := r.Byte()
		m.Yearly = flags&isYearly != 0
		m.Relative = flags&isRelative != 0

		for _, t := range [...]*api.Datetime{&m.From, &m.To, &m.written} {
			*t = api.Datetime(r.Fixed64())
		}
	}
	return mentions
}

// appendLongText appends the passages of l, which may be nil. Their signs follow from their codes.
func appendLongText(b []byte, l *longText) []byte {
	if l == nil {
		return binary.AppendUvarint(b, 0)
	}

	b = binary.AppendUvarint(b, len(l.passages))
	b = binary.AppendBytes(b, l.model)
	b = binary.AppendUvarint(b, l.dim)
	for i := range l.passages {
		p := &l.passages[i]
		b = binary.AppendUvarint(b, p.end)
		b = binary.AppendBytes(b, p.code)
		b = binary.AppendFloat64(b, float64(p.step))

		b = binary.AppendUvarint(b, len(p.words))
		for _, w := range p.words {
			b = binary.AppendFixed32(b, uint32(w))
		}
	}
	return b
}

func readLongText(r *binary.Reader) *longText {
	const passageBytesMin = 1 + 1 + 8 + 1
	count := r.Count(passageBytesMin)
	if count == 0 {
		return nil
	}

	l := &longText{model: r.String(), dim: r.Int()}
	start := 0
	for range count {
		p := passage{end: r.Int(), code: bytes.Clone(r.Bytes()), step: float32(r.Float64())}
		p.words = make([]Word, r.Count(4))
		for i := range p.words {
			p.words[i] = Word(r.Fixed32())
		}

		if p.end <= start || (p.code != nil && len(p.code) != l.dim) {
			r.Fail(binary.ErrMalformed)
			return nil
		}
		l.add(p)
		start = p.end
	}
	return l
}

func readSegment(r *binary.Reader) (s segment) {
	const wordBytesMin = 4 + 1
	count := r.Count(wordBytesMin)
	s.words = make([]Word, count)
	s.ends = make([]int, count)

	end := 0
	for i := range count {
		s.words[i] = Word(r.Fixed32())
		size := r.Count(1)
		end += size
		s.ends[i] = end
	}

	s.blocks = bytes.Clone(r.Bytes())
	if len(s.blocks) != end {
		r.Fail(binary.ErrMalformed)
	}
	return s
}

// Load returns the index that Snapshot.Save has written into a file. It keeps no part of file. It
// returns an error if the file is damaged, and ErrOtherVersion if this program cannot use it.
func Load(file []byte) (*Index, Origin, error) {
	const sumBytes = 4
	if len(file) < len(fileMagic)+sumBytes {
		return nil, Origin{}, fmt.Errorf("it has only %d bytes", len(file))
	}
	content := file[:len(file)-sumBytes]
	sum := binary.Reader{Rest: file[len(content):]}
	if sum.Fixed32() != crc32.Checksum(content, castagnoli) {
		return nil, Origin{}, errors.New("it does not fit its checksum")
	}

	content, knownFormat := bytes.CutPrefix(content, []byte(fileMagic))
	r := &binary.Reader{Rest: content}
	if !knownFormat || r.Fixed64() != analysisID() {
		return nil, Origin{}, ErrOtherVersion
	}
	origin := Origin{Shard: r.Fixed32(), Through: r.Fixed64()}

	x := new(Index)
	x.readEntries(r)
	for f := range fields {
		x.postings[f].merged = readSegment(r)
	}
	if err := r.End(); err != nil {
		return nil, Origin{}, err
	}

	x.measure()
	return x, origin, nil
}

// readEntries fills the entries and the sessions of an empty index.
func (x *Index) readEntries(r *binary.Reader) {
	count := r.Count(1)
	x.entries = make([]entry, count)
	x.created = make([]api.Datetime, count)
	x.sessions = map[uint64][]uint32{}

	for slot := range uint32(count) {
		e := readEntry(r)
		x.setEntry(slot, e)
		if e.turn.Session != 0 {
			x.sessions[e.turn.Session] = append(x.sessions[e.turn.Session], slot)
			x.held += turnBytes
		}
	}

	for _, session := range x.sessions {
		slices.SortFunc(session, func(a, b uint32) int {
			return cmp.Or(x.entries[a].turn.compare(x.entries[b].turn), cmp.Compare(a, b))
		})
	}
}
