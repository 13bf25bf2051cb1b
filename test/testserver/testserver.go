// Package testserver starts vectord servers for tests, in the test's process or as processes of
// their own.
package testserver

import (
	"cmp"
	"log/slog"
	"testing"

	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/daemon"
)

// anyPort lets the system choose a free port.
const anyPort = "127.0.0.1:0"

// Start starts a daemon in this process, and closes it at the end of the test. Unless c says
// otherwise, it has a new data directory, serves all protocols on free ports, and logs nothing.
func Start(t testing.TB, c daemon.Config) *daemon.Daemon {
	t.Helper()
	if c.Node.DataDir == "" {
		c.Node.DataDir = t.TempDir()
	}
	c.Node.Logger = cmp.Or(c.Node.Logger, slog.New(slog.DiscardHandler))
	c.HTTP, c.GRPC, c.TCP = cmp.Or(c.HTTP, anyPort), cmp.Or(c.GRPC, anyPort), cmp.Or(c.TCP, anyPort)
	d, err := daemon.Start(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := d.Close(); err != nil {
			t.Error(err)
		}
	})
	return d
}

// Client returns a client for the server at a URL.
func Client(t testing.TB, url string) *client.Client {
	t.Helper()
	c, err := client.New(url, client.Options{})
	if err != nil {
		t.Fatal(err)
	}
	return c
}
