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
	"strings"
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

	ef       atomic.Int32  // number of candidates; 0: not measured yet
	growth   atomic.Uint32 // see Growth; 0: not measured yet
	remedies atomic.Uint32 // see Remedies
	saving   sync.Mutex    // held while the file is written
}

// EfMin and EfMax limit the number of candidates that a measurement may choose.
const (
	EfMin = 16
	EfMax = 1024
)

// Ef returns the measured number of candidates, or 0 before the first measurement.
func (t *tuning) Ef() int { return int(t.ef.Load()) }

// SetEf sets the measured number of candidates, and how it grows with the number of hits.
func (t *tuning) SetEf(ef int, g Growth) {
	t.ef.Store(int32(ef))
	t.growth.Store(uint32(g))
	t.saveTuning()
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
	remediesEnd
)

var remedyNames = map[Remedies]string{FinerCodes: "finer_codes", MoreLinks: "more_links", ScanCodes: "scan"}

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
//	"vdrecal" · format u8 = 3 · shard u32 · number of the vector name u16 · ef u16 ·
//	growth u16 · remedies u32 · CRC32C of the 22 bytes before u32
const (
	tuningMagic    = "vdrecal\x03"
	tuningFileSize = len(tuningMagic) + 4 + 2 + 2 + 2 + 4 + 4
	tuningSuffix   = ".recall"
)

func tuningName(set storage.VectorSet) string { return derivedName(set, tuningSuffix) }

func encodeTuning(set storage.VectorSet, ef int, r Remedies, g Growth) []byte {
	b := append(make([]byte, 0, tuningFileSize), tuningMagic...)
	b = binary.LittleEndian.AppendUint32(b, set.Shard)
	b = binary.LittleEndian.AppendUint16(b, set.Number)
	b = binary.LittleEndian.AppendUint16(b, uint16(ef))
	b = binary.LittleEndian.AppendUint16(b, uint16(g))
	b = binary.LittleEndian.AppendUint32(b, uint32(r))
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

func decodeTuning(b []byte, set storage.VectorSet) (ef int, r Remedies, g Growth, err error) {
	if len(b) != tuningFileSize {
		return 0, 0, 0, fmt.Errorf("%d bytes, want %d", len(b), tuningFileSize)
	}
	body, fields := b[:tuningFileSize-4], b[len(tuningMagic):]
	of := storage.VectorSet{Shard: binary.LittleEndian.Uint32(fields), Number: binary.LittleEndian.Uint16(fields[4:])}
	n := binary.LittleEndian.Uint16(fields[6:])
	g = Growth(binary.LittleEndian.Uint16(fields[8:]))
	r = Remedies(binary.LittleEndian.Uint32(fields[10:]))
	switch {
	case !strings.HasPrefix(string(b), tuningMagic):
		return 0, 0, 0, fmt.Errorf("header % x is not one of this format", b[:len(tuningMagic)])
	case crc32.Checksum(body, castagnoli) != binary.LittleEndian.Uint32(b[len(body):]):
		return 0, 0, 0, errors.New("the checksum does not match")
	case of != set:
		return 0, 0, 0, fmt.Errorf("written for %s", of)
	case n != 0 && (n < EfMin || n > EfMax):
		return 0, 0, 0, fmt.Errorf("ef %d is not from %d to %d", n, EfMin, EfMax)
	case g != 0 && (g < GrowthMin || g > GrowthMax):
		return 0, 0, 0, fmt.Errorf("growth %d is not from %d to %d", g, GrowthMin, GrowthMax)
	case r >= remediesEnd:
		return 0, 0, 0, fmt.Errorf("remedies %#x are unknown", uint32(r))
	}
	return int(n), r, g, nil
}

// saveTuning writes the file. It only logs errors, because the next start can measure again.
func (t *tuning) saveTuning() {
	t.saving.Lock()
	defer t.saving.Unlock()
	err := t.store.WriteFile(tuningName(t.of), func(w io.Writer) error {
		_, err := w.Write(encodeTuning(t.of, t.Ef(), t.Remedies(), Growth(t.growth.Load())))
		return err
	})
	if err != nil {
		t.log.Error("could not save the tuning of searches, the next start will measure it again",
			"of", t.of, "error", err)
	}
}

// loadTuning reads the file if it exists.
func (t *tuning) loadTuning() (err error) {
	f, size, err := t.store.OpenFile(tuningName(t.of))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if size != int64(tuningFileSize) {
		return fmt.Errorf("%d bytes, want %d", size, tuningFileSize)
	}
	b, err := io.ReadAll(f)
	if err != nil {
		return err
	}
	ef, r, g, err := decodeTuning(b, t.of)
	if err == nil {
		t.growth.Store(uint32(g))
		t.ef.Store(int32(ef))
		t.remedies.Store(uint32(r))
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
