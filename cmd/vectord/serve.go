package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/embedding"
	"github.com/vectord/vectord/internal/machine"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/scheduler/pool"
	"github.com/vectord/vectord/server"
	"github.com/vectord/vectord/web"
)

const (
	// exitWithin limits the time from a signal to the end of the process. drainWithin is the part
	// of it in which requests may finish. The rest is for closing the data directory.
	exitWithin  = 10 * time.Second
	drainWithin = 6 * time.Second

	// signingKeyBytesMin is the minimum key length for HS256 (RFC 7518, section 3.2).
	signingKeyBytesMin = 32

	// traceWithin limits the time for sending the last traces when the server stops.
	traceWithin = time.Second

	// memoryShare is the default memory limit, as a share of the machine's or container's memory.
	memoryShare = 0.75

	// memoryLimitMin is the smallest memory limit with which a server starts.
	memoryLimitMin = 32 << 20
)

type serveCmd struct {
	DataDir            string            `help:"Directory of the data, created if missing." default:"./data" setting:""`
	HTTP               string            `help:"Address to listen on." default:"127.0.0.1:6333" name:"http" setting:""`
	GRPC               string            `help:"Address to listen on for gRPC; empty for no gRPC." default:"127.0.0.1:6334" name:"grpc" setting:""`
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
	SnapshotDir        string            `help:"Directory of snapshots; default: snapshots in the data directory." setting:"" placeholder:"DIR"`
	SnapshotURLs       string            `help:"Comma-separated URLs; requests may recover snapshots from these and from paths below them." name:"snapshot-urls" setting:"" placeholder:"URLS"`
	WebhookURLs        string            `help:"Comma-separated URLs; webhooks of queues may send messages to these and to paths below them." name:"webhook-urls" setting:"" placeholder:"URLS"`
	Embedding          embeddingFlags    `embed:""`
	OldEmbedding       oldEmbeddingFlags `embed:""`
	LLM                llmFlags          `embed:""`
	Cluster            clusterFlags      `embed:"" prefix:"cluster-"`
	Ledger             ledgerFlags       `embed:""`
	Pools              string            `help:"JSON file with pools of agents that the server starts itself; see docs/guides/pools.md." name:"pools" setting:"" placeholder:"FILE"`
	AllowExec          string            `help:"Comma-separated absolute paths of programs that requests may start as pools." name:"allow-exec" setting:"" placeholder:"PATHS"`
	CORS               string            `help:"Comma-separated origins whose pages may send requests from a browser, such as https://app.example.com; * for all." name:"cors" setting:"" placeholder:"ORIGINS"`
	Hosts              string            `help:"Comma-separated host names that a server without a key accepts, besides IP addresses and names that public DNS does not resolve." name:"hosts" setting:"" placeholder:"NAMES"`
	Dashboard          bool              `help:"Serve the web console at /dashboard." default:"true" setting:""`
	DashboardDir       string            `help:"Directory of the console's files, for those who develop it; default: the files in the program." setting:"" placeholder:"DIR"`
	TraceURL           string            `help:"Collector that gets traces by OTLP over HTTP, such as http://localhost:4318/v1/traces; default: none." name:"trace-url" setting:"" placeholder:"URL"`
	TraceShare         float64           `help:"Share of requests to trace if their clients do not decide it, from 0 to 1." name:"trace-share" setting:"" placeholder:"SHARE"`
	LogFormat          string            `help:"text or json." enum:"text,json" default:"text" setting:""`
	LogLevel           string            `help:"debug, info, warn or error." enum:"debug,info,warn,error" default:"info" setting:""`
	Insecure           bool              `help:"Allow other machines to connect without a key." setting:""`
	StopWithStdin      bool              `help:"Stop when standard input closes, so that a private server ends with the program that started it."`
}

