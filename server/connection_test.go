package server

import (
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/internal/testutil"
)

// TestWatchKeepsDataAndNoticesTheEnd checks that data that arrive while a request waits are not
// lost, and that the end of the connection is noticed.
func TestWatchKeepsDataAndNoticesTheEnd(t *testing.T) {
	client, server := net.Pipe()
	defer client.Close()
	c := &clientConn{Conn: server}
	gone := make(chan struct{}, 1)
	stop := c.watch(0, time.Hour, func() { gone <- struct{}{} })
	if _, err := io.WriteString(client, "GET /"); err != nil { // returns once the server has read it
		t.Fatal(err)
	}
	stop()
	written := make(chan error, 1)
	go func() { _, err := io.WriteString(client, "next"); written <- err }()
	b := make([]byte, 9)
	if _, err := io.ReadFull(c, b); err != nil || string(b) != "GET /next" {
		t.Errorf("read %q, %v", b, err)
	}
	if err := testutil.Receive(t, "the rest to be read", written); err != nil {
		t.Error(err)
	}
	stop = c.watch(0, time.Hour, func() { gone <- struct{}{} })
	client.Close()
	testutil.Receive(t, "the end of the connection", gone)
	stop()
	c.watch(time.Hour, time.Hour, func() { t.Error("gone before anybody watchedBody") })()
	if len(gone) != 0 {
		t.Error("the end was noticed twice")
	}
}

func TestShutdownClosesUnusedConnections(t *testing.T) {
	f := func(sends, wantOpen bool) {
		synctest.Test(t, func(t *testing.T) {
			client, server := net.Pipe()
			defer client.Close()
			serving, shutDown := context.WithCancel(t.Context())
			c := &clientConn{Conn: server}
			c.closeIfUnused(serving)
			go func() { _, _ = io.Copy(io.Discard, c) }() // until one side closes

			shutDown()
			time.Sleep(unusedGrace / 2)
			if sends {
				_, _ = client.Write([]byte("G")) // the next write shows a failure
			}
			time.Sleep(unusedGrace)

			if _, err := client.Write([]byte("E")); (err == nil) != wantOpen {
				t.Errorf("sends=%v: a write got %v, want the connection open=%v", sends, err, wantOpen)
			}
		})
	}
	f(true, true)
	f(false, false)
}
