package server

import (
	"errors"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/test/oracle"
)

type fakeLedger struct{}

func (fakeLedger) Members() []api.LedgerMember {
	return []api.LedgerMember{{Address: "a:1", Key: []byte{1}, Self: true, Alive: true, Primary: true},
		{Address: "b:1", Key: []byte{2}, Evidence: []byte{3}}}
}

func (fakeLedger) Writable() error { return errors.New("too few members") }

func (fakeLedger) Proof(index uint64) ([]byte, error) {
	if index != 7 {
		return nil, api.Errorf(api.KindNotFound, "the ledger has no entry %d", index)
	}
	return []byte{4}, nil
}

func (fakeLedger) Collections() map[uint32]string { return map[uint32]string{3: "c"} }

func TestLedger(t *testing.T) {
	h := start(t, oracle.New(), Options{Ledger: fakeLedger{}})
	h.ok("GET", "/ledger/members", "", `[{"address":"a:1","key":"AQ==","self":true,"alive":true,"primary":true},`+
		`{"address":"b:1","key":"Ag==","self":false,"alive":false,"primary":false,"evidence":"Aw=="}]`)
	h.ok("GET", "/ledger/collections", "", `{"3":"c"}`)
	h.ok("GET", "/ledger/proofs/7", "", `{"index":7,"proof":"BA=="}`)
	h.refused(404, "GET", "/ledger/proofs/8", "", "Not found: the ledger has no entry 8")
	h.refused(400, "GET", "/ledger/proofs/x", "", `Wrong input: index: expected an operation_id, got "x"`)
	h.refused(400, "GET", "/cluster/peers", "", "Bad request: this server is a member of a ledger, not of a cluster: see GET /ledger/members")
	const want = "all shards are ready; writes wait, because too few members of the ledger answer"
	if status, response, _ := h.send("GET", "/readyz", nil); status != 200 || response != want {
		t.Errorf("/readyz: %d %s", status, response)
	}
}
