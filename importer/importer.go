// Package importer does the work of vectord import and vectord export. It moves tables, vectors and
// folders of documents between files and a server. Its errors and notes name the flags of these
// commands.
//
// Package table reads and writes the formats of tables, folder finds and reads documents,
// qdrant copies the collections of another server, and tenant handles all data of a tenant.
package importer

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/importer/internal/transfer"
	"github.com/vectord/vectord/importer/table"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/terminal"
)

// Options describe an import. vectord import --help explains the flags of the same names.
type Options struct {
	Files      []string
	Collection string
	URL        string // of the server, for the saved progress and for advice
	// Client returns a client of the server. attempts is as in client.Options.
	Client func(attempts int) (*client.Client, error)
	DryRun bool
	// Given has the names of the flags that the user has set. Those without an effect are refused.
	Given []string

	// These are for tables.
	Columns            table.Options // without FirstID
	FirstID            *uint64       // nil: 0, unless the collection has numbered points
	Create             bool
	Distance           string
	Batch, Concurrency int // see Load
	Resume             bool
	SkipBadRows        string
	IgnoreModel        bool
	Wait               bool // until vectors are indexed, or passages are embedded
	restores           bool // all rows are of one tenant, and there is no --resume

	// These are for documents.
	Prefix     string
	Prune, All bool
	Exclude    []string
	Watch      bool
}

// Run imports files. It writes its results to stdout, and its progress and notes to stderr, which
// must be safe for concurrent use. After an error, some points or documents may be stored. The
// error then says how to continue.
func Run(ctx context.Context, o *Options, stdout, stderr io.Writer) error {
	s := newSession(ctx, stdout, stderr)
	if o.ReadsDocuments() {
		return o.importDocuments(s)
	}
	return o.importTable(s)
}

// Restore imports tables that were exported from one tenant. It writes the points as they were, and
// cannot be resumed. Unlike Run, it leaves it to the caller to show retries.
func (o *Options) Restore(ctx context.Context, stdout, stderr io.Writer) error {
	restore := *o
	restore.restores = true
	return restore.importTable(&session{Ctx: ctx, Stdout: stdout, Stderr: stderr})
}

// commandLine returns a command for the user to paste into a shell. It names the import's server,
// because the default one may have a collection of the same name. words are not quoted.
func commandLine(server, words string, args ...string) string {
	if parsed, err := url.Parse(server); err == nil && parsed.User != nil {
		server = parsed.Redacted()
	}
	line := "vectord " + words + " --url " + terminal.ShellWord(server)
	if slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "-") }) {
		line += " --"
	}
	for _, arg := range args {
		line += " " + terminal.ShellWord(terminal.Printable(arg))
	}
	return line
}

// session is the environment of one import or export.
type session struct {
	Ctx            context.Context
	Stdout, Stderr io.Writer
}

func newSession(ctx context.Context, stdout, stderr io.Writer) *session {
	return &session{Ctx: transfer.ShowRetries(ctx, stderr), Stdout: stdout, Stderr: stderr}
}

// connect returns a client. A dry run needs no server, so it does not wait for one.
func (o *Options) connect() (*client.Client, error) {
	if o.DryRun {
		return o.Client(1)
	}
	return o.Client(transfer.Attempts)
}

func (o *Options) columns() table.Options {
	columns := o.Columns
	if o.FirstID != nil {
		columns.FirstID = *o.FirstID
	}
	return columns
}

// access is what the server says about the client's key.
type access struct{ Permission, Tenant string }

// accessOf returns no access for a server without this route, such as Qdrant.
func accessOf(ctx context.Context, server *client.Client) (a access, err error) {
	if err = server.Do(ctx, http.MethodGet, "/access", nil, &a); client.StatusOf(err) == http.StatusNotFound {
		return a, nil
	}
	return a, err
}

// unrestricted returns a context in which strict mode does not apply, if the key may manage the
// server. Otherwise it returns ctx.
func (a access) unrestricted(ctx context.Context) context.Context {
	if a.Permission != "manage" {
		return ctx
	}
	return reqctx.Unrestricting(ctx)
}
