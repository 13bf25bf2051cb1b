// Command etcd measures clusters of vectord and of etcd on the same slow links, and prints a
// Markdown table. It needs no privileges. See bench/peers/README.md.
//
//	go run ./bench/peers/etcd --server bin/vectord
//	go run ./bench/peers/etcd --server ./vectord-old,bin/vectord --rows write,bulk
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"strings"
	"syscall"
	"time"
)

// threadsMin leaves the relays threads to run on while others sleep in the kernel for a short
// delay.
const threadsMin = 16

func main() {
	runtime.GOMAXPROCS(max(runtime.GOMAXPROCS(0), threadsMin))

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()

	err := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}

// options are the flags of the command.
type options struct {
	servers   string
	etcd      string
	rows      string
	dir       string
	roundTrip time.Duration
	requests  int
	missedMB  int
	megabits  int
	verbose   bool
}

func parse(args []string, stderr io.Writer) (o options, err error) {
	flags := flag.NewFlagSet("etcd", flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.StringVar(&o.servers, "server", "bin/vectord", "comma-separated vectord `programs`, one column each")
	flags.StringVar(&o.etcd, "etcd", "etcd", "the `program` of etcd 3.4 or later; empty leaves it out")
	flags.StringVar(&o.rows, "rows", strings.Join(groups(), ","), "comma-separated `groups` of rows to measure")
	flags.StringVar(&o.dir, "data-dir", "", "`folder` for temporary data; default: the system's")
	flags.DurationVar(&o.roundTrip, "round-trip", 40*time.Millisecond, "between the nodes, unless a row names its link")
	flags.IntVar(&o.requests, "requests", 21, "of each client in each row")
	flags.IntVar(&o.missedMB, "missed-mb", 64, "megabytes that a node misses in the row catch-up")
	flags.IntVar(&o.megabits, "mbit", 30, "Mbit/s of the link in the row catch-up")
	flags.BoolVar(&o.verbose, "verbose", false, "show the logs of the servers")

	if err := flags.Parse(args); err != nil {
		return o, err
	}
	if flags.NArg() > 0 {
		return o, fmt.Errorf("unexpected argument %q", flags.Arg(0))
	}
	if o.roundTrip <= 0 || min(o.requests, o.missedMB, o.megabits) <= 0 {
		return o, errors.New("--round-trip, --requests, --missed-mb and --mbit must be positive")
	}
	return o, nil
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) (err error) {
	o, err := parse(args, stderr)
	if err != nil {
		return err
	}

	rows, err := selectRows(o)
	if err != nil {
		return err
	}

	clusters, err := newClusters(o, stderr)
	if err != nil {
		return err
	}
	defer func() {
		for _, c := range clusters {
			err = errors.Join(err, c.close())
		}
	}()

	for _, c := range clusters {
		fmt.Fprintln(stderr, "starting", c.program)
		if err := c.store.start(ctx, c); err != nil {
			return fmt.Errorf("start %s (--verbose shows its log): %w", c.program, err)
		}
	}

	return printTable(ctx, o, rows, clusters, stdout, stderr)
}

// newClusters returns a cluster for each column. None of them runs yet.
func newClusters(o options, stderr io.Writer) ([]*cluster, error) {
	var clusters []*cluster
	for program := range strings.SplitSeq(o.servers, ",") {
		if program == "" {
			continue
		}
		if _, err := exec.LookPath(program); err != nil {
			return nil, fmt.Errorf("--server: %w", err)
		}
		clusters = append(clusters, newCluster(vectord{}, program, o, stderr))
	}

	if o.etcd == "" {
		return clusters, nil
	}
	if _, err := exec.LookPath(o.etcd); err != nil {
		return nil, fmt.Errorf("install Debian's etcd-server or conda-forge's etcd, or pass --etcd=: %w", err)
	}
	return append(clusters, newCluster(etcd{}, o.etcd, o, stderr)), nil
}

// printTable measures the rows and prints them. The clusters take turns in each row, so that they
// meet the same load of the machine. A failed cell does not end the run.
func printTable(ctx context.Context, o options, rows []row, clusters []*cluster, stdout, stderr io.Writer) error {
	var table strings.Builder
	fmt.Fprintf(&table, "| Three nodes, %g ms apart |", millis(o.roundTrip))
	for _, c := range clusters {
		fmt.Fprintf(&table, " %s |", c.program)
	}
	fmt.Fprintf(&table, "\n| --- |%s\n", strings.Repeat(" ---: |", len(clusters)))

	var failures error
	for _, r := range rows {
		fmt.Fprintf(&table, "| %s |", r.title)

		for _, c := range clusters {
			cell, err := r.cell(ctx, c)
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if err != nil {
				failures = errors.Join(failures, fmt.Errorf("%s: %s: %w", c.program, r.title, err))
				cell = result{figure: "failed", detail: err.Error()}
			}

			fmt.Fprintf(&table, " %s |", cell.figure)
			if cell.figure != "" {
				fmt.Fprintf(stderr, "%s: %s: %s (%s)\n", c.program, r.title, cell.figure, cell.detail)
			}
		}
		table.WriteString("\n")
	}

	_, err := io.WriteString(stdout, table.String())
	return errors.Join(failures, err)
}

func millis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }
