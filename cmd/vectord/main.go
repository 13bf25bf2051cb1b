// Command vectord is a vector database. It serves collections of points over HTTP, imports data,
// and measures the speed and recall of searches. vectord --help describes the commands.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"

	"github.com/alecthomas/kong"
	"github.com/willabides/kongplete"

	"github.com/vectord/vectord/api"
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
    vectord import ./handbook --collection handbook
    vectord search handbook "how do I get a refund?"
    vectord import vectors.npy --collection mine --create

Every flag of serve can also be set by an environment variable (VECTORD_DATA_DIR for --data-dir) or by a line in the YAML
file given as --config (data-dir: ./data). Flags override variables, and variables override the file. Unknown names are
errors.`

// groups are the headings of the help. They appear in the order of their commands.
var groups = []kong.Group{
	{Key: "start", Title: "Start here:"},
	{Key: "work", Title: "Tasks, agents and memories:"},
	{Key: "operate", Title: "Operate servers:"},
	{Key: "repair", Title: "Check and repair:"},
	{Key: "other", Title: "Other commands:"},
}

// commands is the command line. Flags with the tag "setting" can also come from the environment and
// the configuration file.
type commands struct {
	Config       string           `help:"YAML file with settings; also $$VECTORD_CONFIG." placeholder:"FILE"`
	PrintVersion kong.VersionFlag `name:"version" help:"Print the version."`

	Serve  serveCmd  `cmd:"" group:"start" help:"Start a server."`
	Demo   demoCmd   `cmd:"" group:"start" help:"Load a sample of word vectors and find nearest words."`
	Import importCmd `cmd:"" group:"start" help:"Load documents, tables or vectors from files into a collection."`
	Export exportCmd `cmd:"" group:"start" help:"Write a collection to a Parquet or JSON lines file."`
	Search searchCmd `cmd:"" group:"start" help:"Find the passages of documents that answer a question."`
	Read   readCmd   `cmd:"" group:"start" help:"Print the text of a document."`
	MCP    mcpCmd    `cmd:"" group:"start" name:"mcp" help:"Give a coding assistant a memory, by the Model Context Protocol."`

	Tasks     tasksCmd     `cmd:"" group:"work" help:"List, follow, submit, cancel and redrive tasks."`
	Queues    queuesCmd    `cmd:"" group:"work" help:"List, pause and resume queues."`
	Agents    agentsCmd    `cmd:"" group:"work" help:"List and drain agents."`
	Documents documentsCmd `cmd:"" group:"work" help:"List and delete documents."`
	Memories  memoriesCmd  `cmd:"" group:"work" help:"Add, list, find and delete what agents remember."`

	Collections collectionsCmd `cmd:"" group:"operate" help:"List, show and delete collections."`
	Tenant      tenantCmd      `cmd:"" group:"operate" help:"Export, restore and erase all data of one tenant."`

	Backup      backupCmd      `cmd:"" group:"operate" help:"Back up the whole state of a running server to a file or an S3 bucket."`
	Restore     restoreCmd     `cmd:"" group:"operate" help:"Restore a backup or a snapshot: all of it into a data directory, or one collection into a server."`
	Token       tokenCmd       `cmd:"" group:"operate" help:"Create a token with fewer permissions than the API key."`
	Cluster     clusterCmd     `cmd:"" group:"operate" help:"Manage the servers of a cluster."`
	ChangeModel changeModelCmd `cmd:"" group:"operate" help:"Embed the texts of a collection again with another model."`
	Cert        certCmd        `cmd:"" group:"operate" help:"Create certificates for the servers of a cluster."`
	Plan        planCmd        `cmd:"" group:"operate" help:"Compute the memory, disk and servers that points need."`

	Check  checkCmd  `cmd:"" group:"repair" help:"Verify a data directory that no server has open."`
	Clock  clockCmd  `cmd:"" group:"repair" help:"Repair or confirm the time of a server or cluster."`
	Purge  purgeCmd  `cmd:"" group:"repair" help:"Erase deleted data from the files of all nodes."`
	Verify verifyCmd `cmd:"" group:"repair" help:"Check a proof or evidence from a ledger, without a connection."`

	Bench      benchCmd      `cmd:"" group:"other" help:"Run benchmarks."`
	Completion completionCmd `cmd:"" group:"other" help:"Print a script with which a shell completes commands."`
	Version    versionCmd    `cmd:"" group:"other" help:"Print the version."`

	environ []string
}

func main() {
	paceCollector()
	ctx, stop := context.WithCancel(context.Background())
	signals := make(chan os.Signal, 2) // the second signal may follow immediately
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	go func() {
		<-signals
		stop()
		<-signals
		os.Exit(exitInterrupted)
	}()
	os.Exit(run(&session{Ctx: ctx, Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr}, os.Args[1:], os.Environ()))
}

// run executes one command line and returns the exit code.
func run(s *session, args, environ []string) int {
	code := execute(s, args, environ)
	if at := slices.Index(args, "mcp"); at >= 0 && slices.Contains(args[at:], "hook") { // see its help
		return exitOK
	}
	return code
}

func execute(s *session, args, environ []string) int {
	exited := -1 // set after the parser has printed the help or the version
	parser := newParser(&commands{environ: environ}, s, func(code int) { exited = code })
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
	if serverIsAbsent(command, err) {
		fmt.Fprintln(s.Stderr, `No server listens there. Start one with "vectord serve", or name another with --url. Coding assistants have their data at --url local.`)
	}
	if interrupted {
		return exitInterrupted
	}
	if _, failed := errors.AsType[*taskFailedError](err); failed {
		return exitTaskFailed
	}
	return exitError
}

// serverIsAbsent reports whether the address in --url has refused the connection. Some commands
// also connect to other addresses.
func serverIsAbsent(command *kong.Context, err error) bool {
	for _, flag := range command.Flags() {
		if flag.Name == "url" && errors.Is(err, syscall.ECONNREFUSED) {
			server, parseErr := url.Parse(flag.Target.String())
			return parseErr == nil && strings.Contains(err.Error(), server.Host)
		}
	}
	return false
}

// newParser returns a parser that fills in c, and calls exit instead of ending the process.
func newParser(c *commands, s *session, exit func(code int)) *kong.Kong {
	return kong.Must(c, kong.Name("vectord"), kong.Description(description), kong.UsageOnError(),
		kong.Writers(s.Stdout, s.Stderr), kong.Exit(exit), kong.Bind(s),
		kong.Vars{"version": version()}, kong.ExplicitGroups(groups),
		kong.ConfigureHelp(kong.HelpOptions{Compact: true, NoExpandSubcommands: true, WrapUpperBound: 120}))
}

type versionCmd struct{}

// Run prints the version.
func (versionCmd) Run(s *session) error {
	_, err := fmt.Fprintln(s.Stdout, version())
	return err
}

// version returns the version, the commit and the Go version.
func version() string {
	return fmt.Sprintf("vectord %s (commit %s, %s %s/%s)",
		api.Version, cmp.Or(commit(), "unknown"), runtime.Version(), runtime.GOOS, runtime.GOARCH)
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
