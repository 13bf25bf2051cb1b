package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/cmd/vectord/internal/assistant"
	"github.com/vectord/vectord/cmd/vectord/internal/local"
	mcpserver "github.com/vectord/vectord/server/mcp"
)

type mcpCmd struct {
	Serve     mcpServeCmd     `cmd:"" default:"withargs" help:"Speak the Model Context Protocol over stdin and stdout; the default."`
	Hook      mcpHookCmd      `cmd:"" help:"Add memories to each prompt of an assistant, and store its conversation."`
	Install   mcpInstallCmd   `cmd:"" help:"Add the tools and the hook to the files of your assistants."`
	Uninstall mcpUninstallCmd `cmd:"" help:"Remove them again. The memories stay."`
	Config    mcpConfigCmd    `cmd:"" help:"Print what install would add for an assistant."`
	Import    mcpImportCmd    `cmd:"" help:"Store the earlier sessions of your assistants."`
	Forget    mcpForgetCmd    `cmd:"" help:"Delete the memories and the documents of a project."`
	Stop      mcpStopCmd      `cmd:"" help:"Stop the server in the background. The next call starts it again."`
}

// Help is shown by mcp --help.
func (mcpCmd) Help() string {
	return `Examples:

    vectord mcp install --remember
    vectord mcp import
    codex mcp add vectord -- vectord mcp
    vectord mcp --url http://127.0.0.1:6333 --tools all
    vectord import ./handbook --collection handbook --url local

All windows, hooks and commands share the data in ~/.vectord. The first one starts a server in the background, which reads
its settings from config.yaml in that folder, and stops after 10 idle minutes. "vectord mcp serve --help" shows the flags.

These commands read no VECTORD_ variables except the API key, because some hosts pass them to hooks, but not to servers.`
}

// assistantFlags say where the memories of an assistant are.
type assistantFlags struct {
	URL        string `help:"Address of a running server, instead of a data directory." placeholder:"URL" name:"url" setting:"" synonyms:"port host server"`
	APIKey     string `help:"The server's API key." placeholder:"KEY" name:"api-key" setting:""`
	APIKeyFile string `help:"File with the key in its first line." placeholder:"FILE" name:"api-key-file" setting:""`
	DataDir    string `help:"Directory of the data, created if missing; default: ~/.vectord." placeholder:"DIR" setting:""`
	Project    string `help:"Folder of the project, or a name without a slash; default: the Git repository in which the assistant works." placeholder:"DIR"`
	User       string `help:"The user to whom the memories belong; default: me, or with --url your login name." placeholder:"ID"`
	Collection string `help:"Collection of the memories; default: memories." placeholder:"NAME"`
}

// endpoint returns the URL of the server, an HTTP client that reaches it, and its key.
func (f *assistantFlags) endpoint() (url string, c *http.Client, key string, err error) {
	key, err = readSecret("api-key", f.APIKey, f.APIKeyFile)
	if f.URL != "" && f.DataDir != "" {
		err = errors.New("--url and --data-dir cannot be given together")
	}
	if err != nil {
		return "", nil, "", err
	}
	url, c, err = reach(cmp.Or(f.URL, localURL+":"+f.DataDir))
	return url, cmp.Or(c, http.DefaultClient), key, err
}

// client checks the flags, and returns a client of the server. It sends no request.
func (f *assistantFlags) client(attempts int) (*client.Client, error) {
	url, httpClient, key, err := f.endpoint()
	if err != nil {
		return nil, err
	}
	return client.New(url, client.Options{APIKey: key, HTTPClient: httpClient, Attempts: attempts})
}

// setup returns whose memories a host uses that works in a folder.
func (f *assistantFlags) setup(folder string) (s mcpserver.Setup, err error) {
	s = mcpserver.Setup{User: f.User, Collection: f.Collection, TimeZone: assistant.TimeZone(),
		Project: projectOf(cmp.Or(f.Project, os.Getenv("CLAUDE_PROJECT_DIR"), folder))}
	if f.namesProject() {
		s.Project = f.Project
	}
	if _, isLocal := localPath(f.URL); s.User == "" && (isLocal || f.URL == "") {
		s.User = "me" // the directory is the user's, whatever their name is on this machine
	} else if s.User == "" {
		login, err := user.Current()
		if err != nil {
			return s, fmt.Errorf("--user is needed: %w", err)
		}
		s.User = login.Username
	}
	return s, s.Check()
}

// namesProject reports whether --project is a name instead of a folder.
func (f *assistantFlags) namesProject() bool {
	return strings.Trim(f.Project, ".") != "" && !strings.Contains(f.Project, "/")
}

func projectOf(folder string) string {
	home, _ := os.UserHomeDir() // then only / is no project
	return cmp.Or(assistant.Project(folder, cmp.Or(home, "/")), mcpserver.NoProject)
}

