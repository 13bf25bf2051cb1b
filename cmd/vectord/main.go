// Command vectord is a vector database. It serves collections of points over HTTP, imports data,
// and measures the speed and recall of searches. vectord --help describes the commands.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"syscall"

	"github.com/alecthomas/kong"
	"github.com/willabides/kongplete"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/cmd/vectord/cli"
	"github.com/vectord/vectord/cmd/vectord/operate"
)

// Exit codes. Usage errors have their own code, so that scripts can distinguish them from a server
// that does not answer.
const (
	exitOK          = 0
	exitError       = 1
	exitUsage       = 2
	exitTaskFailed  = 3   // the task that the command has waited for failed or was cancelled
	exitInterrupted = 130 // the code that shells report after SIGINT
)

const description = `A vector database in one binary, with durable points, approximate search and an HTTP API for Qdrant's clients.

    vectord serve                        # start a server on 127.0.0.1:6333 with its data in ./data
    vectord demo                         # load 5,000 English words and find the nearest to "king"
    vectord import vectors.npy --collection mine --create

Every flag of serve can also be set by an environment variable (VECTORD_DATA_DIR for --data-dir) or by a line in the YAML
file given as --config (data-dir: ./data). Flags override variables, and variables override the file. Unknown names are
errors.`

// commands is the command line. Flags with the tag "setting" can also come from the environment and
// the configuration file.
type commands struct {
	Config string `help:"YAML file with settings; also $$VECTORD_CONFIG." placeholder:"FILE"`

	Serve      serveCmd         `cmd:"" help:"Start a server."`
	Import     importCmd        `cmd:"" help:"Load points from files into a collection."`
	Demo       demoCmd          `cmd:"" help:"Load a sample of word vectors and find nearest words."`
	Bench      benchCmd         `cmd:"" help:"Run benchmarks."`
	MCP        mcpCmd           `cmd:"" name:"mcp" help:"Speak the Model Context Protocol over stdin and stdout."`
	Tasks      operate.Tasks    `cmd:"" help:"List, follow, submit, cancel and redrive tasks."`
	Queues     operate.Queues   `cmd:"" help:"List, pause and resume queues."`
	Agents     operate.Agents   `cmd:"" help:"List and drain agents."`
	Memories   operate.Memories `cmd:"" help:"List, find and delete what agents remember."`
	Token      tokenCmd         `cmd:"" help:"Create a token with fewer permissions than the API key."`
	Cluster    clusterCmd       `cmd:"" help:"Manage the servers of a cluster."`
	Clock      clockCmd         `cmd:"" help:"Repair or confirm the time of a server or cluster."`
	Cert       certCmd          `cmd:"" help:"Create certificates for the servers of a cluster."`
	Backup     backupCmd        `cmd:"" help:"Back up the whole state of a running server to a file or an S3 bucket."`
	Restore    restoreCmd       `cmd:"" help:"Restore a backup or a snapshot: all of it into a data directory, or one collection into a server."`
	Purge      purgeCmd         `cmd:"" help:"Erase deleted data from the files of all nodes."`
	Plan       planCmd          `cmd:"" help:"Compute the memory, disk and servers that points need."`
	Check      checkCmd         `cmd:"" help:"Verify a data directory that no server has open."`
	Verify     verifyCmd        `cmd:"" help:"Check a proof or evidence from a ledger, without a connection."`
	Completion completionCmd    `cmd:"" help:"Print a script with which a shell completes commands."`
	Version    versionCmd       `cmd:"" help:"Print the version."`

	environ []string
}

func main() {
	collectLess()
	ctx, stop := context.WithCancel(context.Background())
	signals := make(chan os.Signal, 2) // the second signal may follow immediately
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	go func() {
		<-signals
		stop()
		<-signals
		os.Exit(exitInterrupted)
	}()
	os.Exit(run(&cli.Session{Ctx: ctx, Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr}, os.Args[1:], os.Environ()))
}

// run executes one command line and returns the exit code.
func run(s *cli.Session, args, environ []string) int {
	c := &commands{environ: environ}
	exited := -1 // set after the parser has printed help
	parser, err := kong.New(c, kong.Name("vectord"), kong.Description(description), kong.UsageOnError(),
		kong.Writers(s.Stdout, s.Stderr), kong.Exit(func(code int) { exited = code }), kong.Bind(s),
		kong.ConfigureHelp(kong.HelpOptions{Compact: true, WrapUpperBound: 120}))
	if err != nil {
		panic(fmt.Sprintf("the command line is declared wrongly: %v", err))
	}
	kongplete.Complete(parser) // answers a shell that completes a command line
	if exited >= 0 {
		return exited
	}
	command, err := parser.Parse(args)
	if exited >= 0 {
		return exited
	}
	if err != nil {
		fmt.Fprintf(s.Stderr, "vectord: %v\nRun \"vectord --help\" for usage.\n", err)
		return exitUsage
	}
	if err = command.Run(s); err == nil {
		return exitOK
	}
	interrupted := errors.Is(err, context.Canceled) && s.Ctx.Err() != nil
	if interrupted && err.Error() == context.Canceled.Error() { // there is nothing else to say
		err = errors.New("interrupted")
	}
	fmt.Fprintf(s.Stderr, "vectord: %v\n", err)
	if interrupted {
		return exitInterrupted
	}
	if _, failed := errors.AsType[*operate.TaskFailedError](err); failed {
		return exitTaskFailed
	}
	return exitError
}

type versionCmd struct{}

// Run prints the version, the commit and the Go version.
func (versionCmd) Run(s *cli.Session) error {
	_, err := fmt.Fprintf(s.Stdout, "vectord %s (commit %s, %s %s/%s)\n",
		vectord.Version, cmp.Or(commit(), "unknown"), runtime.Version(), runtime.GOOS, runtime.GOARCH)
	return err
}

// commit returns the commit that the program was built from, or "" if it was not built from a
// checkout.
func commit() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, setting := range info.Settings {
			if setting.Key == "vcs.revision" {
				return setting.Value
			}
		}
	}
	return ""
}
