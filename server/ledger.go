package server

import (
	"strconv"

	"github.com/vectord/vectord/api"
)

// Ledger is the shared log of servers that do not trust each other. These servers are its members.
type Ledger interface {
	// Members returns what this member knows about all members, including itself.
	Members() []api.LedgerMember
	// Writable returns an error if this member hears from too few others to agree on a write.
	Writable() error
	// Proof returns a proof that the members have agreed on an entry.
	Proof(index uint64) ([]byte, error)
	// Collections returns the names of the collections, by the numbers that proofs have instead.
	Collections() map[uint32]string
}

// ledgerAPI serves the routes that describe a ledger.
type ledgerAPI struct {
	ledger Ledger // nil: the routes refuse
}

func (a *ledgerAPI) routes() []route {
	return []route{
		{"GET", "/ledger/members", permissionRead, scopeServer, a.offered(a.listLedgerMembers)},
		{"GET", "/ledger/collections", permissionRead, scopeServer, a.offered(a.listLedgerCollections)},
		{"GET", "/ledger/proofs/{index}", permissionRead, scopeServer, a.offered(a.getLedgerProof)},
	}
}

// offered returns h if the server has a ledger, and otherwise a handler that refuses.
func (a *ledgerAPI) offered(h handler) handler {
	return offeredIf(a.ledger != nil, "this server is not a member of a ledger: see --consensus", h)
}

func (a *ledgerAPI) listLedgerMembers(r *request) error { return r.reply(a.ledger.Members(), nil) }

func (a *ledgerAPI) listLedgerCollections(r *request) error {
	return r.reply(a.ledger.Collections(), nil)
}

// getLedgerProof returns the proof of an entry.
func (a *ledgerAPI) getLedgerProof(r *request) error {
	text, err := r.params.segment("index")
	if err != nil {
		return err
	}
	index, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return api.Errorf(api.KindInvalid, "index: expected an operation_id, got %q", api.Excerpt(text))
	}
	proof, err := a.ledger.Proof(index)
	return r.reply(api.LedgerProof{Index: index, Proof: proof}, err)
}