// args returns the flags as a command line that works in any folder.
func (f *assistantFlags) args() (args []string, err error) {
	for _, flag := range []struct {
		name, value string
		isPath      bool
	}{{"url", f.URL, false}, {"api-key-file", f.APIKeyFile, true}, {"data-dir", f.DataDir, true}, {"project", f.Project, !f.namesProject()},
		{"user", f.User, false}, {"collection", f.Collection, false}} {
		if flag.value == "" {
			continue
		}
		if flag.isPath {
			if flag.value, err = filepath.Abs(flag.value); err != nil {
				return nil, err
			}
		}
		args = append(args, "--"+flag.name, flag.value)
	}
	return args, nil
}

type toolsFlag struct {
	Tools string `help:"Comma-separated sets of tools: memory (the default), collections, tasks or all." placeholder:"SETS"`
}

// Validate refuses unknown sets. kong calls it.
func (f *toolsFlag) Validate() error { return (&mcpserver.Setup{Tools: f.Tools}).Check() }

type mcpServeCmd struct {
	assistantFlags `embed:""`
	toolsFlag      `embed:""`
}

// Run serves until stdin ends or a signal arrives. Hosts hide stderr, so it does not end for an
// error: the tools return it.
func (c *mcpServeCmd) Run(s *session) error {
	b := &mcpserver.Bridge{Logger: slog.New(slog.NewTextHandler(s.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))}
	var errs [2]error
	b.Setup, errs[0] = c.setup(".")
	if b.URL, b.Client, b.Key, errs[1] = c.endpoint(); errs[1] == nil {
		_, errs[1] = client.New(b.URL, client.Options{HTTPClient: b.Client}) // checks the URL
	}
	b.Setup.Tools, b.Broken = c.Tools, errors.Join(errs[:]...)
	if b.Setup.Project == mcpserver.NoProject && c.Project == "" {
		b.ProjectOf = projectOf
	}
	for _, name := range []string{"VECTORD_URL", "VECTORD_DATA_DIR"} {
		if os.Getenv(name) != "" && c.URL+c.DataDir == "" {
			b.Logger.Warn("this command ignores the variable, and uses ~/.vectord: give --url or --data-dir", "variable", name)
		}
	}
	if b.Broken != nil {
		b.Logger.Error("all tools will fail", "error", b.Broken)
	}
	err := b.Run(s.Ctx, s.Stdin, s.Stdout)
	if errors.Is(err, context.Canceled) && s.Ctx.Err() != nil { // clients end an MCP server with a signal
		return nil
	}
	return err
}

// hostsArg names some assistants.
type hostsArg struct {
	Hosts []string `arg:"" optional:"" name:"host" enum:"codex,gemini,opencode,claude" help:"codex, gemini, opencode or claude; default: all that you have used."`
}

func (a *hostsArg) hosts() (home assistant.Home, hosts []string, err error) {
	folder, err := os.UserHomeDir()
	home = assistant.Home{Folder: folder, Getenv: os.Getenv}
	if err != nil || len(a.Hosts) > 0 {
		return home, slices.Compact(slices.Sorted(slices.Values(a.Hosts))), err
	}

	if hosts = home.Used(); len(hosts) == 0 {
		err = errors.New("no assistant has a folder in your home: name codex, gemini, opencode or claude")
	}
	return home, hosts, err
}

// setupFlags say how a host runs vectord.
type setupFlags struct {
	assistantFlags `embed:""`
	toolsFlag      `embed:""`
	hookFlags      `embed:""`
}

type mcpInstallCmd struct {
	hostsArg   `embed:""`
	setupFlags `embed:""`
}

// Help is shown by mcp install --help.
func (mcpInstallCmd) Help() string {
	return `Keeps the other settings and the comments of each file, and a copy whose name ends with .before-vectord. Run it again with
all the flags that you want to change them. Close the assistants first, because some write their files back.`
}

// Run changes the files.
func (c *mcpInstallCmd) Run(s *session) error {
	home, hosts, err := c.hosts()
	if err != nil {
		return err
	}
	return c.withCommands(s, func(commands assistant.Commands) error { return home.Install(s.Stdout, hosts, commands) })
}

type mcpUninstallCmd struct {
	hostsArg `embed:""`
}

// Run changes the files.
func (c *mcpUninstallCmd) Run(s *session) error {
	home, hosts, err := c.hosts()
	if err != nil {
		return err
	}
	return home.Uninstall(s.Stdout, hosts)
}

type mcpConfigCmd struct {
	Host       string `arg:"" enum:"codex,gemini,opencode,claude" help:"codex, gemini, opencode or claude."`
	setupFlags `embed:""`
}

// Run prints the configuration.
func (c *mcpConfigCmd) Run(s *session) error {
	home, _, err := (&hostsArg{[]string{c.Host}}).hosts()
	if err != nil {
		return err
	}
	return c.withCommands(s, func(commands assistant.Commands) error { return home.PrintConfig(s.Stdout, c.Host, commands) })
}

