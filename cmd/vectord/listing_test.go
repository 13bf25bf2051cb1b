package main

import (
	"strings"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
)

func TestColumnsStayAligned(t *testing.T) {
	var out strings.Builder
	list := listFlags{}.listing(&session{Stdout: &out}, "NAME", "SCORE", "NOTE")
	testutil.Must(t, list.add(nil, "a", "", ""))
	testutil.Must(t, list.add(nil, "b", twoDecimals(-0.001), "bell\a"))
	testutil.Must(t, list.end(""))
	if want := "NAME  SCORE  NOTE\na\nb     0.00   bell\uFFFD\n"; out.String() != want {
		t.Errorf("got\n%swant\n%s", &out, want)
	}
}

func TestMemoryListsSayWhatTheyLeaveOut(test *testing.T) {
	t := newImportTest(test)
	t.expect(exitOK, "", "collections", "create", "memories", "--dim=256")
	t.expect(exitOK, "", "memories", "add", "tea")
	t.expect(exitOK, "", "memories", "add", "coffee")
	t.expect(exitOK, "--limit 0 lists all", "memories", "list", "--limit=1")
	t.expect(exitOK, "tea", "memories", "list", "--limit=0")
	t.expect(exitError, "has no memory 7", "memories", "show", "7")
}

func TestSharedMemoryGetsANote(test *testing.T) {
	t := newImportTest(test)
	t.expect(exitOK, "", "collections", "create", "memories", "--dim=256")
	f := func(text string, wantShared bool, flags ...string) {
		t.Helper()
		_, _, notes := invoke(test, nil, append([]string{"memories", "add", text, "--url", t.url}, flags...)...)
		recalled := ask(test, "POST", t.url+"/collections/memories/memories/recall", `{"scope":{"user_id":"bob","agent_id":"cook"}}`)

		noted, shared := strings.Contains(notes, "shared with all users"), strings.Contains(recalled, text)
		if noted != wantShared || shared != wantShared {
			t.Errorf("%q: noted %t and recalled by another user %t, want %t", flags, noted, shared, wantShared)
		}
	}
	f("Tea is free", true)
	f("Soup needs salt", true, "--agent=cook")
	f("Ada is vegan", false, "--user=ada")
	f("The oven is hot", false, "--session=1")
}
