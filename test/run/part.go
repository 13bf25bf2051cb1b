package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// logDir contains the output of the last run.
const logDir = ".cache/test"

// part is a command that runs tests.
type part struct {
	name    string
	command []string
	env     []string
	needs   string // program without which the part is skipped
	// read reads the results from the output of the command and adds them to the report.
	read func(p part, stdout io.Reader, r *report) error
}

// run runs the part and adds its results to the report.
func (p part) run(ctx context.Context, r *report) {
	if _, err := exec.LookPath(p.needs); p.needs != "" && err != nil {
		r.add(p.skippedAll(fmt.Sprintf("%s is not installed; Debian: apt-get install %[1]s", p.needs)))
		return
	}
	begin := time.Now()
	if err := p.try(ctx, r); err != nil && ctx.Err() == nil && !r.hasFailure(p.name) {
		r.add(result{part: p.name, test: strings.Join(p.command, " "), outcome: failed, output: err.Error(),
			repeat: p.repeat()})
	}
	r.took(p.name, time.Since(begin))
	r.say("%s ended", p.name)
}

// try returns an error if the command fails or if its results cannot be read.
func (p part) try(ctx context.Context, r *report) error {
	log, err := os.Create(p.file("log"))
	if err != nil {
		return err
	}
	defer log.Close()
	if err := os.Remove(p.file("xml")); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err // a file from an earlier run would be read as the result of this one
	}
	binary, err := filepath.Abs("bin/vectord")
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, p.command[0], p.command[1:]...)
	cmd.Env = slices.Concat(os.Environ(), []string{"TEST_SERVER=" + binary, "TEST_REPORT=" + p.file("xml")}, p.env)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.Stderr = log
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	readErr := p.read(p, io.TeeReader(stdout, log), r)
	_, drainErr := io.Copy(log, stdout) // the rest, if read has failed
	err = cmd.Wait()
	if state := cmd.ProcessState; state != nil {
		r.used(p.name, state.UserTime()+state.SystemTime())
	}
	if err != nil {
		return fmt.Errorf("%w\n%s", err, tail(p.file("log")))
	}
	return errors.Join(readErr, drainErr)
}

// file returns the path of a file with the results of the last run of the part.
func (p part) file(kind string) string {
	path, err := filepath.Abs(filepath.Join(logDir, p.name+"."+kind))
	if err != nil {
		panic(err) // the working directory no longer exists
	}
	return path
}

// repeat returns the command that repeats the part. args choose single tests.
func (p part) repeat(args ...string) string {
	words := slices.Concat(p.env, p.command, args)
	for i, word := range words {
		if strings.Contains(word, " ") {
			words[i] = "'" + word + "'"
		}
	}
	return strings.Join(words, " ")
}

// tail returns the last lines of a file.
func tail(path string) string {
	data, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(data)), "\n")
	return strings.Join(lines[max(0, len(lines)-tailLines):], "\n")
}

const tailLines = 60
