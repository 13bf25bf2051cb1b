package cluster

import (
	"context"
	"errors"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/replication/raftgroup"
	"github.com/vectord/vectord/replication/transport"
)

// A write to a shard on another node carries the condition of its request's deferred check (see
// raftgroup.DeferredCheck). The other node tests it before it does anything. Among three nodes,
// that takes no round trip.
//
// Such a call is wrapped in a call with the method guardedNumber. After its header come the
// arguments of raftgroup.Group.Unchanged, and the original call.

// writeTo sends a node a call that has an effect.
func (m *Manager) writeTo(ctx context.Context, node uint64, c call, body []byte) (reply []byte, err error) {
	check := raftgroup.DeferredCheckOf(ctx)
	if check == nil {
		return m.callNode(ctx, node, body)
	}

	err = check.Guard(ctx, func(asOf uint64) (_ raftgroup.Verdict, err error) {
		sent := body
		if asOf != 0 {
			sent = m.guarded(c, asOf, check.MajorityWith(id(node)), body)
		}

		// If the node is this one, its proposals must not wait for the check that waits for them.
		reply, err = m.callNode(reqctx.WithDeferredCheck(ctx, nil), node, sent)
		return verdictOf(err), err
	})
	return reply, err
}

func (m *Manager) guarded(c call, asOf uint64, isMajority bool, body []byte) []byte {
	partner := ""
	if isMajority {
		partner = id(m.o.Node)
	}

	// callNode translates only the header of the wrapper.
	wrapped := call{shard: c.shard, method: guardedNumber}.append(nil)
	c.shard = m.outgoing(c.shard)
	wrapped = binary.AppendBytes(binary.AppendUvarint(wrapped, asOf), partner)
	return append(c.append(wrapped), body[callHeadBytes:]...)
}

// verdictOf returns the verdict of a guarded call.
func verdictOf(err error) raftgroup.Verdict {
	switch kind := api.KindOf(err); {
	case raftgroup.IsOutdated(err):
		return raftgroup.Refused
	case errors.Is(err, transport.ErrUnreachable), api.CodeOf(err) == api.CodeNotLeader:
		return raftgroup.Untested
	case err != nil && (kind == api.KindTimeout || kind == api.KindInternal):
		return raftgroup.Unknown
	}
	return raftgroup.Held // the shard has answered
}

// serveGuarded answers a call that writeTo has wrapped. rest follows the header of the wrapper.
func (m *Manager) serveGuarded(ctx context.Context, rest []byte) ([]byte, error) {
	r := binary.Reader{Rest: rest}
	asOf, partner := r.Uvarint(), r.String()
	c, arguments, err := splitCall(r.Rest)
	if err != nil {
		return nil, err
	}

	if !m.started.Load() {
		return nil, errStarting()
	}
	if err := m.cluster.Unchanged(ctx, asOf, partner); err != nil {
		return nil, err
	}
	return m.serveCall(ctx, c, arguments)
}
