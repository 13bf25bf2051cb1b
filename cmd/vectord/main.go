// Command vectord is a database for AI agents, with their memories, documents, tasks and vectors.
// It is both the server and its command line. vectord help describes the commands.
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
	"slices"
	"syscall"

	"github.com/alecthomas/kong"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/terminal"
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

const description = `Agents that remember and survive a crash, with one binary and no account.

    vectord serve      # on 127.0.0.1:6333, with its data in ./data
    vectord memories add "Ada is vegan" --user ada
    vectord memories search "what does she eat?" --user ada
    vectord import ./handbook
    vectord search "how do I get a refund?"
    vectord tasks list`

// groups are the headings of the help. They appear in the order of their commands.
var groups = []kong.Group{
	{Key: "start", Title: "Start here:"},
	{Key: "memories", Title: "Memories:"},
	{Key: "documents", Title: "Documents:"},
	{Key: "tasks", Title: "Tasks:"},
	{Key: "vectors", Title: "Vectors:"},
	{Key: "operate", Title: "Operations:"},
	{Key: "repair", Title: "Check and repair:"},
	{Key: "other", Title: "Other commands:"},
}

// commands is the command line. Flags with the tag "setting" can also come from the environment and
// the configuration file.
type commands struct {
	Config       string           `help:"YAML file with settings; also $$VECTORD_CONFIG." placeholder:"FILE"`
	PrintVersion kong.VersionFlag `name:"version" help:"Print the version."`

	Serve  serveCmd  `cmd:"" group:"start" help:"Start a server."`
	Status statusCmd `cmd:"" group:"start" help:"Show whether a server is healthy, what it holds, and where its console is."`

	Memories memoriesCmd `cmd:"" group:"memories" help:"Add, list, find and delete what agents remember."`
	MCP      mcpCmd      `cmd:"" group:"memories" name:"mcp" help:"Give a coding assistant a memory, by the Model Context Protocol."`

	Import    importCmd    `cmd:"" group:"documents" help:"Load documents, tables or vectors from files into a collection."`
	Search    searchCmd    `cmd:"" group:"documents" help:"Find the passages of documents that answer a question."`
	Read      readCmd      `cmd:"" group:"documents" help:"Print the text of a document."`
	Documents documentsCmd `cmd:"" group:"documents" help:"List and delete documents."`

	Tasks     tasksCmd     `cmd:"" group:"tasks" help:"List, follow, submit, cancel and redrive tasks."`
	Schedules schedulesCmd `cmd:"" group:"tasks" help:"Submit a task at fixed times."`
	Queues    queuesCmd    `cmd:"" group:"tasks" help:"List, pause and resume queues."`
	Agents    agentsCmd    `cmd:"" group:"tasks" help:"List and drain agents."`
	Replay    replayCmd    `cmd:"" group:"tasks" help:"Try new code on a queue's unfinished and failed tasks without effects, before you deploy it."`

	Collections collectionsCmd `cmd:"" group:"vectors" help:"Create, list, show and delete collections."`
	Export      exportCmd      `cmd:"" group:"vectors" help:"Write a collection to a Parquet or JSON lines file."`
	ChangeModel changeModelCmd `cmd:"" group:"vectors" help:"Embed the texts of a collection again with another model."`
	Demo        demoCmd        `cmd:"" group:"vectors" help:"Load a sample of word vectors and find nearest words."`

	Backup   backupCmd   `cmd:"" group:"operate" help:"Back up the whole state of a running server to a file or an S3 bucket."`
	Restore  restoreCmd  `cmd:"" group:"operate" help:"Restore a backup or a snapshot: all of it into a data directory, or one collection into a server."`
	Rollback rollbackCmd `cmd:"" group:"operate" help:"Return a data directory to its state before the last upgrade."`
	Token    tokenCmd    `cmd:"" group:"operate" help:"Create a token with fewer permissions than the API key."`
	Tenant   tenantCmd   `cmd:"" group:"operate" help:"Export, restore and erase all data of one tenant."`
	Cluster  clusterCmd  `cmd:"" group:"operate" help:"Manage the servers of a cluster."`
	Cert     certCmd     `cmd:"" group:"operate" help:"Create certificates for the servers of a cluster."`
	Plan     planCmd     `cmd:"" group:"operate" help:"Compute the memory, disk and servers that points need."`

	Check  checkCmd  `cmd:"" group:"repair" help:"Verify a data directory that no server has open."`
	Clock  clockCmd  `cmd:"" group:"repair" help:"Repair or confirm the time of a server or cluster."`
	Purge  purgeCmd  `cmd:"" group:"repair" help:"Erase deleted data from the files of all nodes."`
	Verify verifyCmd `cmd:"" group:"repair" help:"Check a proof or evidence from a ledger, without a connection."`

	Bench      benchCmd      `cmd:"" group:"other" help:"Run benchmarks."`
	Completion completionCmd `cmd:"" group:"other" help:"Print a script with which a shell completes commands."`
	Version    versionCmd    `cmd:"" group:"other" help:"Print the version."`

	ConvertUpload convertCmd `cmd:"" hidden:"" help:"Read an uploaded file for a server."`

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
	if completeLine(parser) {
		return exitOK
	}

	// Anybody may have stored the texts that a command prints. The parser keeps the plain streams,
	// because it asks them for the width of the terminal.
	s = &session{Ctx: s.Ctx, Stdin: s.Stdin, Stdout: terminal.NewWriter(s.Stdout), Stderr: terminal.NewWriter(s.Stderr)}

	command, err := parser.Parse(normalize(parser.Model.Node, args))
	if exited >= 0 {
		return exited
	}
	if err != nil {
		fmt.Fprintln(s.Stderr, "vectord:", describeUsageError(err))
		return exitUsage
	}
	if err = command.Run(s); err == nil {
		return exitOK
	}
	interrupted := errors.Is(err, context.Canceled) && s.Ctx.Err() != nil
	if interrupted && onlyCanceled(err) { // there is nothing else to say
		err = errors.New("interrupted")
	}
	fmt.Fprintln(s.Stderr, "vectord:", describeError(command, err)+adviseOnCollection(s.Ctx, command, err))
	if interrupted {
		return exitInterrupted
	}
	if _, failed := errors.AsType[*taskFailedError](err); failed {
		return exitTaskFailed
	}
	return exitError
}

// onlyCanceled reports whether err adds nothing to context.Canceled.
func onlyCanceled(err error) bool {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		parts := joined.Unwrap()
		return len(parts) == 1 && onlyCanceled(parts[0])
	}
	return errors.Is(err, context.Canceled) && errors.Unwrap(err) == nil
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
