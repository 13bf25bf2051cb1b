// Package snapshot writes and reads snapshots, and keeps them in a directory.
//
// A snapshot is an archive of collections: their catalog entries and the rows of their shards. This
// package does not interpret their content. Package engine decides what a snapshot contains, and
// which content it accepts when it recovers a snapshot.
package snapshot

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"strings"

	"github.com/klauspost/compress/zstd"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/storage"
)

// An archive is the content of a snapshot: "vdsnaps" and the version byte, then frames. A frame is
//
//	kind u8 · encoding u8 · number u32 · stored size u32 · raw size u32 · CRC-32C u32 · stored bytes
//
// The checksum covers the fields before it and the stored bytes. Frames are numbered from 0. The
// first frame is the head. Then each collection has a collection frame, followed by frames of its
// rows in ascending order of shard and key. The last frame holds the total numbers of rows and
// bytes, and nothing follows it. docs/internals/format.md describes all of this.
//
// An archive may come from anywhere, so the reader does not trust it. Named limits bound each
// allocation, and the stored size of a frame limits its raw size. Keys in rows cannot name a shard
// or a file of the reader.
const (
	magic           = "vdsnaps\x01"
	frameHeaderSize = 1 + 1 + 4 + 4 + 4 + 4
	frameTarget     = 1 << 20  // raw bytes at which a frame of rows is closed
	frameMax        = 64 << 20 // raw bytes; every row and every configuration is shorter
	expansionMax    = 256      // largest compression ratio; a frame beyond it is stored uncompressed
	contextStep     = 64       // frames between two checks of the context
	collectionsMax  = 1 << 20  // collections in one archive
)

type frameKind uint8

const (
	frameHead       frameKind = 1
	frameCollection frameKind = 2
	frameRows       frameKind = 3
	frameEnd        frameKind = 4
)

const (
	frameAsIs = 0
	frameZstd = 1
)

// Head describes an archive.
type Head struct {
	Node        bool        `json:"node"`  // true: all collections of a node, false: one collection
	Index       uint64      `json:"index"` // log index of the last entry that the archive includes
	Time        int64       `json:"time"`  // of that entry, milliseconds since the Unix epoch
	Collections int         `json:"collections"`
	Aliases     []api.Alias `json:"aliases,omitempty"`
	Version     uint32      `json:"version,omitempty"` // active version of the commands
	// Distributed names the collections that were distributed.
	Distributed []string `json:"placed"`
}

// totals is the content of the last frame.
type totals struct {
	rows, bytes uint64 // bytes counts keys and values
}

// Writer writes an archive to w. Its methods must be called in the order of the frames.
type Writer struct {
	w      io.Writer
	zstd   *zstd.Encoder
	number uint32
	// rows is the frame being filled: the shard's position, then its rows. Empty: no frame is open.
	rows   []byte
	shard  uint32
	packed []byte
	totals totals
}

// NewWriter returns a Writer that has written the head.
func NewWriter(w io.Writer, head Head) (*Writer, error) {
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	if err != nil {
		return nil, err
	}
	a := &Writer{w: w, zstd: encoder}
	b, err := json.Marshal(head)
	if err != nil {
		return nil, err
	}
	if _, err := io.WriteString(w, magic); err != nil {
		return nil, err
	}
	return a, a.frame(frameHead, b)
}

