package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"

	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/node"
	mcpserver "github.com/vectord/vectord/server/mcp"
)

type mcpCmd struct {
	URL         string         `help:"Address of a running server that answers the requests; by default the command opens the data directory itself." placeholder:"URL" name:"url" setting:""`
	APIKey      string         `help:"The server's API key." placeholder:"KEY" name:"api-key" setting:""`
	APIKeyFile  string         `help:"File with the key in its first line." placeholder:"FILE" name:"api-key-file" setting:""`
	DataDir     string         `help:"Directory of the data, created if missing; no server may have it open." default:"./data" setting:""`
	MemoryLimit byteSize       `help:"Memory to use, such as 512MiB; default: no limit." setting:"" placeholder:"SIZE"`
	Embedding   embeddingFlags `embed:""`
}

// Help is shown by mcp --help.
func (mcpCmd) Help() string {
	return `Speaks the Model Context Protocol over stdin and stdout, for clients that start their servers themselves. It ends when stdin
ends. The log goes to stderr. Examples:

    vectord mcp --url http://127.0.0.1:6333
    vectord mcp --data-dir /home/me/vectord

A running server offers the same at POST /mcp, for clients that support streamable HTTP.`
}

// Run serves until stdin ends or a signal arrives.
func (c *mcpCmd) Run(s *session) error {
	logger := slog.New(slog.NewTextHandler(s.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	err := c.serve(s, logger)
	if errors.Is(err, context.Canceled) && s.Ctx.Err() != nil { // clients end an MCP server with a signal
		return nil
	}
	return err
}

func (c *mcpCmd) serve(s *session, logger *slog.Logger) (err error) {
	if c.URL != "" {
		key, err := readSecret("api-key", c.APIKey, c.APIKeyFile)
		if err != nil {
			return err
		}
		b := &mcpserver.Bridge{URL: c.URL, Key: key, Client: http.DefaultClient, Logger: logger}
		return b.Run(s.Ctx, s.Stdin, s.Stdout)
	}
	embedder, err := c.Embedding.embedder(s.Ctx, logger)
	if err != nil {
		return err
	}
	if err := keepPrivate(c.DataDir); err != nil {
		return err
	}
	n, err := node.Open(node.Config{DataDir: c.DataDir, MemoryLimit: int64(c.MemoryLimit), Embedder: embedder,
		Logger: logger})
	if err != nil {
		return fmt.Errorf("%w (if a server has it open, give the server's address as --url)", err)
	}
	defer func() { err = errors.Join(err, n.Close()) }()
	return daemon.NewMCP(n, logger).RunStdio(s.Ctx, s.Stdin, s.Stdout)
}
