package testutil

import (
	"net"
	"testing"
)

func TestAddress(t *testing.T) {
	// If the ports were free, several of the listeners below would get one of them.
	reserved := map[string]bool{}
	for range 50 {
		reserved[Address(t)] = true
	}
	listen := func(address string) string {
		t.Helper()
		listener, err := net.Listen("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		defer listener.Close()
		return listener.Addr().String()
	}
	for address := range reserved {
		listen(address)
		listen(address)
		if _, err := net.Dial("tcp", address); err == nil {
			t.Errorf("%s accepts a connection without a listener", address)
		}
	}
	for range 2500 {
		if address := listen("127.0.0.1:0"); reserved[address] {
			t.Fatalf("another listener got %s", address)
		}
	}
}