func (w *Writer) frame(kind frameKind, raw []byte) error {
	if len(raw) > frameMax {
		return fmt.Errorf("archive: a frame of %d bytes, at most %d are possible", len(raw), frameMax)
	}
	w.packed = append(w.packed[:0], make([]byte, frameHeaderSize)...)
	w.packed = w.zstd.EncodeAll(raw, w.packed)
	encoding := byte(frameZstd)
	if n := len(w.packed) - frameHeaderSize; n >= len(raw) || n*expansionMax < len(raw) {
		encoding = frameAsIs
		w.packed = append(w.packed[:frameHeaderSize], raw...)
	}
	stored := w.packed[frameHeaderSize:]
	h := append(w.packed[:0], byte(kind), encoding) // the header goes into the room before stored
	h = binary.AppendFixed32(h, w.number)
	h = binary.AppendFixed32(h, uint32(len(stored)))
	h = binary.AppendFixed32(h, uint32(len(raw)))
	_ = binary.AppendFixed32(h, frameChecksum(h, stored))
	if w.number == math.MaxUint32 {
		return errors.New("archive: too many frames")
	}
	w.number++
	_, err := w.w.Write(w.packed)
	return err
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// frameChecksum returns the checksum at the end of a frame's header. It covers the header's earlier
// bytes and the stored bytes.
func frameChecksum(header, stored []byte) uint32 {
	return crc32.Update(crc32.Checksum(header, castagnoli), castagnoli, stored)
}

// Collection starts a collection. meta is its catalog entry.
func (w *Writer) Collection(meta []byte) error {
	if err := w.flush(); err != nil {
		return err
	}
	return w.frame(frameCollection, meta)
}

// Row adds a row of the collection. shard is the position of the row's shard in the collection's
// list of shards. key and value have the form that storage.ExportShard gives them.
func (w *Writer) Row(shard uint32, key, value []byte) error {
	if len(w.rows) > 0 && (w.shard != shard || len(w.rows) >= frameTarget) {
		if err := w.flush(); err != nil {
			return err
		}
	}
	if len(w.rows) == 0 {
		w.shard = shard
		w.rows = binary.AppendFixed32(w.rows, shard)
	}
	w.rows = binary.AppendBytes(binary.AppendBytes(w.rows, key), value)
	w.totals.rows++
	w.totals.bytes += uint64(len(key) + len(value))
	return nil
}

func (w *Writer) flush() error {
	if len(w.rows) == 0 {
		return nil
	}
	err := w.frame(frameRows, w.rows)
	w.rows = w.rows[:0]
	return err
}

// End writes the last frame.
func (w *Writer) End() error {
	if err := w.flush(); err != nil {
		return err
	}
	b := binary.AppendFixed64(nil, w.totals.rows)
	return w.frame(frameEnd, binary.AppendFixed64(b, w.totals.bytes))
}

// Visitor receives the content of an archive, in the order in which the archive stores it. If a
// function returns an error, reading stops and returns that error unchanged.
type Visitor struct {
	// Collection gets the catalog entry of a collection, which is valid only during the call. It
	// returns the number of the collection's shards.
	Collection func(meta []byte) (shards int, err error)
	// Row gets a row of the latest collection. shard is the position of the row's shard in the
	// collection's list of shards. storage.CheckExported has accepted key and value, which are
	// valid only during the call.
	Row func(shard int, key, value []byte) error
}

// Damaged returns the error for an archive that Writer cannot have written.
func Damaged(format string, args ...any) error {
	return api.Errorf(api.KindInvalid, "the snapshot is damaged or is none: "+format, args...)
}

// reader reads frames.
type reader struct {
	r      io.Reader
	zstd   *zstd.Decoder
	number uint32
	stored []byte
	raw    []byte
}

// Checked calls the function read with the content of r, and stops it when ctx ends. If checksum is
// not empty, it must match the SHA-256 checksum of everything that r contains.
func Checked(ctx context.Context, r io.Reader, checksum string, read func(io.Reader) error) error {
	r = &contextReader{ctx, r}
	if checksum == "" {
		return read(r)
	}
	sum := sha256.New()
	from := io.TeeReader(r, sum)
	err := read(from)
	// Read the rest of a damaged file too: if the checksum shows that it is the wrong file, that error
	// is more helpful.
	if _, err := io.Copy(io.Discard, from); err != nil {
		return fmt.Errorf("read snapshot: %w", err)
	}
	if found := hex.EncodeToString(sum.Sum(nil)); !strings.EqualFold(found, checksum) {
		return api.Errorf(api.KindInvalid, "the snapshot's checksum is %s, expected %s",
			found, strings.ToLower(checksum))
	}
	return err
}

// ReadChecked does the same as Read, and compares a checksum like Checked.
func ReadChecked(ctx context.Context, r io.Reader, checksum string, v Visitor) (head Head, err error) {
	err = Checked(ctx, r, checksum, func(r io.Reader) (err error) {
		head, err = Read(ctx, r, v)
		return err
	})
	return head, err
}

// Read reads an archive to its end. If the archive is damaged, or bytes follow it, the error has
// kind KindInvalid. Memory is bounded by the size of two frames, whatever the archive claims.
func Read(ctx context.Context, r io.Reader, v Visitor) (head Head, err error) {
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(frameMax),
		zstd.WithDecodeAllCapLimit(true))
	if err != nil {
		return head, err
	}
	defer decoder.Close()
	a := &reader{r: r, zstd: decoder}
	start := make([]byte, len(magic))
	if _, err := io.ReadFull(r, start); err != nil {
		return head, a.readError("its beginning", err)
	}
	switch {
	case string(start[:len(start)-1]) != magic[:len(magic)-1]:
		return head, Damaged("it does not begin like a snapshot")
	case start[len(start)-1] != magic[len(magic)-1]:
		return head, api.Errorf(api.KindInvalid, "the snapshot has version %d, this server reads version %d",
			start[len(start)-1], magic[len(magic)-1])
	}
	kind, raw, err := a.next()
	if err != nil {
		return head, err
	}
	if kind != frameHead {
		return head, Damaged("frame 0 is of kind %d", kind)
	}
	if err := json.Unmarshal(raw, &head); err != nil {
		return head, Damaged("head: %v", err)
	}
	if head.Collections < 0 || head.Collections > collectionsMax || !head.Node && head.Collections != 1 {
		return head, Damaged("its head claims %d collections", head.Collections)
	}
	return head, a.body(ctx, head, v)
}

