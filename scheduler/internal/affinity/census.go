package affinity

import (
	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
)

// Census says which trades were there when an example was learned. It is a Bloom filter of their
// ids and names, so it may take a new trade for an old one, about once in a hundred times. An empty
// Census knows all trades.
//
// It is stored with the example, so all versions of the program must compute the same.
type Census []byte

const (
	censusBytesPerTrade = 4
	censusBytesMin      = 32
	censusProbes        = 4
)

// NewCensus returns the Census of some descriptions. It needs no arithmetic on vectors.
func NewCensus(all []*Description) Census {
	keys := map[uint64]bool{}
	for _, d := range all {
		keys[uint64(d.Trade)], keys[d.nameKey()] = true, true
	}

	c := make(Census, min(max(len(keys)*censusBytesPerTrade/2, censusBytesMin), api.MaxCensusBytes))
	for key := range keys {
		for probe := range censusProbes {
			at, bit := c.place(key, probe)
			c[at] |= bit
		}
	}
	return c
}

func (c Census) has(key uint64) bool {
	for probe := 0; probe < censusProbes && len(c) > 0; probe++ {
		if at, bit := c.place(key, probe); c[at]&bit == 0 {
			return false
		}
	}
	return true
}

// place returns the byte and the bit for one probe of a key, by double hashing.
func (c Census) place(key uint64, probe int) (at int, bit byte) {
	n := (key>>32 + uint64(probe)*uint64(uint32(key)|1)) % uint64(8*len(c))
	return int(n / 8), 1 << (n % 8)
}

func (d *Description) nameKey() uint64 { return xxh3.HashString(d.name) }
