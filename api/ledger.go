package api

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