// body reads the frames after the head.
func (rd *reader) body(ctx context.Context, head Head, v Visitor) error {
	rows := rowReader{visit: v.Row}
	for collections := 0; ; {
		if rd.number%contextStep == 0 && ctx.Err() != nil {
			return context.Cause(ctx)
		}
		kind, raw, err := rd.next()
		if err != nil {
			return err
		}
		switch kind {
		case frameCollection:
			if collections++; collections > head.Collections {
				return Damaged("it has more than the %d collections that its head claims", head.Collections)
			}
			shards, err := v.Collection(raw)
			if err != nil {
				return err
			}
			rows.begin(shards)
		case frameRows:
			if err := rows.read(raw); err != nil {
				return err
			}
		case frameEnd:
			r := binary.Reader{Rest: raw}
			end := totals{rows: r.Fixed64(), bytes: r.Fixed64()}
			if r.End() != nil || end != rows.totals || collections != head.Collections {
				return Damaged("the totals at its end do not match its content")
			}
			if n, err := io.ReadFull(rd.r, rd.stored[:1]); n > 0 {
				return Damaged("bytes follow its end")
			} else if err != io.EOF {
				return rd.readError("its end", err)
			}
			return nil
		default:
			return Damaged("frame %d is of kind %d", rd.number-1, kind)
		}
	}
}

// next reads a frame. The returned bytes are valid until the next call.
func (rd *reader) next() (frameKind, []byte, error) {
	what := fmt.Sprintf("frame %d", rd.number)
	var h [frameHeaderSize]byte
	if _, err := io.ReadFull(rd.r, h[:]); err != nil {
		return 0, nil, rd.readError(what, err)
	}
	r := binary.Reader{Rest: h[:]}
	kind, encoding, number := frameKind(r.Byte()), r.Byte(), r.Fixed32()
	stored, raw, checksum := r.Fixed32(), r.Fixed32(), r.Fixed32()
	switch {
	case number != rd.number:
		return 0, nil, Damaged("frame %d says that it is frame %d", rd.number, number)
	case stored == 0 || raw == 0 || stored > frameMax || raw > frameMax || uint64(raw) > uint64(stored)*expansionMax:
		return 0, nil, Damaged("%s of %d bytes says that it expands to %d", what, stored, raw)
	case encoding > frameZstd || encoding == frameAsIs && stored != raw:
		return 0, nil, Damaged("%s has encoding %d", what, encoding)
	}
	rd.number++
	var err error
	if rd.stored, err = fill(rd.r, rd.stored, int(stored)); err != nil {
		return 0, nil, rd.readError(what, err)
	}
	if frameChecksum(h[:frameHeaderSize-4], rd.stored) != checksum {
		return 0, nil, Damaged("%s does not fit its checksum", what)
	}
	if encoding == frameAsIs {
		return kind, rd.stored, nil
	}
	if cap(rd.raw) < int(raw) {
		rd.raw = make([]byte, 0, raw)
	}
	unpacked, err := rd.zstd.DecodeAll(rd.stored, rd.raw[:0:raw])
	if err != nil || len(unpacked) != int(raw) {
		return 0, nil, Damaged("%s cannot be decompressed to %d bytes: %v", what, raw, err)
	}
	return kind, unpacked, nil
}

// fill reads n bytes into b's memory. It grows b only as bytes arrive, so a false size costs little
// memory.
func fill(r io.Reader, b []byte, n int) ([]byte, error) {
	b = b[:0]
	for len(b) < n {
		step := min(n-len(b), max(frameTarget, len(b)))
		b = append(b, make([]byte, step)...)
		if _, err := io.ReadFull(r, b[len(b)-step:]); err != nil {
			return b, err
		}
	}
	return b, nil
}

// readError returns the error for an archive that ended early or could not be read. The first
// parameter names the part that was being read.
func (rd *reader) readError(what string, err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return Damaged("it ends in %s", what)
	}
	return fmt.Errorf("read snapshot: %w", err)
}

// rowReader decodes frames of rows and checks the order of the rows.
type rowReader struct {
	visit   func(shard int, key, value []byte) error
	shards  int    // number of the collection's shards
	shard   int    // position of the last row's shard, -1 before the first row
	lastKey []byte // last key of that shard
	totals  totals
}

func (r *rowReader) begin(shards int) { r.shards, r.shard, r.lastKey = shards, -1, nil }

func (r *rowReader) read(raw []byte) error {
	in := binary.Reader{Rest: raw}
	shard := int(in.Fixed32())
	if in.Err != nil || shard >= r.shards || shard < r.shard {
		return Damaged("rows of shard %d come after those of shard %d of %d", shard, r.shard, r.shards)
	}
	if shard > r.shard {
		r.shard, r.lastKey = shard, r.lastKey[:0]
	}
	for len(in.Rest) > 0 {
		key, value := in.Bytes(), in.Bytes()
		if in.Err != nil {
			return Damaged("row %d: %v", r.totals.rows, in.Err)
		}
		if err := storage.CheckExported(key, value); err != nil {
			return Damaged("row %d: %v", r.totals.rows, err)
		}
		if bytes.Compare(key, r.lastKey) <= 0 {
			return Damaged("row %d is out of order", r.totals.rows)
		}
		r.lastKey = append(r.lastKey[:0], key...)
		r.totals.rows++
		r.totals.bytes += uint64(len(key) + len(value))
		if err := r.visit(shard, key, value); err != nil {
			return err
		}
	}
	return nil
}
