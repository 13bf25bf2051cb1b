package flags_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/flags"
	"github.com/vectord/vectord/flags/flagstest"
)

// flagOf returns the flag that a JSON text describes.
func flagOf(t testing.TB, text string) (f api.Flag) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &f); err != nil {
		t.Fatal(err)
	}
	return f
}

func put(t testing.TB, m *flags.Manager, name, text string) api.FlagInfo {
	t.Helper()
	info, err := m.Put(t.Context(), name, flagOf(t, text), "ann", nil)
	if err != nil {
		t.Fatal(err)
	}
	return info
}

func TestManagerKeepsHistory(t *testing.T) {
	m, store := flagstest.New()
	put(t, m, "f", `{"variants": {"a": 1.0}, "default_variant": "a"}`)
	store.SetTime(2000)
	if info := put(t, m, "f", `{"variants": {"a": "<2>"}, "default_variant": "a"}`); info.Revision != 2 {
		t.Errorf("got %+v", info)
	}
	if existed, err := m.Delete(t.Context(), "f", "bob", nil); err != nil || !existed {
		t.Errorf("delete: %t, %v", existed, err)
	}
	if existed, err := m.Delete(t.Context(), "f", "bob", nil); err != nil || existed {
		t.Errorf("delete again: %t, %v", existed, err)
	}
	if m.Get("f") != nil || len(m.All()) != 0 {
		t.Error("the deleted flag is still there")
	}
	if info := put(t, m, "f", `{"variants": {"a": 3}, "default_variant": "a"}`); info.Revision != 4 {
		t.Errorf("got %+v", info)
	}
	history, err := m.History("f")
	if err != nil {
		t.Fatal(err)
	}
	var b strings.Builder
	for _, c := range history {
		value := ""
		if c.Flag != nil {
			value = string(c.Flag.Variants["a"])
		}
		fmt.Fprintln(&b, c.Revision, int64(c.At), c.By, c.Action, value)
	}
	if got, want := b.String(), "4 2000 ann put 3\n3 2000 bob deleted \n2 2000 ann put \"<2>\"\n1 1000 ann put 1.0\n"; got != want {
		t.Errorf("got:\n%swant:\n%s", got, want)
	}
	if _, err := m.History("g"); api.CodeOf(err) != api.CodeFlagNotFound {
		t.Errorf("history of no flag: %v", err)
	}
}

func TestHistoryIsLimited(t *testing.T) {
	const (
		changesMax = 100
		bytesMax   = 512 << 10
	)
	m, _ := flagstest.New()
	for n := range changesMax + 10 {
		put(t, m, "f", fmt.Sprintf(`{"variants": {"a": %d}, "default_variant": "a"}`, n))
	}
	if history, err := m.History("f"); err != nil || len(history) != changesMax || history[0].Revision != changesMax+10 {
		t.Errorf("%d changes, %v", len(history), err)
	}
	large := `{"variants": {"a": "` + strings.Repeat("x", api.MaxFlagBytes-100) + `"}, "default_variant": "a"}`
	for range 20 {
		put(t, m, "f", large)
	}
	if history, err := m.History("f"); err != nil || len(history) < 2 || len(history) > bytesMax/api.MaxFlagBytes+1 {
		t.Errorf("%d large changes, %v", len(history), err)
	}
}

func TestRevisionsProtectFromLostUpdates(t *testing.T) {
	m, store := flagstest.New()
	const flag = `{"variants": {"a": 1}, "default_variant": "a"}`
	f := func(revision uint64, ok bool) {
		t.Helper()
		_, err := m.Put(t.Context(), "f", flagOf(t, flag), "ann", &revision)
		if ok && err != nil || !ok && api.CodeOf(err) != api.CodeVersionConflict {
			t.Errorf("put with revision %d: %v", revision, err)
		}
	}
	f(1, false)
	f(0, true)
	f(0, false)
	f(1, true)

	// Somebody else is faster, once without and once with a condition.
	store.BeforeWrite(func() { put(t, m, "f", flag) })
	if info := put(t, m, "f", flag); info.Revision != 4 {
		t.Errorf("got revision %d, want 4", info.Revision)
	}
	store.BeforeWrite(func() { put(t, m, "f", flag) })
	f(4, false)
}

// TestLastPlace creates two flags at once while there is room for one.
func TestLastPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const flag = `{"variants": {"a": 1}, "default_variant": "a"}`
		m, store := flagstest.New()
		for i := range api.MaxFlags - 1 {
			put(t, m, fmt.Sprint("f", i), flag)
		}

		second := make(chan error)
		store.BeforeWrite(func() {
			go func() {
				_, err := m.Put(t.Context(), "second", flagOf(t, flag), "bob", nil)
				second <- err
			}()
			synctest.Wait()
		})
		put(t, m, "first", flag)
		if err := <-second; api.KindOf(err) != api.KindLimited {
			t.Errorf("got %v for the second flag, want an error of KindLimited", err)
		}
	})
}

func TestRolloutContinuesAfterOtherChanges(t *testing.T) {
	m, store := flagstest.New()
	now := api.Timestamp(0)
	f := func(more, percent string, since api.Timestamp) {
		t.Helper()
		now += 1000
		store.SetTime(now)
		info := put(t, m, "f", `{"variants": {"a": 1, "b": 2}, "default_variant": "a"`+more+`, "rollout": {"variant": "b", "steps": [
			{"percent": `+percent+`, "duration_seconds": 60}, {"percent": 100}]}}`)
		if info.StepSince != since {
			t.Errorf("%s: the step began at %d, want %d", more, info.StepSince, since)
		}
	}
	const guard = `, "guards": [{"metric": "errors", "max": 1, "window_seconds": 60, "return_to": "a"}]`
	f(``, "10", 1000)
	f(`, "description": "x"`, "10", 1000)
	f(`, "disabled": true`, "10", 1000)
	f(``, "10", 4000)
	f(``, "20", 5000)
	f(guard, "20", 6000)
	f(guard, "20", 6000)
}

func TestPutRefuses(t *testing.T) {
	m, _ := flagstest.New()
	f := func(name, text, want string) {
		t.Helper()
		_, err := m.Put(t.Context(), name, flagOf(t, text), "ann", nil)
		if err == nil || !strings.Contains(err.Error(), want) || api.KindOf(err) == api.KindInternal {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
	f("a//b", `{"variants": {"a": 1}, "default_variant": "a"}`, "flag: ")
	f("f", `{"variants": {"a": 1}}`, "default_variant: ")
	f("f", `{"variants": {"a": 1}, "default_variant": "a",
		"rules": [{"filter": {"must": [{"key": "a[", "match": {"value": 1}}]}, "variant": "a"}]}`, "payload path")
	f("vectord.speed", `{"variants": {"a": true}, "default_variant": "a"}`, "vectord.batching, ")
	f("vectord.batching", `{"variants": {"a": 1}, "default_variant": "a"}`, "true or false")
	if len(m.All()) != 0 {
		t.Error("a refused flag was stored")
	}
}

func TestUnreadableFlagIsMissing(t *testing.T) {
	m, _ := flagstest.New()
	put(t, m, "f", `{"variants": {"a": 1}, "default_variant": "a"}`)
	m.Follow("\x00flag/f", 9, []byte(`{"name": 1}`+"\n"))
	if m.Get("f") != nil {
		t.Error("the old flag is still used")
	}
	m.Follow("\x00other", 10, []byte(`?`))
	if version, _ := m.Version(); version != 9 {
		t.Errorf("version %d, want 9", version)
	}
}
