package wire

import (
	"hash/fnv"
	"net/netip"

	"github.com/vectord/vectord/api"
)

// Flags switches the server's own optimizations. Package flags implements it.
type Flags interface {
	Enabled(flag, collection string, subject uint64) (on bool, variant string)
}

// CheckOn returns an error with api.CodeBinaryOff if the binary protocol is switched off for
// the client at an address. All nodes give the same result. A nil f leaves the protocol on.
func CheckOn(f Flags, client netip.Addr) error {
	if f == nil {
		return nil
	}
	subject := fnv.New64a()
	_, _ = subject.Write(client.AsSlice()) // hashing never fails
	if on, _ := f.Enabled(api.FlagBinaryProtocol, "", subject.Sum64()); on {
		return nil
	}
	return api.Refuse(api.KindUnsupported, api.CodeBinaryOff,
		"the binary protocol is switched off by the flag %s: use HTTP with JSON", api.FlagBinaryProtocol)
}
