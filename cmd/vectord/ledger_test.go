package main

import (
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/cmd/vectord/internal/doctor"
	"github.com/vectord/vectord/internal/health"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/replication/pbft"
	"github.com/vectord/vectord/replication/pbft/ledger"
)

// newMembers creates the keys of four members, and the file that lists them.
func newMembers(t *testing.T) (file string, group ledger.Group, keys []ed25519.PrivateKey) {
	t.Helper()
	var lines []byte
	for range 4 {
		public, private, err := ed25519.GenerateKey(nil)
		if err != nil {
			t.Fatal(err)
		}
		lines, keys = fmt.Appendln(lines, ledger.Member{Address: testutil.Address(t), Key: public}), append(keys, private)
	}
	file = filepath.Join(t.TempDir(), "members")
	if err := os.WriteFile(file, lines, 0o600); err != nil {
		t.Fatal(err)
	}
	group, err := ledger.ReadMembers(file)
	if err != nil {
		t.Fatal(err)
	}
	return file, group, keys
}

// propose starts the first primary of a ledger without any records, and returns the statement by
// which it proposes a command.
func propose(t *testing.T, group ledger.Group, key ed25519.PrivateKey, command string) *pbft.Statement {
	t.Helper()
	r, err := pbft.New(0, pbft.Config{ID: group.ID, Replicas: 4, Clients: 4}, pbft.Ed25519{Private: key}, nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	r.Submit(&pbft.Request{Number: 1, Command: []byte(command)})
	return r.Take().Records[0].(*pbft.Proposal).Statement
}

// verify runs the command verify on a response with this result.
func verify(t *testing.T, members string, result any) (code int, stdout, stderr string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "answer.json")
	text, err := json.Marshal(map[string]any{"result": result})
	if err == nil {
		err = os.WriteFile(file, text, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	return invoke(t, nil, "verify", "--members", members, file)
}

// applyNothing accepts all entries.
type applyNothing struct{}

func (applyNothing) Apply(entries []logentry.Entry) (results []logentry.Result, durable func() error, err error) {
	for _, e := range entries {
		results = append(results, logentry.Result{Index: e.Index})
	}
	return results, func() error { return nil }, nil
}

func TestVerifyProof(t *testing.T) {
	file, group, keys := newMembers(t)
	var last *ledger.Log
	for i, key := range keys {
		l, err := ledger.Open(applyNothing{}, 0,
			ledger.Options{Group: group, Dir: t.TempDir(), Self: i, Key: key, Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		last = l
	}
	f := func(command, want string) {
		t.Helper()
		written, err := last.Propose(t.Context(), 0, []byte(command))
		if err != nil {
			t.Fatal(err)
		}
		proof, err := last.Proof(written.Index)
		if err != nil {
			t.Fatal(err)
		}
		code, stdout, stderr := verify(t, file, api.LedgerProof{Index: written.Index, Proof: proof})
		if code != exitOK || !strings.Contains(stdout, "sent by  member 3 (") || !strings.HasSuffix(stdout, "command  "+want+"\n\n"+proofCaveat+"\n") {
			t.Errorf("exit code %d, want %q:\n%s%s", code, want, stdout, stderr)
		}
	}
	f("\x01\x03{\r\"name\": \"c\"}", `delete collection {"name":"c"}`)
	f("\x01\x0a\x1b[2J", `nothing, because all members refuse it: "a ledger has no commands of kind 10"`)
}

func TestVerifyEvidence(t *testing.T) {
	file, group, keys := newMembers(t)
	f := func(result any, wantCode int, want string) {
		t.Helper()
		code, stdout, stderr := verify(t, file, result)
		if code != wantCode || !strings.Contains(stdout+stderr, want) || code != exitOK && stdout != "" {
			t.Errorf("exit code %d, want %d and %q:\n%s%s", code, wantCode, want, stdout, stderr)
		}
	}
	evidence := func(first, second *pbft.Statement) []byte {
		return pbft.Append(nil, &pbft.Evidence{First: first, Second: second})
	}
	a, b := propose(t, group, keys[0], "a"), propose(t, group, keys[0], "b")
	valid := "The evidence is valid.\n\nMember 0 (" + group.Members[0].Address + ") has signed two different digests for batch 1 in view 0"
	f(health.LedgerMembers{{Evidence: evidence(a, b)}, {}}, exitOK, valid)
	f(health.LedgerMembers{{}, {Address: "blamed:1", Evidence: evidence(a, b)}}, exitOK, valid)
	f(health.LedgerMembers{{Evidence: evidence(a, a)}}, exitError, "the statements agree")
	f(health.LedgerMembers{{Evidence: evidence(a, b)}, {Evidence: evidence(a, propose(t, group, keys[1], "b"))}}, exitError, "wrong signature")
	f(health.LedgerMembers{{Evidence: pbft.Append(nil, a)}}, exitError, "another kind of message")
	f(health.LedgerMembers{{}}, exitError, "has no evidence")
	f(api.LedgerProof{Index: 1, Proof: evidence(a, b)}, exitError, "no proof of entry 1")
	f(true, exitError, "is not an answer of")
}

// TestLedgerStatus checks what cluster status and cluster doctor say about a ledger.
func TestLedgerStatus(t *testing.T) {
	f := func(m health.LedgerMembers, wantCode int, wantStatus string, wantFindings ...string) {
		t.Helper()
		stub := httptest.NewServer(&stubNode{ledger: m})
		defer stub.Close()
		code, stdout, stderr := invoke(t, nil, "cluster", "status", "--url", stub.URL)
		if got := strings.Join(strings.Fields(stdout+stderr), " "); code != wantCode || !strings.Contains(got, wantStatus) {
			t.Errorf("exit code %d, want %d and %q: %s", code, wantCode, wantStatus, got)
		}
		r, err := doctor.Examine(t.Context(), []string{stub.URL}, "", 0)
		if !slices.EqualFunc(r.Findings, wantFindings, func(f doctor.Finding, want string) bool { return strings.Contains(f.Wrong, want) }) {
			t.Errorf("the doctor finds %+v, want %q: %v", r.Findings, wantFindings, err)
		}
	}
	m := health.LedgerMembers{{Address: "a:1", Alive: true, Primary: true}, {Address: "b:1", Alive: true}, {Address: "c:1", Alive: true},
		{Address: "d:1", Alive: true}}
	f(m, exitOK, "MEMBER ADDRESS PRIMARY ALIVE EVIDENCE 0 a:1 yes yes no 1 b:1 no yes no")
	m[1].Evidence = []byte{1}
	f(m, exitOK, "1 b:1 no yes yes", "Member 1 (b:1) has signed two statements that contradict each other")
	m[1].Evidence, m[2].Alive = nil, false
	f(m, exitOK, "2 c:1 no no no", "Member 2 (c:1) does not talk")
	m[3].Alive = false
	const noQuorum = "cannot write: it hears from 2 of 4 members, itself included, but 3 are needed"
	f(m, exitError, noQuorum, "Member 2 (c:1) does not talk", "Member 3 (d:1) does not talk", noQuorum)
}
