// Command soak runs a mixed load on a vectord server for an hour or a day. Meanwhile it kills
// agents and the server at random. It fails if an acknowledged change is lost, if a task is lost
// or completed twice, or if the server's memory, descriptors, goroutines or disk keep growing. It
// also fails if the run is too short to tell.
//
//	go run ./test/soak -for 1h -load 2
//
// The amount of data stays the same, because each insert comes with a deletion. So whatever keeps
// growing is a leak.
package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"syscall"
	"time"
)

func main() {
	o := options{seed: rand.Uint64()}
	flag.StringVar(&o.program, "server", "bin/vectord", "the program of the server")
	flag.StringVar(&o.dir, "dir", ".cache/soak", "folder for the server's data and log; it is emptied first")
	flag.DurationVar(&o.length, "for", time.Hour, "how long the load lasts")
	flag.Float64Var(&o.load, "load", 2, "size of the load; 1 is what the memory target of vectord bench all allows for")
	flag.Uint64Var(&o.seed, "seed", o.seed, "repeats the random choices of an earlier run, but not its timing")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	report, err := soak(ctx, o, os.Stderr)
	if report != nil {
		fmt.Print(report)
	}
	if err != nil {
		fmt.Fprintf(os.Stderr, "soak: %v\nThe server's log is %s. Repeat with -seed %d.\n", err, o.logFile(), o.seed)
		os.Exit(1)
	}
}
