package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/cmd/vectord/internal/local"
	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/machine"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/scheduler/pool"
	"github.com/vectord/vectord/web"
)

const (
	// signingKeyBytesMin is the minimum key length for HS256 (RFC 7518, section 3.2).
	signingKeyBytesMin = 32

	// traceWithin limits the time for sending the last traces when the server stops.
	traceWithin = time.Second

	// memoryShare is the default memory limit, as a share of the machine's or container's memory.
	memoryShare = 0.75

	// memoryLimitMin is the smallest memory limit with which a server starts.
	memoryLimitMin = 32 << 20

	// requestSizeMin is the smallest --max-request-size.
	requestSizeMin = 1 << 20
)

type serveCmd struct {
	DataDir            string            `help:"Directory of the data, created if missing." default:"./data" setting:"" synonyms:"dir path db storage"`
	HTTP               string            `help:"Address to listen on." default:"127.0.0.1:6333" name:"http" setting:"" synonyms:"p port http-port host listen bind addr address url"`
	GRPC               string            `help:"Address to listen on for gRPC; empty for no gRPC." default:"127.0.0.1:6334" name:"grpc" setting:"" synonyms:"grpc-port"`
	TCP                string            `help:"Address to listen on for vectord's own protocol; empty for none." default:"127.0.0.1:6335" name:"tcp" setting:""`
	APIKey             string            `help:"Key that every request must carry." name:"api-key" setting:"" placeholder:"KEY"`
	APIKeyFile         string            `help:"File with that key in its first line." name:"api-key-file" setting:"" placeholder:"FILE"`
	AltAPIKey          string            `help:"Second key that permits and signs the same, so that clients can change keys and tokens one by one." name:"alt-api-key" setting:"" placeholder:"KEY"`
	AltAPIKeyFile      string            `help:"File with that key in its first line." name:"alt-api-key-file" setting:"" placeholder:"FILE"`
	ReadOnlyAPIKey     string            `help:"Key that permits reading only." name:"read-only-api-key" setting:"" placeholder:"KEY"`
	ReadOnlyAPIKeyFile string            `help:"File with that key in its first line." name:"read-only-api-key-file" setting:"" placeholder:"FILE"`
	JWTRBAC            bool              `help:"Accept tokens signed with --api-key; see vectord token." name:"jwt-rbac" setting:""`
	TLSCert            string            `help:"PEM file with the certificate; reloaded when it changes." name:"tls-cert" setting:"" placeholder:"FILE"`
	TLSKey             string            `help:"PEM file with the certificate's key." name:"tls-key" setting:"" placeholder:"FILE"`
	MemoryLimit        byteSize          `help:"Memory to use, such as 2GiB; default: three quarters of the available memory." setting:"" placeholder:"SIZE"`
	MaxRequestSize     byteSize          `help:"Largest HTTP body or gRPC message, such as 128MiB; default: 32MiB for HTTP, and what memory allows for gRPC." setting:"" placeholder:"SIZE" synonyms:"max-request-size-mb max-body-size max-message-size"`
	SkipCheckpoint     bool              `help:"Migrate the data of an earlier version without keeping a checkpoint for vectord rollback." setting:""`
	SnapshotDir        string            `help:"Directory of snapshots; default: snapshots in the data directory." setting:"" placeholder:"DIR"`
	SnapshotURLs       string            `help:"Comma-separated URLs; requests may recover snapshots from these and from paths below them." name:"snapshot-urls" setting:"" placeholder:"URLS"`
	WebhookURLs        string            `help:"Comma-separated URLs; webhooks of queues may send messages to these and to paths below them." name:"webhook-urls" setting:"" placeholder:"URLS"`
	Embedding          embeddingFlags    `embed:""`
	OldEmbedding       oldEmbeddingFlags `embed:""`
	LLM                llmFlags          `embed:""`
	Cluster            clusterFlags      `embed:"" prefix:"cluster-"`
	Ledger             ledgerFlags       `embed:""`
	Pools              string            `help:"JSON file with pools of agents that the server starts itself; see docs/guides/pools.md." name:"pools" setting:"" placeholder:"FILE"`
	AllowExec          string            `help:"Comma-separated absolute paths of programs that requests may start as pools; needs a key." name:"allow-exec" setting:"" placeholder:"PATHS"`
	CORS               string            `help:"Comma-separated origins whose pages may send requests from a browser, such as https://app.example.com; * for all." name:"cors" setting:"" placeholder:"ORIGINS"`
	Hosts              string            `help:"Comma-separated host names that a server without a key accepts, besides IP addresses and names that public DNS does not resolve." name:"hosts" setting:"" placeholder:"NAMES"`
	Dashboard          bool              `help:"Serve the web console at /dashboard." default:"true" setting:""`
	DashboardDir       string            `help:"Directory of the console's files, for those who develop it; default: the files in the program." setting:"" placeholder:"DIR"`
	TraceURL           string            `help:"Collector that gets traces by OTLP over HTTP, such as http://localhost:4318/v1/traces; default: none." name:"trace-url" setting:"" placeholder:"URL"`
	TraceShare         float64           `help:"Share of requests to trace if their clients do not decide it, from 0 to 1." name:"trace-share" setting:"" placeholder:"SHARE"`
	LogFormat          string            `help:"text or json." enum:"text,json" default:"text" setting:""`
	LogLevel           string            `help:"debug, info, warn or error." enum:"debug,info,warn,error" default:"info" setting:""`
	Insecure           bool              `help:"Without a key, allow other machines to connect, and allow --allow-exec." setting:""`
	StopWithStdin      bool              `help:"Stop when standard input closes, so that a private server ends with the program that started it."`
	ManualClock        bool              `help:"For tests: the time stands still until a request advances it. Needs a data directory that no real clock has written."`
	Background         bool              `hidden:""` // serve only the clients of package local, while they need it
}

