package gossip

import (
	"crypto/sha256"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"sync"
)

// memberlist knows each node by one IP address, for as long as the node runs. But a node may
// advertise a name that DNS does not have yet, or for which it still has an old address. So such a
// node gives memberlist a stand-in: a private IPv6 address that is derived from the name. The
// Carrier translates it back, and DNS is asked for each new connection.

// namesMax limits the names that a Carrier remembers.
const namesMax = 4 * originsMax

// standIn returns the IP address and the port by which memberlist knows a node.
func standIn(address string) (netip.AddrPort, error) {
	if literal, err := netip.ParseAddrPort(address); err == nil {
		return literal, nil
	}

	_, portText, err := net.SplitHostPort(address)
	if err != nil {
		return netip.AddrPort{}, err
	}
	port, err := strconv.ParseUint(portText, 10, 16)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("port of %q: %w", address, err)
	}

	hash := sha256.Sum256([]byte(address))
	hash[0] = 0xfd // a unique local address, see RFC 4193
	return netip.AddrPortFrom(netip.AddrFrom16([16]byte(hash[:16])), uint16(port)), nil
}

// names translates stand-ins. The zero value is empty.
type names struct {
	mu        sync.Mutex // guards byStandIn
	byStandIn map[string]string
}

// learn remembers the address that a node advertises.
func (n *names) learn(address string) {
	known, err := standIn(address)
	if err != nil || known.String() == address {
		return
	}

	n.mu.Lock()
	defer n.mu.Unlock()
	if n.byStandIn == nil || len(n.byStandIn) >= namesMax { // running nodes soon send theirs again
		n.byStandIn = map[string]string{}
	}
	n.byStandIn[known.String()] = address
}

// translate returns the address to dial for an address from memberlist.
func (n *names) translate(address string) string {
	n.mu.Lock()
	defer n.mu.Unlock()

	if name, ok := n.byStandIn[address]; ok {
		return name
	}
	return address
}
