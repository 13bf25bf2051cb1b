package commands

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/logentry"
)

// fullTask returns a task with every field set.
func fullTask() api.NewTask {
	return api.NewTask{Type: "t", Payload: json.RawMessage(`{"a":1}`), Vector: []float32{1, -0.5}, Tags: []string{"x", "y"}, AgentID: "a",
		Priority: new(3), FairnessKey: "f", FairnessWeight: 2.5, RunAt: 1, Deadline: 2,
		TimeoutSeconds: 5, MaxAttempts: 7,
		IdempotencyKey: "k", DependsOn: []api.TaskID{{1}, {2}}, RunOnDependencyFailure: true,
		StateRefs: []string{"s"}, Metadata: json.RawMessage(`{}`), TraceParent: "00"}
}

// FuzzBody checks that a task body that can be decoded survives encoding.
func FuzzBody(f *testing.F) {
	n := fullTask()
	f.Add(AppendBody(nil, &n))
	f.Add(AppendBody(nil, &api.NewTask{}))
	f.Fuzz(func(t *testing.T, b []byte) {
		n, err := DecodeBody(b)
		if err != nil {
			return
		}
		again := AppendBody(nil, &n)
		m, err := DecodeBody(again)
		if err != nil || !bytes.Equal(AppendBody(nil, &m), again) {
			t.Fatalf("%+v, read as %+v (%v)", n, m, err)
		}
	})
}

func FuzzHeader(f *testing.F) {
	h := Header{Status: api.TaskRunning, Created: 1, Updated: 2, RunAt: 3}
	h.History = History{Attempt: 4, Series: 5, Started: 6, Agent: "a", Lease: 7, LeaseSeconds: 8, LeaseExpires: 9,
		CancelBy: 10, Preferred: "p", Progress: []byte(`1`), InputRequest: []byte(`2`),
		InputAnswer: []byte(`3`), Result: []byte(`4`),
		Failure: &api.TaskError{Code: "c", Message: "m"}, Fingerprint: 11, Releases: 14, Questions: 15,
		Declined: []Decline{{"a", 16}},
		Earlier: []api.Attempt{{Number: 1, AgentID: "a", StartedAt: 12, EndedAt: 13, Outcome: api.AttemptReleased},
			{Number: 2, Outcome: api.AttemptFailed, Error: &api.TaskError{Code: "d"}}}}
	f.Add(AppendHeader(nil, 1, 2, &h))
	f.Add(AppendHeader(nil, 1, 2, &Header{Status: api.TaskQueued}))
	f.Fuzz(func(t *testing.T, b []byte) {
		queue, seq, h, err := DecodeHeader(b)
		if err != nil {
			return
		}
		again := AppendHeader(nil, queue, seq, &h)
		queue2, seq2, h2, err := DecodeHeader(again)
		if err != nil || queue2 != queue || seq2 != seq || !bytes.Equal(AppendHeader(nil, queue2, seq2, &h2), again) {
			t.Fatalf("%+v, read as %+v (%v)", h, h2, err)
		}
	})
}

func FuzzExample(f *testing.F) {
	row, err := AppendExample(nil, &api.RoutingExample{TaskID: api.TaskID{1}, Text: "t", Source: api.ExampleHandedBack,
		TradeID: 2, Description: "d", AgentID: "a", NotFor: []api.TradeID{3}, LearnedAt: 4}, []float32{1, 0})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(row)
	f.Fuzz(func(t *testing.T, b []byte) {
		e, vector, err := DecodeExample(b)
		if err != nil {
			return
		}
		again, _ := AppendExample(nil, &e, vector)
		e2, vector2, err := DecodeExample(again)
		if third, _ := AppendExample(nil, &e2, vector2); err != nil || !bytes.Equal(third, again) {
			t.Fatalf("%+v, read as %+v (%v)", e, e2, err)
		}
	})
}

func FuzzSubmit(f *testing.F) {
	n := fullTask()
	c := Submit{Queue: "q", Config: []byte(`{}`), Tasks: []Submission{{ID: [16]byte{1}, Key: [16]byte{2},
		Fingerprint: 3, Body: AppendBody(nil, &n)}}}
	f.Add(c.Append(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		r := binary.Reader{Rest: b}
		c := ReadSubmit(&r)
		if r.End() != nil {
			return
		}
		again := c.Append(nil)
		r = binary.Reader{Rest: again}
		d := ReadSubmit(&r)
		if err := r.End(); err != nil || !bytes.Equal(d.Append(nil), again) {
			t.Fatalf("%+v, read as %+v (%v)", c, d, err)
		}
	})
}