// Help is shown by serve --help.
func (serveCmd) Help() string {
	return `Examples:

    vectord serve
    vectord serve --http 0.0.0.0:6333 --grpc 0.0.0.0:6334 --api-key-file /run/secrets/key --tls-cert cert.pem --tls-key key.pem
    VECTORD_API_KEY=secret vectord serve --http :6333 --grpc= --memory-limit 4GiB --log-format json
    vectord serve --config vectord.yaml

Every flag can also be set by an environment variable (VECTORD_DATA_DIR for --data-dir) or by a line in the YAML file given as
--config (data-dir: ./data). Flags override variables, and variables override the file. Unknown names are errors.

SIGTERM or SIGINT stops the server: it answers the accepted requests and exits within 10 seconds. A second signal stops it
at once. In both cases acknowledged writes are safe.`
}

// origins parses the list of --cors.
func origins(list string) (out []string, err error) {
	for _, text := range listed(list) {
		u, err := url.Parse(text)
		if text != "*" && (err != nil || u.Scheme == "" || u.Host == "" || u.Scheme+"://"+u.Host != text || strings.ToLower(text) != text) {
			return nil, fmt.Errorf("--cors: %q is not an origin, expected * or a scheme, a host and, if it is not the default, a port,  "+
				"in lower case, such as https://app.example.com", text)
		}
		out = append(out, text)
	}
	return out, nil
}

// hosts parses the list of --hosts.
func hosts(list string) (out []string, err error) {
	for _, text := range listed(strings.ToLower(list)) {
		if text = strings.TrimSuffix(text, "."); text == "" {
			continue
		}
		if strings.Trim(text, "abcdefghijklmnopqrstuvwxyz0123456789-_.") != "" {
			return nil, fmt.Errorf("--hosts: %q is not a host name, expected one without scheme, port and path, such as db.example.com", text)
		}
		out = append(out, text)
	}
	return out, nil
}

// listed returns the parts of a comma-separated list, without empty ones.
func listed(list string) (parts []string) {
	for text := range strings.SplitSeq(list, ",") {
		if text = strings.TrimSpace(text); text != "" {
			parts = append(parts, text)
		}
	}
	return parts
}

