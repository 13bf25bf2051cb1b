package main

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/models/embedding/minilm/minilmtest"
)

// TestOperators runs the commands for tasks, queues, agents and memories as an operator would.
func TestOperators(t *testing.T) {
	minilmtest.Need(t)
	url := start(t, "serve", "--data-dir", t.TempDir(), "--http", "127.0.0.1:0", "--grpc", "", "--tcp", "").url()
	c, err := client.New(url, client.Options{})
	if err != nil {
		t.Fatal(err)
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	// f runs a command and returns its output, which must match a regular expression.
	f := func(wantCode int, want string, args ...string) string {
		t.Helper()
		code, stdout, stderr := invoke(t, []string{"VECTORD_URL=" + url}, args...)
		if code != wantCode || !regexp.MustCompile("(?s)"+want).MatchString(stdout+stderr) {
			t.Errorf("vectord %q: exit code %d, want %d; output does not match %q:\n%s%s", args, code, wantCode, want, stdout, stderr)
		}
		return strings.TrimSpace(stdout)
	}
	ctx := t.Context()
	must(c.Queues().Put(ctx, "desk", api.DefaultQueueConfig()))
	must(c.Agents().Register(ctx, "ann", api.AgentConfig{Queues: []string{"desk"}, Capacity: 2}))

	f(exitOK, "^no tasks\n$", "tasks", "list")
	one := f(exitOK, "^[0-9a-f-]{36}\n$", "tasks", "submit", "desk", `{"user": 7, "to": "ada"}`, "--priority", "9")
	two := f(exitOK, "", "tasks", "submit", "desk", `"two"`, "--type", "count")
	f(exitError, "not JSON", "tasks", "submit", "desk", "{oops")
	f(exitOK, "TASK +STATUS +QUEUE +TYPE/FUNCTION.*\n"+two+" +queued +desk +count.*\n"+one+" +queued", "tasks", "list", "--queue", "desk")
	var listed api.Task
	must(json.Unmarshal([]byte(f(exitOK, "", "tasks", "list", "--where", "payload.user=7", "--json")), &listed))
	if listed.ID.String() != one {
		t.Errorf("found %s, want %s", listed.ID, one)
	}
	f(exitOK, "^TASK[^\n]*\n"+two+"[^\n]*\n$", "tasks", "list", "--limit", "1")
	f(exitError, "expected one of scheduled", "tasks", "list", "--status", "done")

	tasks, err := c.Tasks().Lease(ctx, api.LeaseRequest{AgentID: "ann"})
	must(err)
	f(exitOK, "ann +active +1 +2", "agents", "list")
	f(exitOK, "capacity +2\n.*Its tasks:.*"+one, "agents", "show", "ann")
	f(exitOK, "desk +1 +1 +0", "queues", "list")
	_, err = c.Tasks().CallOne(ctx, api.TaskCall{Kind: api.CallHeartbeat, ID: tasks[0].ID, LeaseID: tasks[0].LeaseID,
		Steps: []api.NewStep{{Name: "write"}, {Name: "stamp", StepTry: api.StepTry{Running: true}}}, Output: []api.Output{{Log: "looking for stamps"}}})
	must(err)
	f(exitOK, "stamp +function +running", "tasks", "get", one)
	_, err = c.Tasks().CallOne(ctx, api.TaskCall{Kind: api.CallFail, ID: tasks[0].ID, LeaseID: tasks[0].LeaseID, Final: true,
		Error: api.TaskError{Code: "no_stamps", Message: "none left", Traceback: "in send\nin main"}})
	must(err)
	f(exitOK, `status +failed\n.*payload +{"user":7,"to":"ada"}.*in send\nin main\n.*write +function +completed.*info +looking`,
		"tasks", "show", one)
	f(exitOK, "stamp +function +unfinished", "tasks", "show", one)
	f(exitTaskFailed, "failed", "tasks", "follow", one)
	f(exitOK, one+" +failed.*no_stamps: none left", "tasks", "list", "--status", "failed,cancelled")
	f(exitOK, "^redriven 1\n$", "tasks", "redrive", one)
	tasks, err = c.Tasks().Lease(ctx, api.LeaseRequest{AgentID: "ann"})
	must(err)
	_, err = c.Tasks().CallOne(ctx, api.TaskCall{Kind: api.CallRequestInput, ID: tasks[0].ID, LeaseID: tasks[0].LeaseID,
		Request: []byte(`"may I?"`)})
	must(err)
	f(exitOK, one+".*may I", "tasks", "list", "--status", "input_required")
	f(exitError, "the open question is from attempt 2", "tasks", "answer", one, "yes", "--attempt", "1")
	f(exitError, "not null", "tasks", "answer", one, "null")
	answer := "yes, you may" + strings.Repeat(", really", cellMax)
	f(exitOK, "^"+one+" queued\n$", "tasks", "answer", one, answer, "--attempt", "2", "--by", "bob")
	f(exitOK, `Answer to "question of attempt 2":\nquestion +may I\?\nanswer +`+answer+`\nclaimed_by +bob\n\n`, "tasks", "show", one)
	f(exitError, "", "tasks", "answer", one, "again")
	f(exitOK, "^"+one+" queued\n$", "tasks", "send", one, "hurry up", "--topic", "user")
	f(exitError, "has no step", "tasks", "rerun", one, "absent")
	f(exitOK, "^"+one+" queued\n$", "tasks", "rerun", one, "question of attempt 2")
	f(exitError, "is queued, only failed tasks", "tasks", "retry", one)
	tasks, err = c.Tasks().Lease(ctx, api.LeaseRequest{AgentID: "ann"})
	must(err)
	_, err = c.Tasks().CallOne(ctx, api.TaskCall{Kind: api.CallRelease, ID: tasks[0].ID, LeaseID: tasks[0].LeaseID,
		Park: true, Error: api.TaskError{Code: "misfit", Message: "a step has changed"}})
	must(err)
	f(exitOK, "is parked: .* vectord tasks rerun", "tasks", "show", one)
	f(exitError, "is parked: .* vectord tasks rerun", "tasks", "retry", one)
	f(exitOK, "^"+one+" queued\n$", "tasks", "rerun", one)
	f(exitError, "is queued, only failed tasks", "tasks", "retry", one)
	f(exitOK, "^cancelled 1\n$", "tasks", "cancel", "--queue", "desk", "--type", "count")
	f(exitError, "cannot be deleted until", "tasks", "delete", one)
	f(exitError, "give either", "tasks", "cancel")
	f(exitUsage, "--queue: is empty", "tasks", "cancel", "--queue", "", "--status", "queued")
	f(exitError, "give either", "tasks", "cancel", one, "--queue", "desk")

	f(exitOK, "^paused\n$", "queues", "pause", "desk")
	f(exitOK, "desk .* paused\n$", "queues", "list")
	must(c.Do(ctx, "PUT", "/queues/desk", []byte(`{"max_in_flight": 3}`), nil))
	f(exitOK, "desk .* paused\n$", "queues", "list")
	f(exitOK, "^resumed\n$", "queues", "resume", "desk")
	f(exitOK, `"max_in_flight":3,"fairness"`, "queues", "show", "desk", "--json")
	f(exitOK, "^cancelled 1\n$", "tasks", "cancel", one)
	tasks, err = c.Tasks().Lease(ctx, api.LeaseRequest{AgentID: "ann"}) // it has steps, so it gets a last run
	must(err)
	_, err = c.Tasks().CallOne(ctx, api.TaskCall{Kind: api.CallFail, ID: tasks[0].ID, LeaseID: tasks[0].LeaseID,
		Final: true, Error: api.TaskError{Code: api.ErrorCancelled}})
	must(err)
	f(exitOK, "^drained\n$", "agents", "drain", "ann", "--wait")
	f(exitOK, "ann +draining", "agents", "list")
	f(exitOK, "^deleted 1\n$", "tasks", "delete", "--with-run", one)

	must(c.Do(ctx, "PUT", "/collections/notes", []byte(`{"vectors": {"size": 384, "distance": "Cosine"}}`), nil))
	_, err = c.Memories().Store(ctx, "notes", []api.Memory{{Text: "likes trains", Scope: api.MemoryScope{UserID: "ada"}},
		{Text: "allergic to peanuts", Scope: api.MemoryScope{UserID: "bob"}}}, nil, api.WriteOptions{})
	must(err)
	f(exitOK, "trains.*ada\n", "memories", "list", "-c", "notes", "--user", "ada")
	f(exitUsage, "--user: is empty", "memories", "list", "-c", "notes", "--user", "")
	id, _, _ := strings.Cut(strings.Split(f(exitOK, "peanuts.*trains", "memories", "search", "-c", "notes", "what food is dangerous?"), "\n")[1], " ")
	f(exitOK, id+"\ntext +allergic", "memories", "show", "-c", "notes", id)
	f(exitOK, "^forgotten 1\n$", "memories", "forget", "-c", "notes", id)
	f(exitError, "x.* is not a valid point ID", "memories", "forget", "-c", "notes", "x")
}

// TestCompletion lets the shells that are installed complete a command.
func TestCompletion(t *testing.T) {
	code, script, _ := invoke(t, nil, "completion", "bash")
	if code != exitOK || !strings.Contains(script, "complete ") {
		t.Fatalf("exit code %d: %s", code, script)
	}
	for line, want := range map[string]string{"tasks red": "redrive", "he": "help", "help tasks red": "redrive"} {
		cmd := exec.Command(os.Args[0])
		cmd.Env = []string{runAsProgram + "=1", "COMP_LINE=vectord " + line}
		if out, err := cmd.Output(); err != nil || string(bytes.TrimSpace(out)) != want {
			t.Errorf("completed %q to %q: %v", line, out, err)
		}
	}
}

func TestShowListsAttempts(test *testing.T) {
	t := newImportTest(test)
	t.call("POST", "/queues/q/tasks", `{}`)
	path, held := t.lease("q")
	t.call("POST", path+"/fail", held+`,"error":{"code":"no_paper","message":"the tray is empty"}}`)
	t.expect(exitOK, "failed   no_paper: the tray is empty", "tasks", "show", strings.TrimPrefix(path, "/tasks/"))
}