func FuzzGrant(f *testing.F) {
	g := Grant{Agent: "a", Leases: []Granted{{ID: [16]byte{1}, LeaseSeconds: 2, Decision: []byte(`{}`)}, {}}}
	f.Add(g.Append(nil)[1:])
	f.Fuzz(func(t *testing.T, b []byte) {
		r := binary.Reader{Rest: b}
		g := ReadGrant(&r)
		if r.End() != nil {
			return
		}
		again := g.Append(nil)[1:]
		r = binary.Reader{Rest: again}
		h := ReadGrant(&r)
		if err := r.End(); err != nil || !bytes.Equal(h.Append(nil)[1:], again) {
			t.Fatalf("%+v, read as %+v (%v)", g, h, err)
		}
	})
}

func FuzzCalls(f *testing.F) {
	n := fullTask()
	calls := []Call{
		{TaskCall: api.TaskCall{Kind: api.CallComplete, ID: api.TaskID{1}, LeaseID: 2, Result: []byte(`1`)},
			Writes:  logentry.EffectWrites{Own: []byte("w")},
			Submits: []Submit{{Queue: "q", Tasks: []Submission{{Body: AppendBody(nil, &n)}}}}},
		{TaskCall: api.TaskCall{Kind: api.CallComplete},
			Writes: logentry.EffectWrites{Outbox: []logentry.OutboxMessage{{ID: logentry.MessageID{1}, To: 2,
				Writes: []byte("w")}, {}}}},
		{TaskCall: api.TaskCall{Kind: api.CallFail, Final: true, RetryAfterMS: 3,
			Error: api.TaskError{Code: "c", Message: "m"}}},
		{TaskCall: api.TaskCall{Kind: api.CallRelease}},
		{TaskCall: api.TaskCall{Kind: api.CallRelease, NotForMe: true}},
		{TaskCall: api.TaskCall{Kind: api.CallHeartbeat, Extend: 4, Progress: []byte(`1`)}},
		{TaskCall: api.TaskCall{Kind: api.CallRequestInput, Request: []byte(`1`)}},
	}
	f.Add(AppendCalls(nil, calls)[1:])
	f.Fuzz(func(t *testing.T, b []byte) {
		r := binary.Reader{Rest: b}
		calls := ReadCalls(&r)
		if r.End() != nil {
			return
		}
		again := AppendCalls(nil, calls)[1:]
		r = binary.Reader{Rest: again}
		read := ReadCalls(&r)
		if err := r.End(); err != nil || !bytes.Equal(AppendCalls(nil, read)[1:], again) {
			t.Fatalf("%+v, read as %+v (%v)", calls, read, err)
		}
	})
}

func FuzzPutState(f *testing.F) {
	f.Add((&PutState{Key: "k", ContentType: "x/y", TTLMillis: 1, IfVersion: new(uint64(2)), Value: []byte("v")}).Append()[1:])
	f.Fuzz(func(t *testing.T, b []byte) {
		r := binary.Reader{Rest: b}
		p := ReadPutState(&r)
		if r.End() != nil {
			return
		}
		again := p.Append()[1:]
		r = binary.Reader{Rest: again}
		read := ReadPutState(&r)
		if err := r.End(); err != nil || !bytes.Equal(read.Append()[1:], again) {
			t.Fatalf("%+v, read as %+v (%v)", p, read, err)
		}
	})
}

func FuzzWriteStates(f *testing.F) {
	f.Add(AppendWriteStates([]StateChange{{PutState: PutState{Key: "k", ContentType: "x/y", IfVersion: new(uint64(2)), Value: []byte("v")}},
		{Delete: true, PutState: PutState{Key: "l"}}})[1:])
	f.Fuzz(func(t *testing.T, b []byte) {
		r := binary.Reader{Rest: b}
		changes := ReadWriteStates(&r)
		if r.End() != nil {
			return
		}
		again := AppendWriteStates(changes)[1:]
		r = binary.Reader{Rest: again}
		read := ReadWriteStates(&r)
		if err := r.End(); err != nil || !bytes.Equal(AppendWriteStates(read)[1:], again) {
			t.Fatalf("%+v, read as %+v (%v)", changes, read, err)
		}
	})
}

func FuzzState(f *testing.F) {
	f.Add(AppendState(nil, &api.State{Version: 1, UpdatedAt: 2, ExpiresAt: 3, ContentType: "x/y"}, 4, 1))
	f.Fuzz(func(t *testing.T, b []byte) {
		st, size, chunks, err := DecodeState("k", b)
		if err != nil {
			return
		}
		again := AppendState(nil, &st, size, chunks)
		st, size, chunks, err = DecodeState("k", again)
		if err != nil || !bytes.Equal(AppendState(nil, &st, size, chunks), again) {
			t.Fatalf("%+v, encoded as %q, cannot be read (%v)", st, again, err)
		}
	})
}
