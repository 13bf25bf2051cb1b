package nodes

import (
	"bytes"
	"io"
	"net"
	"testing"
	"time"
)

func TestNetworkDelaysBothDirections(t *testing.T) {
	var network Network
	defer network.Close()

	for _, delay := range []time.Duration{500 * time.Microsecond, 5 * time.Millisecond} {
		network.Shape(Link{Delay: delay})

		got, err := network.RoundTrip()
		if err != nil || got < 2*delay {
			t.Errorf("got a round trip of %v and error %v, want at least %v", got, err, 2*delay)
		}
	}
}

func TestNetworkLimitsTheRate(t *testing.T) {
	var network Network
	defer network.Close()
	network.Shape(Link{BytesPerSecond: 4 * letterBytes})

	want := newLetters()
	source, err := network.listen(func(c net.Conn) {
		c.Write(want)
		c.Close()
	})
	if err != nil {
		t.Fatal(err)
	}
	far, err := network.Relay(source)
	if err != nil {
		t.Fatal(err)
	}

	begin := time.Now()
	conn, err := net.Dial("tcp", far)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	got, err := io.ReadAll(conn)
	if err != nil || !bytes.Equal(got, want) {
		t.Fatalf("got %d bytes and error %v, want the %d that were sent", len(got), err, len(want))
	}
	if took, least := time.Since(begin), time.Second/4-burstMax; took < least {
		t.Errorf("the transfer took %v, want at least %v", took, least)
	}
	if got := network.Carried(); got != letterBytes {
		t.Errorf("got %d carried bytes, want %d", got, letterBytes)
	}
}

func TestPiecesShareTheLink(t *testing.T) {
	var network Network
	network.Shape(Link{BytesPerSecond: 1000})

	begin := time.Now()
	f := func(nowMillis, size, wantMillis int) {
		t.Helper()
		p := network.send(make([]byte, size), begin.Add(time.Duration(nowMillis)*time.Millisecond))
		if got, want := p.sent.Sub(begin), time.Duration(wantMillis)*time.Millisecond; got != want {
			t.Errorf("%d bytes at %d ms: got sent at %v, want %v", size, nowMillis, got, want)
		}
	}
	f(0, 10, 0)        // within the burst
	f(0, 140, 100)     // beyond it
	f(0, 100, 200)     // waits for the earlier pieces
	f(220, 100, 300)   // a late wakeup costs nothing
	f(9000, 150, 9100) // an idle link saves only the burst
}