// Run serves until a signal arrives.
func (c *serveCmd) Run(s *session) error {
	if c.StopWithStdin {
		stopping := *s
		var stop context.CancelFunc
		stopping.Ctx, stop = context.WithCancel(s.Ctx)
		defer stop()
		go func() {
			_, _ = io.Copy(io.Discard, stopping.Stdin) // an error means that nothing follows
			stop()
		}()
		s = &stopping
	}
	logger := c.logger(s.Stderr)
	slog.SetDefault(logger)                          // for the panics of code that has no logger
	if err := node.CheckAge(c.DataDir); err != nil { // before own and keepPrivate change the directory
		return err
	}
	owner, err := c.own(s.Ctx)
	if c.Background && errors.Is(err, local.ErrOwned) { // another client was faster
		return nil
	}
	if err != nil {
		return err
	}
	if owner != nil {
		defer func() { _ = owner.Close() }() // the end of the process releases its lock, too
	}
	config, err := c.config(s.Ctx, logger)
	if err != nil {
		return err
	}
	if owner != nil {
		config.Socket = owner.Listen
	}
	if c.Background {
		config.Unneeded = func(n *node.Node) bool { return owner.Unneeded(n.Memories().Learning()) }
	}
	if c.TraceURL != "" {
		var stop func(context.Context) error
		config.Node.Tracer, stop, err = startTracing(tracingOptions{URL: c.TraceURL, Share: c.TraceShare, Logger: logger})
		if err != nil {
			return fmt.Errorf("traces: %w", err)
		}
		defer func() {
			ctx, cancel := context.WithTimeout(context.Background(), traceWithin)
			defer cancel()
			if err := stop(ctx); err != nil {
				logger.Warn("the last traces were lost", "error", err)
			}
		}()
	}
	config.Listening = func(protocol, url string) {
		if protocol == "http" && c.LogFormat == "text" && config.APIKey == "" {
			c.welcome(s.Stdout, url)
		}
	}
	if err := keepPrivate(c.DataDir); err != nil {
		return err
	}
	logger.Info("starting", "version", api.Version, "commit", cmp.Or(commit(), "unknown"), "data", c.DataDir,
		"memory", byteSize(config.Node.MemoryLimit).String())
	err = daemon.Run(s.Ctx, config, func() {
		logger.Error("shutting down took too long, exiting", "after", daemon.StopWithin.String())
		os.Exit(exitError)
	})
	if err == nil {
		logger.Info("stopped")
	}
	return err
}

// own makes this process the server of the assistants that use its data directory. It returns nil
// if there are none.
func (c *serveCmd) own(ctx context.Context) (*local.Owner, error) {
	dir, err := local.Find(cmp.Or(c.DataDir, "."))
	if err != nil || !dir.Shared() && !c.Background {
		return nil, err
	}
	return dir.Own(ctx, c.Background)
}

// config checks the flags and converts them.
func (c *serveCmd) config(ctx context.Context, logger *slog.Logger) (d daemon.Config, err error) {
	if !c.Background {
		d = daemon.Config{HTTP: c.HTTP, GRPC: c.GRPC, TCP: c.TCP}
		if c.HTTP == "" {
			return d, errors.New("--http: is empty, expected an address such as 127.0.0.1:6333")
		}
	}
	if c.TraceURL == "" && c.TraceShare != 0 {
		return d, errors.New("--trace-share requires --trace-url")
	}
	if d.ServerOptions, err = c.serverOptions(logger); err != nil {
		return d, err
	}
	if d.Node, err = c.nodeConfig(logger); err != nil {
		return d, err
	}
	if d.MaxRequestBytes, err = c.maxRequestBytes(d.Node.MemoryLimit); err != nil {
		return d, err
	}
	if err := c.checkExposure(&d); err != nil {
		return d, err
	}
	if d.Certificate, err = c.certificate(logger); err != nil {
		return d, err
	}
	// The models come last, because they may have to be downloaded.
	if d.Node.Embedder, err = c.Embedding.embedder(ctx, logger); err != nil {
		return d, err
	}
	d.Node.OldEmbedder, err = c.OldEmbedding.embedder(ctx, logger)
	return d, err
}

