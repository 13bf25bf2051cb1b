package testutil

import (
	"errors"
	"net"
	"testing"
)

// Address returns a loopback address that belongs to the test until it ends. Servers of any process
// can listen there, stop and listen again. While none does, connections are refused.
func Address(t testing.TB) string {
	t.Helper()
	address, release, err := ReserveAddress()
	if err != nil {
		t.Fatalf("reserve an address: %v", err)
	}
	t.Cleanup(release)
	return address
}

// ReserveAddress is like [Address], for callers without a test.
//
// Once a listener is closed, the system may give its port to any other listener or outgoing
// connection. So ReserveAddress keeps one accepted connection open. The system then counts the port
// as used, but a listener that asks for it with SO_REUSEADDR still gets it. Go sets that option.
func ReserveAddress() (address string, release func(), err error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", nil, err
	}
	defer listener.Close()
	address = listener.Addr().String()
	caller, err := net.Dial("tcp", address)
	if err != nil {
		return "", nil, err
	}
	accepted, err := listener.Accept()
	if err != nil {
		return "", nil, errors.Join(err, caller.Close())
	}
	return address, func() { _, _ = accepted.Close(), caller.Close() }, nil
}
