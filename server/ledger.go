package server

import (
	"strconv"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/rest"
)

// LedgerMember is what one member of a ledger knows about another, or about itself.
type LedgerMember struct {
	Address string `json:"address"` // where the other members reach it
	Key     []byte `json:"key"`     // its public key, ed25519
	Self    bool   `json:"self"`    // it is the member that answers
	Alive   bool   `json:"alive"`   // it has sent something in the last 5 seconds
	Primary bool   `json:"primary"` // it proposes the order of the commands at the moment
	// Evidence has two signed statements of this member that contradict each other; empty: none are
	// known.
	Evidence []byte `json:"evidence,omitempty"`
}

// LedgerProof proves that the members of a ledger have agreed on an entry.
type LedgerProof struct {
	Index uint64 `json:"index"`
	Proof []byte `json:"proof"`
}

// Ledger is the shared log of servers that do not trust each other. These servers are its members.
type Ledger interface {
	// Members returns what this member knows about all members, including itself.
	Members() []LedgerMember
	// Writable returns an error if this member hears from too few others to agree on a write.
	Writable() error
	// Proof returns a proof that the members have agreed on an entry.
	Proof(index uint64) ([]byte, error)
	// Collections returns the names of the collections, by the numbers that proofs have instead.
	Collections() map[uint32]string
}

// appendEntries appends the part of an envelope that lists the entries of a request, if it has any.
func appendEntries(dst []byte, entries []uint64) []byte {
	if len(entries) == 0 {
		return dst
	}
	return rest.AppendArray(append(dst, `,"ledger_entries":`...), len(entries),
		func(dst []byte, i int) []byte { return strconv.AppendUint(dst, entries[i], 10) })
}

// ofLedger returns a handler that calls h, or fails if the server is not a member of a ledger.
func ofLedger(h handler) handler {
	return func(s *Server, r *request) error {
		if s.options.Ledger == nil {
			return vectord.Errorf(vectord.KindUnsupported, "this server is not a member of a ledger: see --consensus")
		}
		return h(s, r)
	}
}

func (s *Server) listLedgerMembers(r *request) error { return r.reply(s.options.Ledger.Members(), nil) }

func (s *Server) listLedgerCollections(r *request) error {
	return r.reply(s.options.Ledger.Collections(), nil)
}

// getLedgerProof returns the proof of an entry.
func (s *Server) getLedgerProof(r *request) error {
	text, err := r.segment("index")
	if err != nil {
		return err
	}
	index, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return vectord.Errorf(vectord.KindInvalid, "index: expected an operation_id, got %q", vectord.Excerpt(text))
	}
	proof, err := s.options.Ledger.Proof(index)
	return r.reply(LedgerProof{Index: index, Proof: proof}, err)
}
