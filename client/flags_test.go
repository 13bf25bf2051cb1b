package client

import (
	"encoding/json"
	"log/slog"
	"net"
	"net/http"
	"reflect"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/flags/flagstest"
	"github.com/vectord/vectord/internal/wire"
	"github.com/vectord/vectord/server"
	"github.com/vectord/vectord/test/oracle"
)

// withFlags returns a client of a server with feature flags.
func withFlags(t *testing.T, o Options) *Client {
	t.Helper()
	keeper, _ := flagstest.New()
	s := server.New(oracle.New(), server.Options{Flags: keeper, Logger: slog.New(slog.DiscardHandler)})
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = s.Serve(ln) }()
	t.Cleanup(func() { _ = s.Shutdown(t.Context()) })
	c, err := New("http://"+ln.Addr().String(), o)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestFlags(t *testing.T) {
	c := withFlags(t, Options{})
	ctx := t.Context()
	flag := api.Flag{Variants: map[string]json.RawMessage{"on": json.RawMessage("1.0"), "off": json.RawMessage("null")},
		DefaultVariant: "off", Guards: []api.FlagGuard{{Metric: "errors", Max: 0.5, WindowSeconds: 60, ReturnTo: "off"}}}
	none := uint64(0)
	info, err := c.PutFlag(ctx, "a/b", flag, &none)
	if err != nil || info.Revision != 1 || !reflect.DeepEqual(info.Flag, flag) {
		t.Errorf("put: %+v, %v", info, err)
	}
	if _, err := c.PutFlag(ctx, "a/b", flag, &none); api.CodeOf(err) != api.CodeVersionConflict {
		t.Errorf("put what exists: %v", err)
	}
	if got, err := c.Flag(ctx, "a/b"); err != nil || !reflect.DeepEqual(got, info) {
		t.Errorf("got %+v, %v", got, err)
	}
	if got, err := c.Flags(ctx); err != nil || !reflect.DeepEqual(got, []api.FlagInfo{info}) {
		t.Errorf("got %+v, %v", got, err)
	}
	outcome := api.FlagOutcome{Variant: "on", Metric: "errors", Value: 1}
	if err := c.ReportOutcomes(ctx, "a/b", []api.FlagOutcome{outcome}); err != nil {
		t.Errorf("report: %v", err)
	}
	two := uint64(2)
	if _, err := c.DeleteFlag(ctx, "a/b", &two); api.CodeOf(err) != api.CodeVersionConflict {
		t.Errorf("delete another revision: %v", err)
	}
	if existed, err := c.DeleteFlag(ctx, "a/b", &info.Revision); err != nil || !existed {
		t.Errorf("delete: %t, %v", existed, err)
	}
	if changes, err := c.FlagHistory(ctx, "a/b"); err != nil || len(changes) != 2 || changes[0].Action != api.FlagDeleted {
		t.Errorf("history: %+v, %v", changes, err)
	}
}

// TestLoadWithoutBinaryProtocol checks that Load sends JSON if the server has switched the binary
// protocol off.
func TestLoadWithoutBinaryProtocol(t *testing.T) {
	var types []string
	c := withFlags(t, Options{HTTPClient: &http.Client{Transport: roundTripper(func(r *http.Request) (*http.Response, error) {
		types = append(types, r.Header.Get("Content-Type"))
		return http.DefaultTransport.RoundTrip(r)
	})}})
	if err := c.Collections().Create(t.Context(), "c", api.DefaultCollectionConfig(2, api.Dot)); err != nil {
		t.Fatal(err)
	}
	load := func(id uint64, want ...string) {
		t.Helper()
		types = nil
		points := []api.Point{{ID: api.NumberID(id), Vectors: api.Unnamed([]float32{1, 2})}}
		if _, err := c.Load(t.Context(), "c", points, api.WriteOptions{}); err != nil || !slices.Equal(types, want) {
			t.Errorf("sent %q, want %q: %v", types, want, err)
		}
	}
	load(1, wire.UpsertType)
	flag := api.Flag{Variants: map[string]json.RawMessage{"off": json.RawMessage("false")}, DefaultVariant: "off"}
	if _, err := c.PutFlag(t.Context(), api.FlagBinaryProtocol, flag, nil); err != nil {
		t.Fatal(err)
	}
	load(2, wire.UpsertType, "application/json")
	if n, err := c.Points().Count(t.Context(), "c", api.CountRequest{}); err != nil || n != 2 {
		t.Errorf("%d points, %v", n, err)
	}
}
