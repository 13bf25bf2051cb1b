package main

import (
	"os"

	"github.com/vectord/vectord/importer/upload"
)

// convertCmd is the process in which a server reads an uploaded file.
type convertCmd struct{}

// Run reads the file.
func (convertCmd) Run(s *session) error {
	return upload.Serve(s.Ctx, s.Stdin, os.Stdout) // s.Stdout would replace some characters of the text
}

// converterCommand returns the command line of convertCmd.
func converterCommand() ([]string, error) {
	// On Linux, this path stays valid when an upgrade or a build replaces the program's file.
	program := "/proc/self/exe"
	_, err := os.Stat(program)
	if err != nil {
		program, err = os.Executable()
	}
	return []string{program, "convert-upload"}, err
}