// withCommands checks the flags, and calls f with the commands that a host must run.
func (c *setupFlags) withCommands(s *session, f func(assistant.Commands) error) error {
	if c.APIKey != "" && c.URL != "" {
		return errors.New("hosts do not pass the API key to hooks and servers: put it into a file, and give --api-key-file")
	}

	server, err := c.client(1)
	if err != nil {
		return err
	}
	if _, err := c.setup("."); err != nil {
		return err
	}
	flags, err := c.args()
	if err != nil {
		return err
	}
	program, err := ownPath()
	if err != nil {
		return err
	}
	if err := c.check(); err != nil {
		return err
	}

	commands := assistant.Commands{Server: append([]string{program, "mcp"}, flags...),
		Hook: slices.Concat([]string{program, "mcp", "hook"}, flags, c.hookArgs()), Remember: c.Remember}
	if c.Tools != "" {
		commands.Server = append(commands.Server, "--tools", c.Tools)
	}
	defer c.noteData(s, server)
	return f(commands)
}

// ownPath returns the path of this program. It prefers a link in PATH, which outlasts an upgrade.
func ownPath() (string, error) {
	program, err := os.Executable()
	if err != nil {
		return "", err
	}

	link, _ := exec.LookPath("vectord") // it need not be there
	if target, err := filepath.EvalSymlinks(link); err == nil && target == program && filepath.IsAbs(link) {
		return link, nil
	}
	return program, nil
}

// noteData says if the hook may not find its documents, because hosts hide the errors of hooks. It
// does not ask a local directory, since that would start a server.
func (c *setupFlags) noteData(s *session, server *client.Client) {
	if c.Documents == "" {
		return
	}
	if _, isLocal := localPath(c.URL); isLocal || c.URL == "" {
		fmt.Fprintf(s.Stderr, "The hook looks for %q in the assistants' own data. If you have imported it into a server, add its --url.\n", c.Documents)
		return
	}
	ctx, cancel := context.WithTimeout(s.Ctx, cmp.Or(c.Timeout, hookTimeout))
	defer cancel()
	if _, err := server.Documents().List(ctx, c.Documents, api.DocumentList{Limit: 1}); err != nil {
		fmt.Fprintf(s.Stderr, "The hook cannot read %q now: %v\n", c.Documents, err)
	}
}

type mcpForgetCmd struct {
	assistantFlags `embed:""`
	Yes            bool `help:"Confirm that they are lost for good."`
}

// Run deletes what the tools and the hook have stored for the project. Memories about the user
// stay.
func (c *mcpForgetCmd) Run(s *session) error {
	setup, invalid := c.setup(".")
	server, err := c.client(client.DefaultAttempts)
	switch err := cmp.Or(invalid, err); {
	case err != nil:
		return err
	case setup.Project == mcpserver.NoProject:
		return errors.New("this folder is no project: name one with --project")
	case !c.Yes:
		return fmt.Errorf("add --yes to delete the memories and the documents of %s for good", setup.Project)
	}
	memories, err := server.Memories().ForgetAll(s.Ctx, cmp.Or(c.Collection, api.DefaultMemoryCollection),
		api.MemorySelector{Scope: api.MemoryScope{UserID: setup.User, AgentID: setup.Project}, IncludePinned: true})
	if err != nil && client.StatusOf(err) != http.StatusNotFound {
		return err
	}
	documents, err := deleteDocuments(s.Ctx, server.Documents(), api.ProjectPrefix(setup.Project))
	fmt.Fprintf(s.Stdout, "%s: deleted %d memories and %d documents\n", setup.Project, memories, documents)
	if memories+documents == 0 && c.namesProject() {
		fmt.Fprintf(s.Stdout, "If you mean a folder, write ./%s\n", c.Project)
	}
	if client.StatusOf(err) == http.StatusNotFound {
		return nil
	}
	return err
}

// deleteDocuments deletes the documents of the default collection whose names have a prefix.
func deleteDocuments(ctx context.Context, from api.Documents, prefix string) (deleted int, err error) {
	list := api.DocumentList{Prefix: prefix, Limit: api.MaxDocuments}
	for {
		page, err := from.List(ctx, api.DefaultDocumentCollection, list)
		if err != nil || len(page.Documents) == 0 {
			return deleted, err
		}
		var names []string
		for i := range page.Documents {
			names = append(names, page.Documents[i].Name)
		}
		n, err := from.Delete(ctx, api.DefaultDocumentCollection, names)
		deleted, list.After = deleted+n, page.Next
		if err != nil || page.Next == "" {
			return deleted, err
		}
	}
}

type mcpStopCmd struct {
	DataDir string `help:"Directory of the data; default: ~/.vectord." placeholder:"DIR"`
}

// Run stops the server, and waits for that.
func (c *mcpStopCmd) Run(s *session) error {
	dir, err := local.Find(c.DataDir)
	if err != nil {
		return err
	}
	stopped, err := dir.Stop(s.Ctx)
	if err == nil && !stopped {
		fmt.Fprintf(s.Stderr, "no server runs in the background for %s\n", dir)
	}
	return err
}