// Help is shown by serve --help.
func (serveCmd) Help() string {
	return `Examples:

    vectord serve
    vectord serve --http 0.0.0.0:6333 --grpc 0.0.0.0:6334 --api-key-file /run/secrets/key --tls-cert cert.pem --tls-key key.pem
    VECTORD_API_KEY=secret vectord serve --http :6333 --grpc= --memory-limit 4GiB --log-format json
    vectord serve --config vectord.yaml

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

// service is a server for one protocol.
type service interface {
	Serve(net.Listener) error
	ServeTLS(net.Listener, *tls.Config) error
	Shutdown(context.Context) error
}

// Run serves until a signal arrives.
func (c *serveCmd) Run(s *session) error {
	return c.run(s, openService, func(code int) { os.Exit(code) })
}

// opener opens the data directory and returns the servers for it, and a closer to call after their
// shutdown.
type opener func(o serviceOptions) (services, io.Closer, error)

// services are the servers for one data directory.
type services struct {
	http, grpc, tcp service
	// reopen is closed when another node has sent a new state, so that the data directory must be
	// opened again. It is nil for a server without a cluster.
	reopen <-chan struct{}
}

// listener is an address that the server listens on, with the service that answers there.
type listener struct {
	flag, scheme, address string
	socket                net.Listener
	service               service
}

// serve runs the service. It always returns an error, because the service should not end by itself.
func (l *listener) serve(secure *tls.Config) error {
	var err error
	if secure != nil {
		err = l.service.ServeTLS(l.socket, secure)
	} else {
		err = l.service.Serve(l.socket)
	}
	if err == nil {
		err = errors.New("the listener closed")
	}
	return fmt.Errorf("serve %s: %w", l.address, err)
}

// listeners returns a listener for each address in the flags.
func (c *serveCmd) listeners() []*listener {
	listeners := []*listener{{flag: "--http", scheme: "http", address: c.HTTP}}
	if c.GRPC != "" {
		listeners = append(listeners, &listener{flag: "--grpc", scheme: "grpc", address: c.GRPC})
	}
	if c.TCP != "" && !c.Ledger.on() { // the protocol is for tasks, which a ledger does not have
		listeners = append(listeners, &listener{flag: "--tcp", scheme: "tcp", address: c.TCP})
	}
	return listeners
}

// serviceOptions contains the settings after they were checked and converted.
type serviceOptions struct {
	dataDir           string
	memoryLimit       int64
	apiKey, altAPIKey string
	readOnlyAPIKey    string
	jwtRBAC           bool
	snapshotDir       string
	snapshotURLs      []string
	webhookURLs       []string
	corsOrigins       []string
	hosts             []string
	embedder          embedding.Prefixed
	oldEmbedder       embedding.Prefixed
	facts             server.FactFinder // nil: none
	pools             []pool.Definition
	allowExec         []string
	cluster           *node.Cluster // nil: standalone server
	ledger            *node.Ledger  // nil: not a member of a ledger
	certificate       *certificate  // for clients; nil: no TLS
	dashboard         fs.FS         // files of the console; nil: none
	tracer            trace.Tracer  // nil: no traces
	httpPort          int           // of the HTTP API
	logger            *slog.Logger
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

func (c *serveCmd) run(s *session, open opener, exit func(code int)) error {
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
	options := serviceOptions{dataDir: c.DataDir, jwtRBAC: c.JWTRBAC, snapshotDir: c.SnapshotDir, logger: logger}
	options.snapshotURLs, options.webhookURLs = listed(c.SnapshotURLs), listed(c.WebhookURLs)
	var err error
	if options.corsOrigins, err = origins(c.CORS); err != nil {
		return err
	}
	if options.hosts, err = hosts(c.Hosts); err != nil {
		return err
	}
	if c.Pools != "" {
		if options.pools, err = pool.ReadFile(c.Pools); err != nil {
			return fmt.Errorf("--%w", err)
		}
	}
	options.allowExec = listed(c.AllowExec)
	for _, path := range options.allowExec {
		if !filepath.IsAbs(path) {
			return fmt.Errorf("--allow-exec: %q is not an absolute path", path)
		}
	}
	if options.embedder, err = c.Embedding.embedder(s.Ctx, logger); err != nil {
		return err
	}
	if options.oldEmbedder, err = c.OldEmbedding.embedder(s.Ctx, logger); err != nil {
		return err
	}
	if options.facts, err = c.LLM.finder(logger); err != nil {
		return err
	}
	if options.apiKey, err = readSecret("api-key", c.APIKey, c.APIKeyFile); err != nil {
		return err
	}
	if options.altAPIKey, err = readSecret("alt-api-key", c.AltAPIKey, c.AltAPIKeyFile); err != nil {
		return err
	}
	if options.readOnlyAPIKey, err = readSecret("read-only-api-key", c.ReadOnlyAPIKey, c.ReadOnlyAPIKeyFile); err != nil {
		return err
	}
	if err := c.checkExposure(options); err != nil {
		return err
	}
	if options.jwtRBAC && len(options.apiKey) < signingKeyBytesMin {
		logger.Warn("tokens are signed with a short --api-key: anyone who has a token can try to guess the key offline",
			"bytes", len(options.apiKey), "recommended", signingKeyBytesMin)
	}
	if options.memoryLimit, err = c.memoryLimit(); err != nil {
		return err
	}
	if least := engine.MemoryLimitFor(0); options.memoryLimit < least {
		logger.Warn("--memory-limit leaves little or no room for points, so writes may be refused",
			"limit", byteSize(options.memoryLimit), "recommended", byteSize(least))
	}
	if options.certificate, err = c.certificate(logger); err != nil {
		return err
	}
	switch {
	case c.Dashboard && c.DashboardDir != "":
		options.dashboard = os.DirFS(c.DashboardDir)
	case c.Dashboard:
		options.dashboard = web.Files()
	}
	if options.cluster, err = c.Cluster.options(); err != nil {
		return err
	}
	if options.ledger, err = c.Ledger.options(); err != nil {
		return err
	}
	if c.Ledger.on() && (options.cluster != nil || options.pools != nil || options.allowExec != nil) {
		return errors.New("--consensus byzantine excludes --cluster-listen, --pools and --allow-exec: a ledger has its own members and no tasks")
	}
	if c.TraceURL == "" && c.TraceShare != 0 {
		return errors.New("--trace-share requires --trace-url")
	}
	if c.TraceURL != "" {
		var stop func(context.Context) error
		options.tracer, stop, err = startTracing(tracingOptions{URL: c.TraceURL, Share: c.TraceShare, Logger: logger})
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

	// Use a watchdog instead of a context, because any part of the shutdown could hang.
	finished := make(chan struct{})
	defer close(finished)
	context.AfterFunc(s.Ctx, func() {
		select {
		case <-finished:
		case <-time.After(exitWithin):
			logger.Error("shutting down took too long, exiting", "after", exitWithin.String())
			exit(exitError)
		}
	})

	for again := true; again && err == nil; {
		again, err = c.serve(s, options, open)
	}
	if err == nil {
		logger.Info("stopped")
	}
	return err
}

// serve serves until a signal arrives or the data directory must be opened again.
func (c *serveCmd) serve(s *session, options serviceOptions, open opener) (again bool, err error) {
	logger := options.logger
	// Listen first, so that an address in use is reported before the data directory is opened and
	// locked.
	listeners := c.listeners()
	for _, l := range listeners {
		if l.socket, err = net.Listen("tcp", l.address); errors.Is(err, syscall.EADDRINUSE) {
			return false, fmt.Errorf("%s: another program, perhaps another vectord, already listens on %s: stop it, or choose another address", l.flag, l.address)
		} else if err != nil {
			return false, fmt.Errorf("%s: %w", l.flag, err)
		}
		defer l.socket.Close()
	}
	options.httpPort = listeners[0].socket.Addr().(*net.TCPAddr).Port // the first listener is HTTP
	logger.Info("starting", "version", api.Version, "commit", cmp.Or(commit(), "unknown"), "data", c.DataDir,
		"memory", byteSize(options.memoryLimit).String())
	begin := time.Now()
	opened, closer, err := open(options)
	if err != nil {
		return false, err
	}
	served, secure := make(chan error, len(listeners)), options.certificate.config()
	for _, l := range listeners {
		switch l.scheme {
		case "http":
			l.service = opened.http
		case "grpc":
			l.service = opened.grpc
		case "tcp":
			l.service = opened.tcp
		}
		scheme := l.scheme
		if secure != nil {
			scheme += "s"
		}
		go func() { served <- l.serve(secure) }()
		url := fmt.Sprintf("%s://%s", scheme, l.socket.Addr())
		logger.Info("listening", "url", url, "started_in", time.Since(begin).Round(time.Millisecond).String())
		if l.scheme == "http" && c.LogFormat == "text" && options.apiKey == "" {
			c.welcome(s.Stdout, url)
		}
	}

	var broken error
	select {
	case broken = <-served: // a service failed
	case <-s.Ctx.Done():
		logger.Info("shutting down")
	case <-opened.reopen:
		logger.Info("restarting with the state that another node has sent")
		again = true
	}
	shutdown(context.WithoutCancel(s.Ctx), listeners, logger)
	return again, errors.Join(broken, closer.Close())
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

// shutdown shuts down all services at the same time, within drainWithin.
func shutdown(ctx context.Context, listeners []*listener, logger *slog.Logger) {
	ctx, cancel := context.WithTimeout(ctx, drainWithin)
	defer cancel()
	var all sync.WaitGroup
	for _, l := range listeners {
		all.Go(func() {
			if err := l.service.Shutdown(ctx); err != nil {
				logger.Warn("some requests were cut off", "address", l.address, "error", err)
			}
		})
	}
	all.Wait()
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
// server without a key would listen on another interface than loopback, unless --insecure is given.
func (c *serveCmd) checkExposure(o serviceOptions) error {
	switch {
	case o.apiKey != "":
	case o.readOnlyAPIKey != "":
		return errors.New("--read-only-api-key without --api-key would allow everyone to write")
	case o.altAPIKey != "":
		return errors.New("--alt-api-key requires --api-key")
	case o.jwtRBAC:
		return errors.New("--jwt-rbac requires --api-key, which signs the tokens")
	}
	if o.readOnlyAPIKey != "" && (o.readOnlyAPIKey == o.apiKey || o.readOnlyAPIKey == o.altAPIKey) {
		return errors.New("--read-only-api-key is the same as a key that permits everything")
	}
	if o.altAPIKey != "" && o.altAPIKey == o.apiKey {
		return errors.New("--api-key and --alt-api-key are the same")
	}
	if o.apiKey != "" || c.Insecure {
		return nil
	}
	for _, l := range c.listeners() {
		addr, err := net.ResolveTCPAddr("tcp", l.address)
		if err != nil {
			return fmt.Errorf("%s: %w", l.flag, err)
		}
		if !addr.IP.IsLoopback() {
			return fmt.Errorf("%s %s is reachable from other machines, and there is no key: give --api-key, or --insecure to allow this", l.flag, l.address)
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

// certificate returns the certificate for clients, or nil for a server without TLS.
func (c *serveCmd) certificate(logger *slog.Logger) (*certificate, error) {
	if (c.TLSCert == "") != (c.TLSKey == "") {
		return nil, errors.New("--tls-cert and --tls-key must be given together")
	}
	if c.TLSCert == "" {
		return nil, nil
	}
	return loadCertificate(c.TLSCert, c.TLSKey, logger)
}
