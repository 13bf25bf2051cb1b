package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/test/testserver"
)

// TestReadersSeeNoKeysInSettings uses a webhook and a pool whose settings contain a key.
func TestReadersSeeNoKeysInSettings(t *testing.T) {
	const key, planted = "0123456789abcdef0123456789abcdef", "planted"
	receiver := httptest.NewServer(nil)
	receiver.Close() // so that the error names its address
	address := strings.TrimPrefix(receiver.URL, "http://")
	d := testserver.Start(t, daemon.Config{ServerOptions: daemon.ServerOptions{APIKey: key, ReadOnlyAPIKey: "reader", JWTRBAC: true},
		Node: node.Config{WebhookURLs: []string{receiver.URL}, AllowExec: []string{"/bin/sh"}}})
	send := func(key, method, path, body string) string {
		t.Helper()
		request, err := http.NewRequestWithContext(t.Context(), method, d.URL()+path, strings.NewReader(body))
		testutil.Must(t, err)
		request.Header.Set("Api-Key", key)
		response, err := http.DefaultClient.Do(request)
		testutil.Must(t, err)
		defer response.Body.Close()

		text, err := io.ReadAll(response.Body)
		if err != nil || response.StatusCode/100 != 2 {
			t.Fatalf("%s %s: %s %s, %v", method, path, response.Status, text, err)
		}
		return string(text)
	}

	send(key, "PUT", "/pools/p", `{"command":"/bin/sh","args":["-c","cat >/dev/null","`+planted+`"],"queues":["pooled"],"max_size":1}`)
	send(key, "PUT", "/queues/q", `{}`)
	send(key, "PUT", "/queues/q/webhook", `{"url":"`+receiver.URL+"/"+planted+`","secrets":["whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"]}`)
	for _, command := range []string{"tasks submit q 1", "tasks cancel --queue q"} {
		invoke(t, []string{"VECTORD_URL=" + d.URL(), "VECTORD_API_KEY=" + key}, strings.Fields(command)...)
	}
	testutil.Eventually(t, "a failed message", func() bool {
		return strings.Contains(send(key, "GET", "/queues/q/webhook", ""), `"last_error"`)
	})
	for _, path := range []string{"/queues/q/webhook", "/pools"} {
		if got := send(key, "GET", path, ""); !strings.Contains(got, planted) {
			t.Errorf("GET %s hides the settings from the key: %s", path, got)
		}
	}

	readToken, err := token.Sign(key, &token.Claims{Access: token.Read})
	testutil.Must(t, err)
	for _, reader := range []string{"reader", readToken} {
		for _, path := range []string{"/queues/q/webhook", "/pools", "/queues/q", "/agents", "/states", "/metrics", "/telemetry", "/overview"} {
			if got := send(reader, "GET", path, ""); strings.Contains(got, planted) || strings.Contains(got, address) {
				t.Errorf("GET %s shows the settings to a reader: %s", path, got)
			}
		}
	}
}
