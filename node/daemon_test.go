package node_test

import (
	"log/slog"

	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/server"
	tcpserver "github.com/vectord/vectord/server/tcp"
)

func init() {
	node.NewServers = func(n *node.Node, apiKey string, httpPort int) (*server.Server, *tcpserver.Server) {
		s := daemon.NewServers(n, daemon.ServerOptions{APIKey: apiKey, JWTRBAC: apiKey != ""},
			daemon.Environment{HTTPPort: httpPort, Logger: slog.New(slog.DiscardHandler)})
		return s.HTTP, s.TCP
	}
	node.HTTPOptions = func(n *node.Node) server.Options {
		o := daemon.HTTPOptions(n, daemon.ServerOptions{}, daemon.Environment{Logger: slog.New(slog.DiscardHandler)})
		o.RequestTimeout = testutil.Timeout
		return o
	}
}
