package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"

	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/cmd/vectord/internal/local"
)

// session is the environment of a command.
type session struct {
	Ctx            context.Context // ends at the first SIGINT or SIGTERM
	Stdin          io.Reader
	Stdout, Stderr io.Writer
}

// serverFlags has the flags that say which server a command uses.
type serverFlags struct {
	URL        string `help:"Address of the server; local for the data of vectord mcp." default:"http://127.0.0.1:6333" name:"url" setting:"" synonyms:"p port host server addr address http"`
	APIKey     string `help:"The server's API key." placeholder:"KEY" name:"api-key" setting:"" synonyms:"token key"`
	APIKeyFile string `help:"File with the key in its first line." placeholder:"FILE" name:"api-key-file" setting:""`
}

// Client returns a client for the server. The parameter has the same meaning as
// client.Options.Attempts.
func (s *serverFlags) Client(attempts int) (*client.Client, error) {
	url, key, httpClient, err := s.resolve()
	if err != nil {
		return nil, err
	}
	return client.New(url, client.Options{APIKey: key, Attempts: attempts, HTTPClient: httpClient})
}

// resolve returns the server's base URL, its key, and the client that reach returns.
func (s *serverFlags) resolve() (url, key string, _ *http.Client, err error) {
	if key, err = readSecret("api-key", s.APIKey, s.APIKeyFile); err != nil {
		return "", "", nil, err
	}
	if path, ok := localPath(s.URL); ok && path != "" { // a typo must not start a server
		if _, err := os.Stat(path); err != nil {
			return "", "", nil, fmt.Errorf("--url: %w", err)
		}
	}
	url, httpClient, err := reach(s.URL)
	return url, key, httpClient, err
}

// localURL is the --url of the user's own data directory. local:DIR names another directory.
const localURL = "local"

func localPath(url string) (path string, ok bool) {
	scheme, path, _ := strings.Cut(url, ":")
	return path, scheme == localURL
}

// reach returns the base URL for a --url, and its client. That is nil if any client will do.
func reach(url string) (string, *http.Client, error) {
	path, ok := localPath(url)
	if !ok {
		return url, nil, nil
	}
	dir, err := local.Find(path)
	// The server's settings must not depend on which client starts it.
	return local.URL, dir.Client(environWithoutSettings()), err
}

// ProvideClient returns the client that kong passes to a command's method Run.
func (s *serverFlags) ProvideClient() (*client.Client, error) { return s.Client(0) }

// onceFlags is a serverFlags that gets each request only once, so that a command reports a failure
// at once.
type onceFlags struct {
	serverFlags `embed:""`
}

// ProvideClient is like serverFlags.ProvideClient.
func (o *onceFlags) ProvideClient() (*client.Client, error) { return o.Client(1) }

// secretBytesMax limits the size of a file with a secret.
const secretBytesMax = 4096

// readSecret returns the value, or the first line of the file if that is given instead. name is the
// name of the flag.
func readSecret(name, value, file string) (string, error) {
	switch {
	case file == "":
		return value, nil
	case value != "":
		return "", fmt.Errorf("--%s and --%[1]s-file are both given", name)
	}
	f, err := os.Open(file)
	if err != nil {
		return "", fmt.Errorf("--%s-file: %w", name, err)
	}
	defer f.Close()
	text := make([]byte, secretBytesMax+1)
	n, _ := f.Read(text) // an unreadable file counts as empty and is refused below
	if n > secretBytesMax {
		return "", fmt.Errorf("--%s-file: %s is longer than %d bytes", name, file, secretBytesMax)
	}
	line, _, _ := strings.Cut(string(text[:n]), "\n")
	if line = strings.TrimSpace(line); line == "" {
		return "", fmt.Errorf("--%s-file: the first line of %s is empty", name, file)
	}
	return line, nil
}

// jsonValue converts a value on the command line to JSON. Integers, booleans and quoted strings
// keep their type. Everything else becomes a string.
func jsonValue(text string) json.RawMessage {
	var v any
	if err := json.Unmarshal([]byte(text), &v); err == nil {
		switch v.(type) {
		case bool, string:
			return json.RawMessage(text)
		case float64:
			if !strings.ContainsAny(text, ".eE") {
				return json.RawMessage(text)
			}
		}
	}
	quoted, err := json.Marshal(text)
	if err != nil {
		panic(fmt.Sprintf("a string without a JSON form: %v", err)) // every string has one
	}
	return quoted
}
