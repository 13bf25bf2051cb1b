package vectorindex

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/storage"
)

// tuning contains the settings that searches of one index need to reach the recall target of the
// collection. Package recall measures these settings, and each replica has its own. They are saved
// in a file, so that a start does not have to measure them again.
type tuning struct {
	of    storage.VectorSet
	store files
	log   *slog.Logger

	ef       atomic.Int32                // number of candidates; 0: not measured yet
	growth   atomic.Uint32               // see Growth; 0: not measured yet
	remedies atomic.Uint32               // see Remedies
	measured atomic.Pointer[Measurement] // see Measured; nil: there is none
	saving   sync.Mutex                  // held while the file is written
}

// EfMin and EfMax limit the number of candidates that a measurement may choose.
const (
	EfMin = 16
	EfMax = 1024
)

// Ef returns the measured number of candidates, or 0 before the first measurement.
func (t *tuning) Ef() int { return int(t.ef.Load()) }

// SetEf sets the measured number of candidates, and how it grows with the number of hits. m is the
// new result of Measured.
func (t *tuning) SetEf(ef int, g Growth, m Measurement) {
	t.ef.Store(int32(ef))
	t.growth.Store(uint32(g))
	t.measured.Store(&m)
	t.saveTuning()
}

// Measurement is the recall of searches with the present settings.
type Measurement struct {
	Through uint64 // log index up to which the points reflected all changes
	Vectors int    // in the index at the time
	Queries int    // that were measured; 0: there is no measurement
	Recall  float64
}

// Measured returns the last measurement of points at rest, perhaps from before the last start. It
// returns the zero value if the ef, the remedies, the collection's settings or the codes have
// changed since.
func (t *tuning) Measured() Measurement { return *cmp.Or(t.measured.Load(), new(Measurement)) }

// SetMeasured sets the result of Measured.
func (t *tuning) SetMeasured(m Measurement) {
	if m != t.Measured() {
		t.measured.Store(&m)
		t.saveTuning()
	}
}

// MeasuredHits is the number of hits for which the number of candidates is measured.
const MeasuredHits = 10

// Growth says how the number of candidates must grow with the number of hits, so that a search
// finds the same share of them: by this power, in hundredths. For most data, the least growth is
// enough. See docs/internals/decisions/index.md.
type Growth uint16

// The range of a Growth, and the steps in which a measurement raises it.
const (
	GrowthMin  Growth = 70
	GrowthMax  Growth = 340
	GrowthStep Growth = 15
)

// Ef returns the number of candidates for a search that wants more than MeasuredHits hits. ef is
// the number for MeasuredHits hits.
func (g Growth) Ef(ef, hits int) int {
	return int(float64(ef) * math.Pow(float64(hits)/MeasuredHits, float64(g)/100))
}

// Growth returns the measured growth, or GrowthMin before the first measurement.
func (t *tuning) Growth() Growth { return max(Growth(t.growth.Load()), GrowthMin) }

// EfFor returns the number of candidates for searches that do not set it. It is the value in the
// collection's configuration, if that sets one. Otherwise it is the measured value, or a default
// before the first measurement, and larger if a search wants more than MeasuredHits hits.
func (t *tuning) EfFor(h *api.HNSWConfig, hits int) int {
	if h.EfSearch > 0 {
		return h.EfSearch
	}
	ef := cmp.Or(t.Ef(), api.UncalibratedEf)
	if hits <= MeasuredHits {
		return ef
	}
	return t.Growth().Ef(ef, hits)
}

// Remedies are changes to a graph and its searches. They help if a walk through the usual graph
// misses too many vectors even with the largest ef.
type Remedies uint32

// The remedies.
const (
	FinerCodes Remedies = 1 << iota // float32 codes instead of int8
	MoreLinks                       // a graph with twice the links, chosen among twice the candidates
	ScanCodes                       // searches compare all codes
	Int8Codes                       // int8 codes instead of a coarser substitute, see Spec.Substitutes
	remediesEnd
)

var remedyNames = map[Remedies]string{FinerCodes: "finer_codes", MoreLinks: "more_links", ScanCodes: "scan",
	Int8Codes: "int8_codes"}

// Names returns the names of the remedies in the API.
func (r Remedies) Names() (names []string) {
	for one := FinerCodes; one < remediesEnd; one <<= 1 {
		if r&one != 0 {
			names = append(names, remedyNames[one])
		}
	}
	return names
}

// Remedies returns the remedies that are applied now.
func (t *tuning) Remedies() Remedies { return Remedies(t.remedies.Load()) }

// has reports whether the remedy is applied now.
func (t *tuning) has(one Remedies) bool { return t.Remedies()&one != 0 }

// AddRemedy applies a remedy from now on. Some remedies only take effect with the next graph.
func (t *tuning) AddRemedy(one Remedies) {
	t.remedies.Or(uint32(one))
	t.measured.Store(nil)
	t.saveTuning()
}

// Until the recall of a graph has been measured, searches compare all codes if the graph has at
// most untriedScanNodes nodes and untriedScanBytes of codes. That takes about half a millisecond. A
// walk is faster and finds enough for most data, but not for all.
const (
	untriedScanNodes = 64 << 10
	untriedScanBytes = 8 << 20
)

