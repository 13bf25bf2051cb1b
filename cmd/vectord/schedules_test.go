package main

import (
	"strings"
	"testing"
)

func TestSchedules(test *testing.T) {
	t := newImportTest(test)
	f := func(code int, want string, args ...string) {
		t.Helper()
		t.expect(code, want, append([]string{"schedules"}, args...)...)
	}
	f(exitUsage, "either --cron or --every", "set", "s", "q")
	f(exitUsage, "whole seconds", "set", "s", "q", "--every=1500ms")
	f(exitError, "not JSON", "set", "s", "q", "sales", "--every=1h")
	f(exitError, "cron", "set", "s", "q", "--cron=daily at nine")
	f(exitOK, "no schedules", "list")

	f(exitOK, "next run in ", "set", "sales report", "q", `{"n":1}`, "--cron=0 9 * * MON", "--time-zone=Europe/Berlin", "--type=sales")
	f(exitOK, "sales report  q      0 9 * * MON Europe/Berlin  in ", "list")
	f(exitOK, `  {"payload":{"n":1},"type":"sales"}`, "show", "sales report")
	f(exitOK, "paused", "set", "sales report", "q", "--every=1h", "--paused")
	f(exitOK, "deleted", "delete", "sales report")
	f(exitError, "no schedule", "delete", "sales report")
	f(exitError, "no schedule", "pause", "sales report")
}

func TestPauseKeepsASchedule(test *testing.T) {
	t := newImportTest(test)
	t.call("PUT", "/schedules/s", `{"queue":"q","every_seconds":5400,"missed":"all",
		"task":{"payload":9007199254740993,"priority":0,"max_attempts":2,"tags":["gpu"]}}`)
	read := func() string {
		_, afterVersion, _ := strings.Cut(ask(test, "GET", t.url+"/schedules/s", ""), `"schedule"`)
		return afterVersion
	}
	before := read()
	t.expect(exitOK, "paused", "schedules", "pause", "s")
	t.expect(exitOK, "every 1h30m  paused", "schedules", "list")
	t.expect(exitOK, "next run in", "schedules", "resume", "s")
	if after := read(); after != before || before == "" {
		t.Errorf("the schedule was %s, and is %s", before, after)
	}
}