func (c *serveCmd) serverOptions(logger *slog.Logger) (o daemon.ServerOptions, err error) {
	o = daemon.ServerOptions{JWTRBAC: c.JWTRBAC, Commit: commit()}
	if o.ConverterCommand, err = converterCommand(); err != nil {
		return o, fmt.Errorf("find the program's file: %w", err)
	}

	var errs [5]error
	o.CORSOrigins, errs[0] = origins(c.CORS)
	o.Hosts, errs[1] = hosts(c.Hosts)
	o.APIKey, errs[2] = readSecret("api-key", c.APIKey, c.APIKeyFile)
	o.AltAPIKey, errs[3] = readSecret("alt-api-key", c.AltAPIKey, c.AltAPIKeyFile)
	o.ReadOnlyAPIKey, errs[4] = readSecret("read-only-api-key", c.ReadOnlyAPIKey, c.ReadOnlyAPIKeyFile)
	if o.JWTRBAC && o.APIKey != "" && len(o.APIKey) < signingKeyBytesMin {
		logger.Warn("tokens are signed with a short --api-key: anyone who has a token can try to guess the key offline",
			"bytes", len(o.APIKey), "recommended", signingKeyBytesMin)
	}
	switch {
	case c.Dashboard && c.DashboardDir != "":
		o.Dashboard = os.DirFS(c.DashboardDir)
	case c.Dashboard:
		o.Dashboard = web.Files()
	}
	return o, cmp.Or(errs[:]...)
}

// nodeConfig returns the configuration of the node, without its models and its tracer.
func (c *serveCmd) nodeConfig(logger *slog.Logger) (n node.Config, err error) {
	n = node.Config{DataDir: c.DataDir, SnapshotDir: c.SnapshotDir, SnapshotURLs: listed(c.SnapshotURLs),
		WebhookURLs: listed(c.WebhookURLs), AllowExec: listed(c.AllowExec), SkipCheckpoint: c.SkipCheckpoint, Logger: logger,
		ManualClock: c.ManualClock, SetHeapLimit: func(bytes int64) { debug.SetMemoryLimit(bytes) }}
	if n.Finder, err = c.LLM.finder(logger); err != nil {
		return n, err
	}
	if c.Pools != "" {
		if n.Pools, err = pool.ReadFile(c.Pools); err != nil {
			return n, fmt.Errorf("--%w", err)
		}
	}
	for _, path := range n.AllowExec {
		if !filepath.IsAbs(path) {
			return n, fmt.Errorf("--allow-exec: %q is not an absolute path", path)
		}
	}
	if n.MemoryLimit, err = c.memoryLimit(); err != nil {
		return n, err
	}
	if least := engine.MemoryLimitFor(0); n.MemoryLimit < least {
		logger.Warn("--memory-limit leaves little or no room for points, so writes may be refused",
			"limit", byteSize(n.MemoryLimit), "recommended", byteSize(least))
	}
	if n.Cluster, err = c.Cluster.options(); err != nil {
		return n, err
	}
	if n.Ledger, err = c.Ledger.options(); err != nil {
		return n, err
	}
	if n.Ledger != nil && (n.Cluster != nil || n.Pools != nil || n.AllowExec != nil) {
		return n, errors.New("--consensus byzantine excludes --cluster-listen, --pools and --allow-exec: a ledger has its own members and no tasks")
	}
	return n, nil
}

// welcome prints the address of the server and a first command to try, for people who start the
// server by hand.
func (c *serveCmd) welcome(out io.Writer, url string) {
	if c.Dashboard {
		fmt.Fprintf(out, "\nvectord is ready, with its data in %s. Open this address in a browser:\n\n    %s/dashboard\n\n", c.DataDir, url)
		return
	}
	fmt.Fprintf(out, "\nvectord is ready at %s, with its data in %s. Try it in another terminal:\n\n    %s demo --url %s\n\n",
		url, c.DataDir, os.Args[0], url)
}

