package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"
)

// A connection to a node whose link is broken takes a detour: it runs in a tunnel through a third
// node. The tunnel begins with the ID of the target (see writeShort). From then on, the third node
// only copies bytes. So TLS and the hello are between the two ends, as without a tunnel.
//
// If the third node needs a detour too, it opens a second tunnel. That one must lead to the target.

// dialRoute connects to a node on a given way. It gives up if the way breaks meanwhile, so that the
// caller can try another one.
func (t *Transport) dialRoute(ctx context.Context, r route, address string, h hello) (net.Conn, error) {
	if r.working.Err() == nil {
		var giveUp context.CancelCauseFunc
		ctx, giveUp = context.WithCancelCause(ctx)
		defer giveUp(nil)
		defer context.AfterFunc(r.working, func() { giveUp(errLinkBroken) })()
	}
	if r.via == "" {
		return t.dialDirectly(ctx, address, h)
	}

	h.to = nodeAt(address)
	tunnel, err := t.openTunnel(ctx, r.via, h.to, kindTunnel)
	if err != nil {
		return nil, err
	}
	return t.greet(ctx, tunnel, h)
}

// openTunnel asks the node at the address via for a tunnel to another node.
func (t *Transport) openTunnel(ctx context.Context, via, node string, kind byte) (net.Conn, error) {
	tunnel, err := t.dialDirectly(ctx, via, hello{kind: kind})
	if err != nil {
		return nil, fmt.Errorf("detour through %s: %w", via, err)
	}
	if err := writeShort(tunnel, []byte(node)); err != nil {
		return nil, errors.Join(err, tunnel.Close())
	}
	return tunnel, nil
}

var errLinkBroken = errors.New("the node does not answer probes")

// serveTunnel copies between a tunnel and its target, until one of them ends.
func (t *Transport) serveTunnel(tunnel net.Conn, kind byte) error {
	target, err := t.dialTarget(tunnel, kind)
	if err != nil {
		return err
	}

	var back sync.WaitGroup
	defer back.Wait()
	back.Go(func() {
		_, _ = io.Copy(tunnel, target) // the ends of the tunnel report errors
		_ = tunnel.Close()
	})

	defer context.AfterFunc(t.ctx, func() { _ = target.Close() })()
	if _, err = io.Copy(target, tunnel); err != nil { // the caller has given up
		discardOnClose(target)
	}
	return errors.Join(err, target.Close())
}

// dialTarget connects to the node that a new tunnel names. Only watched nodes can be targets.
func (t *Transport) dialTarget(tunnel net.Conn, kind byte) (net.Conn, error) {
	if err := tunnel.SetReadDeadline(time.Now().Add(dialTimeout)); err != nil {
		return nil, err
	}
	node, err := readShort(tunnel)
	if err != nil {
		return nil, err
	}
	if err := tunnel.SetReadDeadline(time.Time{}); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(t.ctx, dialTimeout)
	defer cancel()

	if address := t.links.reached(string(node)); address != "" {
		return t.o.Dial(ctx, address)
	}
	if r := t.links.routeTo(string(node)); kind == kindTunnel && r.via != "" && !r.long {
		return t.openTunnel(ctx, r.via, string(node), kindSecondTunnel)
	}
	return nil, fmt.Errorf("tunnel to node %q: %w", node, errLinkBroken)
}

// reached returns the address at which a node answers probes, or an empty text.
func (l *links) reached(node string) string {
	l.mu.Lock()
	defer l.mu.Unlock()

	if to := l.byNode[node]; to != nil && !to.Broken {
		return to.reached
	}
	return ""
}
