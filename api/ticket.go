package api

import (
	"cmp"
	"time"
)

// The lifetime of a ticket.
const (
	DefaultTicketSeconds = 24 * 60 * 60
	MaxTicketSeconds     = 30 * DefaultTicketSeconds
)

// NewTicket asks for a Ticket.
type NewTicket struct {
	TTLSeconds int `json:"ttl_seconds,omitzero"` // 0: DefaultTicketSeconds
}

// Check returns an error unless the request is valid. The error names the field and the value.
func (n *NewTicket) Check() error {
	return CheckRange("ttl_seconds", n.TTLSeconds, 0, MaxTicketSeconds)
}

// Lifetime returns how long the ticket lasts, unless the credential of its maker ends before.
func (n *NewTicket) Lifetime() time.Duration {
	return time.Duration(cmp.Or(n.TTLSeconds, DefaultTicketSeconds)) * time.Second
}

// Ticket is a credential for one run, which a backend may give to a browser. Its holder may read
// the run's stream, see and answer the questions for customers, and cancel the run.
type Ticket struct {
	Ticket    string    `json:"ticket"` // is sent in place of a key
	ExpiresAt Timestamp `json:"expires_at"`
}