// Format of the file with a tuning:
//
//	"vdrecal" · format u8 = 5 · shard u32 · number of the vector name u16 · ef u16 · growth u16 ·
//	remedies u32 · a Measurement: vectors u32 · queries u32 · recall f64 · through u64 ·
//	CRC32C of the bytes before u32
const (
	tuningMagic    = "vdrecal\x05"
	tuningFileSize = len(tuningMagic) + 4 + 2 + 2 + 2 + 4 + 4 + 4 + 8 + 8 + 4
	tuningSuffix   = ".recall"
)

// savedTuning is the content of that file.
type savedTuning struct {
	of       storage.VectorSet
	ef       int
	growth   Growth
	remedies Remedies
	measured Measurement
}

func tuningName(set storage.VectorSet) string { return derivedName(set, tuningSuffix) }

func (s savedTuning) encode() []byte {
	b := append(make([]byte, 0, tuningFileSize), tuningMagic...)
	b = binary.LittleEndian.AppendUint32(b, s.of.Shard)
	b = binary.LittleEndian.AppendUint16(b, s.of.Number)
	b = binary.LittleEndian.AppendUint16(b, uint16(s.ef))
	b = binary.LittleEndian.AppendUint16(b, uint16(s.growth))
	b = binary.LittleEndian.AppendUint32(b, uint32(s.remedies))
	b = binary.LittleEndian.AppendUint32(b, uint32(s.measured.Vectors))
	b = binary.LittleEndian.AppendUint32(b, uint32(s.measured.Queries))
	b = binary.LittleEndian.AppendUint64(b, math.Float64bits(s.measured.Recall))
	b = binary.LittleEndian.AppendUint64(b, s.measured.Through)
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

func decodeTuning(b []byte, set storage.VectorSet) (s savedTuning, err error) {
	if len(b) != tuningFileSize || string(b[:len(tuningMagic)]) != tuningMagic {
		return s, errors.New("the size or the header is not one of this format")
	}

	body := b[:len(b)-4]
	fields := b[len(tuningMagic):]
	s.of = storage.VectorSet{Shard: binary.LittleEndian.Uint32(fields), Number: binary.LittleEndian.Uint16(fields[4:])}
	s.ef = int(binary.LittleEndian.Uint16(fields[6:]))
	s.growth = Growth(binary.LittleEndian.Uint16(fields[8:]))
	s.remedies = Remedies(binary.LittleEndian.Uint32(fields[10:]))
	s.measured.Vectors = int(binary.LittleEndian.Uint32(fields[14:]))
	s.measured.Queries = int(binary.LittleEndian.Uint32(fields[18:]))
	s.measured.Recall = math.Float64frombits(binary.LittleEndian.Uint64(fields[22:]))
	s.measured.Through = binary.LittleEndian.Uint64(fields[30:])

	switch {
	case crc32.Checksum(body, castagnoli) != binary.LittleEndian.Uint32(b[len(body):]):
		err = errors.New("the checksum does not match")
	case s.of != set:
		err = fmt.Errorf("written for %s", s.of)
	case s.ef != 0 && (s.ef < EfMin || s.ef > EfMax):
		err = fmt.Errorf("ef %d is not from %d to %d", s.ef, EfMin, EfMax)
	case s.growth != 0 && (s.growth < GrowthMin || s.growth > GrowthMax):
		err = fmt.Errorf("growth %d is not from %d to %d", s.growth, GrowthMin, GrowthMax)
	case s.remedies >= remediesEnd:
		err = fmt.Errorf("remedies %#x are unknown", uint32(s.remedies))
	case !(s.measured.Recall >= 0 && s.measured.Recall <= 1):
		err = fmt.Errorf("recall %v is not from 0 to 1", s.measured.Recall)
	}
	return s, err
}

// saveTuning writes the file. It only logs errors, because the next start can measure again.
func (t *tuning) saveTuning() {
	t.saving.Lock()
	defer t.saving.Unlock()
	err := t.store.WriteFile(tuningName(t.of), func(w io.Writer) error {
		_, err := w.Write(savedTuning{t.of, t.Ef(), Growth(t.growth.Load()), t.Remedies(), t.Measured()}.encode())
		return err
	})
	if err != nil {
		t.log.Error("could not save the tuning of searches, the next start will measure it again",
			"of", t.of, "error", err)
	}
}

// loadTuning reads the file if it exists.
func (t *tuning) loadTuning() (err error) {
	f, _, err := t.store.OpenFile(tuningName(t.of))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	b, err := io.ReadAll(io.LimitReader(f, int64(tuningFileSize)+1))
	if err != nil {
		return err
	}
	s, err := decodeTuning(b, t.of)
	if err == nil {
		t.growth.Store(uint32(s.growth))
		t.ef.Store(int32(s.ef))
		t.remedies.Store(uint32(s.remedies))
		t.measured.Store(&s.measured)
	}
	return err
}

// Scans reports whether searches compare all codes instead of walking the graph. ef is the number
// of candidates that the search asks for, or 0.
func (x *Index) Scans(ef int, h *api.HNSWConfig) bool {
	if x.has(ScanCodes) {
		return true
	}
	if ef > 0 || h.EfSearch > 0 || x.Ef() > 0 {
		return false
	}
	g := x.graph.Load()
	return g != nil && g.Len() <= untriedScanNodes && g.Len()*g.Codec().RowSize() <= untriedScanBytes
}
