package nodes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"

	"github.com/vectord/vectord/bench"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/node"
)

// Local describes a server in this process, whose data are removed afterwards.
type Local struct {
	Below  string      // parent of the data directory; empty: the system's temporary directory
	Stderr io.Writer   // gets the warnings of the server
	Node   node.Config // its DataDir and Logger are replaced
}

// Run starts the server, calls fn with it, and stops it.
func (l Local) Run(fn func(*daemon.Daemon) error) (err error) {
	if l.Node.DataDir, err = os.MkdirTemp(l.Below, "vectord-bench-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(l.Node.DataDir)) }()
	l.Node.Logger = slog.New(slog.NewTextHandler(l.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	const anyPort = "127.0.0.1:0"
	d, err := daemon.Start(daemon.Config{Node: l.Node, HTTP: anyPort, TCP: anyPort})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.Close()) }()
	return fn(d)
}

// Tasks runs a benchmark of tasks with a new server. The report has rows for each of the protocols:
// process (direct calls), tcp or http.
func (l Local) Tasks(ctx context.Context, b bench.Tasks, protocols []string, progress func(string)) (report bench.TasksReport, err error) {
	err = l.Run(func(d *daemon.Daemon) error {
		b.Scheduler = d.Node().Scheduler()
		for _, name := range protocols {
			p, err := protocol(d, name)
			if err != nil {
				return err
			}
			b.Protocols = append(b.Protocols, p)
		}
		report, err = b.Run(ctx, progress)
		return err
	})
	return report, err
}

// protocol returns a way to reach a daemon.
func protocol(d *daemon.Daemon, name string) (bench.Protocol, error) {
	p := bench.Protocol{Name: name}
	switch name {
	case "process":
		p.Dial = func(context.Context) (bench.TaskClient, io.Closer, error) {
			return d.Node().Scheduler().Tasks(), nil, nil
		}
	case "tcp":
		p.Dial = func(ctx context.Context) (bench.TaskClient, io.Closer, error) {
			c, err := client.DialTCP(ctx, d.Address(name), client.TCPOptions{Attempts: bench.Attempts})
			if err != nil {
				return nil, nil, err
			}
			return bench.OverTCP(c), c, nil
		}
	case "http":
		p.Dial = func(context.Context) (bench.TaskClient, io.Closer, error) {
			c, err := client.New(d.URL(), client.Options{Attempts: bench.Attempts})
			if err != nil {
				return nil, nil, err
			}
			return bench.OverHTTP(c), nil, nil
		}
	default:
		return p, fmt.Errorf("--protocols: %q is unknown, expected process, tcp or http", name)
	}
	return p, nil
}
