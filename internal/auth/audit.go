package auth

import (
	"log/slog"
	"strings"
)

// Audited reports whether the log names the callers of operations that need this permission. These
// operations create, reconfigure or delete something other than points and tasks, or copy all data.
func (p Permission) Audited() bool { return p >= Maintain }

// AuditedBytesMax limits each text of a client in a line of Caller.Audit.
const AuditedBytesMax = 1024

// Action is a call of an operation whose permission is audited.
type Action struct {
	Protocol     string
	Operation    string // in the terms of the protocol
	Collection   string // empty: none
	Details      string // what is changed, unless the fields above say it; never a secret
	Address      string // of the client's connection
	ForwardedFor string // the client's address according to a proxy, which nobody has verified
	Outcome      any    // the status in the terms of the protocol
}

// Audit logs that the caller has done something, or has tried it with the necessary permission.
func (c *Caller) Audit(log *slog.Logger, a Action) {
	args := []any{"protocol", a.Protocol, "outcome", a.Outcome, "credential", c.credential}
	for _, field := range [][2]string{{"subject", c.subject}, {"address", a.Address}, {"forwarded_for", a.ForwardedFor},
		{"operation", a.Operation}, {"collection", a.Collection}, {"details", a.Details}} {
		if text := field[1]; text != "" {
			args = append(args, field[0], strings.ToValidUTF8(text[:min(len(text), AuditedBytesMax)], ""))
		}
	}
	log.Info("audit", args...)
}
