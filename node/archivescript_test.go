package node_test

import (
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
)

// exchange is an HTTP request of a script in testdata/formats, with the checks of its response. A
// line of a script has the method, the path and the body. Indented lines set the other fields.
// $NAME stands for a variable. A line "== NAME" begins a section, see writeArchive.
type exchange struct {
	Method string `json:"method"`
	Path   string `json:"path"`
	Body   string `json:"body,omitempty"`

	Status int               `json:"status,omitempty"` // "status N": the request must be refused
	Cut    string            `json:"-"`                // "cut PATH TEXT": kill all servers as soon as GET PATH returns the text
	Key    string            `json:"key,omitempty"`    // "key K": the Idempotency-Key
	Until  string            `json:"until,omitempty"`  // "until TEXT": repeat until the response has the text
	Has    []string          `json:"has,omitempty"`    // "has TEXT": the response must have the text
	Sets   map[string]string `json:"sets,omitempty"`   // "set NAME REGEXP": its group in the response sets a variable

	// Recorded is the response of the program that wrote an archive. Later ones may add fields.
	Recorded string `json:"recorded,omitempty"`
}

// readScripts returns the sections with a name from the scripts about some subjects.
func readScripts(t *testing.T, section string, subjects ...string) (script []exchange) {
	for _, subject := range subjects {
		text, err := os.ReadFile(filepath.Join(formatsDir, subject+".txt"))
		testutil.Must(t, err)

		_, rest, _ := strings.Cut(string(text), "\n== "+section+"\n")
		lines, _, _ := strings.Cut(rest, "\n== ")
		script = append(script, parseScript(t, lines)...)
	}
	return script
}

func parseScript(t *testing.T, text string) (script []exchange) {
	for line := range strings.Lines(text) {
		first, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		if first == "" || first == "#" {
			continue
		}
		if !strings.HasPrefix(line, " ") {
			path, body, _ := strings.Cut(rest, " ")
			script = append(script, exchange{Method: first, Path: path, Body: body, Sets: map[string]string{}})
			continue
		}

		switch e := &script[len(script)-1]; first {
		case "key":
			e.Key = rest
		case "status":
			status, err := strconv.Atoi(rest)
			testutil.Must(t, err)
			e.Status = status
		case "cut":
			e.Cut = rest
		case "until":
			e.Until = rest
		case "has":
			e.Has = append(e.Has, rest)
		case "set":
			variable, pattern, _ := strings.Cut(rest, " ")
			e.Sets[variable] = pattern
		default: // the body continues
			e.Body += strings.TrimSpace(line)
		}
	}
	return script
}

// session runs scripts against one server.
type session struct {
	t         *testing.T
	url       string
	variables map[string]string
	ignored   []string // keys in responses whose values may differ from the recorded ones
}

func newSession(t *testing.T, url string, variables map[string]string) *session {
	ofTheMoment := []string{"time", "time_zone_data", "oldest_ms", "last_seen", "lease_expires_at", "waiting_reason"}
	return &session{t: t, url: url, variables: variables, ignored: ofTheMoment}
}

func (s *session) run(script []exchange) {
	s.t.Helper()
	for _, e := range script {
		s.exchange(e)
	}
}

// record runs a script, and keeps the responses of the requests that have no other check.
func (s *session) record(script []exchange) []exchange {
	for i, e := range script {
		response := s.exchange(e)
		if e.Until == "" && len(e.Has) == 0 {
			script[i].Recorded = response
		}
	}
	return script
}

func (s *session) download(path, file string) {
	content := s.exchange(exchange{Method: "GET", Path: path})
	testutil.Must(s.t, os.WriteFile(file, []byte(content), 0o600))
}

// exchange sends a request, and checks its response.
func (s *session) exchange(e exchange) (response string) {
	s.t.Helper()
	request := fmt.Sprintf("%s %s %s", e.Method, e.Path, e.Body)
	var status int
	testutil.Eventually(s.t, request+" returns "+e.Until, func() bool {
		status, response = s.send(e)
		if e.Until == "" {
			return true
		}
		return status == http.StatusOK && strings.Contains(response, e.Until)
	})
	if status != e.Status && (e.Status != 0 || status >= http.StatusMultipleChoices) {
		s.t.Fatalf("%s: %d %s", request, status, response)
	}

	for _, text := range e.Has {
		if !strings.Contains(response, s.expand(text)) {
			s.t.Errorf("%s: got %s, which lacks %s", request, response, s.expand(text))
		}
	}
	if e.Recorded != "" {
		for _, difference := range s.differences("", parsed(response), parsed(e.Recorded)) {
			s.t.Errorf("%s: %s", request, difference)
		}
	}

	for variable, pattern := range e.Sets {
		match := regexp.MustCompile(pattern).FindStringSubmatch(response)
		if match == nil {
			s.t.Fatalf("%s: got %s, which does not match %s", request, response, pattern)
		}
		s.variables[variable] = match[1]
	}
	return response
}

func (s *session) send(e exchange) (status int, body string) {
	response, err := s.do(e)
	testutil.Must(s.t, err)
	defer response.Body.Close()

	text, err := io.ReadAll(response.Body)
	testutil.Must(s.t, err)
	return response.StatusCode, string(text)
}

func (s *session) do(e exchange) (*http.Response, error) {
	request, err := http.NewRequestWithContext(s.t.Context(), e.Method, s.url+s.expand(e.Path), strings.NewReader(s.expand(e.Body)))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	if e.Key != "" {
		request.Header.Set("Idempotency-Key", e.Key)
	}

	client := http.Client{Timeout: testutil.Timeout, Transport: &http.Transport{DisableKeepAlives: true}}
	return client.Do(request)
}

func (s *session) expand(text string) string {
	return os.Expand(text, func(name string) string { return s.variables[name] })
}

// parsed returns the value of a JSON text, or any other text as it is.
func parsed(text string) (value any) {
	if json.Unmarshal([]byte(text), &value) != nil {
		return text
	}
	return value
}

// differences describes where a JSON value lacks a part of the wanted one.
func (s *session) differences(path string, got, want any) (found []string) {
	const scoreErrorMax = 0.002 // processors round differently, and a memory's recency fades
	different := []string{fmt.Sprintf("%s is %v, want %v", path, got, want)}

	switch want := want.(type) {
	case map[string]any:
		object, ok := got.(map[string]any)
		if !ok {
			return different
		}
		for key, value := range want {
			if !slices.Contains(s.ignored, key) {
				found = append(found, s.differences(path+"."+key, object[key], value)...)
			}
		}
	case []any:
		array, ok := got.([]any)
		if !ok || len(array) != len(want) {
			return different
		}
		for i, value := range want {
			found = append(found, s.differences(fmt.Sprintf("%s[%d]", path, i), array[i], value)...)
		}
	case float64:
		number, ok := got.(float64)
		if !ok || math.Abs(number-want) > scoreErrorMax {
			return different
		}
	default:
		if got != want {
			return different
		}
	}
	return found
}