func (c *serveCmd) logger(w io.Writer) *slog.Logger {
	var level slog.Level
	if err := level.UnmarshalText([]byte(c.LogLevel)); err != nil {
		panic(fmt.Sprintf("--log-level lets %q pass: %v", c.LogLevel, err))
	}
	options := &slog.HandlerOptions{Level: level}
	if c.LogFormat == "json" {
		return slog.New(slog.NewJSONHandler(w, options))
	}
	return slog.New(slog.NewTextHandler(w, options))
}

// checkExposure returns an error if the keys contradict each other. It also returns an error if a
// server without a key would start programs or listen on another interface than loopback, unless
// --insecure is given.
func (c *serveCmd) checkExposure(o *daemon.Config) error {
	switch {
	case o.APIKey != "":
	case o.ReadOnlyAPIKey != "":
		return errors.New("--read-only-api-key without --api-key would allow everyone to write")
	case o.AltAPIKey != "":
		return errors.New("--alt-api-key requires --api-key")
	case o.JWTRBAC:
		return errors.New("--jwt-rbac requires --api-key, which signs the tokens")
	}
	if o.ReadOnlyAPIKey != "" && (o.ReadOnlyAPIKey == o.APIKey || o.ReadOnlyAPIKey == o.AltAPIKey) {
		return errors.New("--read-only-api-key is the same as a key that permits everything")
	}
	if o.AltAPIKey != "" && o.AltAPIKey == o.APIKey {
		return errors.New("--api-key and --alt-api-key are the same")
	}
	if len(o.Node.AllowExec) > 0 && o.APIKey == "" && !c.Insecure {
		return errors.New("--allow-exec lets every user of this machine start programs, and there is no key: " +
			"give --api-key, or --insecure to allow this")
	}
	for _, a := range o.Addresses() {
		addr, err := net.ResolveTCPAddr("tcp", a.HostPort)
		if err != nil {
			return fmt.Errorf("--%s takes a host and a port, such as 127.0.0.1:8080: %w", a.Protocol, err)
		}
		if !addr.IP.IsLoopback() && o.APIKey == "" && !c.Insecure {
			return fmt.Errorf("--%s %s is reachable from other machines, and there is no key: give --api-key, or --insecure to allow this", a.Protocol, a.HostPort)
		}
	}
	return nil
}

// memoryLimit returns the given limit, or a share of the container's or machine's memory.
func (c *serveCmd) memoryLimit() (int64, error) {
	limit := int64(c.MemoryLimit)
	if limit == 0 {
		system, err := machine.Memory()
		if err != nil {
			return 0, fmt.Errorf("--memory-limit: cannot determine the machine's memory, give a size: %w", err)
		}
		limit = int64(float64(system) * memoryShare)
	}
	if limit < memoryLimitMin {
		return 0, fmt.Errorf("--memory-limit: %v is too little, at least %v is needed",
			byteSize(limit), byteSize(memoryLimitMin))
	}
	return limit, nil
}

// maxRequestBytes returns --max-request-size, or 0 if it is not given.
func (c *serveCmd) maxRequestBytes(memoryLimit int64) (int, error) {
	size, most := c.MaxRequestSize, byteSize(daemon.RequestBytesMax(memoryLimit))
	switch {
	case size > 0 && size < requestSizeMin:
		return 0, fmt.Errorf("--max-request-size: %v is too little, at least %v is needed: give a unit, as in 128MiB",
			size, byteSize(requestSizeMin))
	case size > api.MaxRequestBytes:
		return 0, fmt.Errorf("--max-request-size: %v is too much, at most %v is possible", size, byteSize(api.MaxRequestBytes))
	case size > most:
		return 0, fmt.Errorf("--max-request-size: %v is too much for the memory limit of %v, which allows %v",
			size, byteSize(memoryLimit), most)
	}
	return int(size), nil
}

// certificate returns the certificate for clients, or nil for a server without TLS.
func (c *serveCmd) certificate(logger *slog.Logger) (*daemon.Certificate, error) {
	if (c.TLSCert == "") != (c.TLSKey == "") {
		return nil, errors.New("--tls-cert and --tls-key must be given together")
	}
	if c.TLSCert == "" {
		return nil, nil
	}
	return daemon.LoadCertificate(c.TLSCert, c.TLSKey, logger)
}
