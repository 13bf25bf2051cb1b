package main

import (
	"errors"
	"log/slog"
	"time"

	"github.com/vectord/vectord/memory"
	"github.com/vectord/vectord/models/llm"
)

// llmFlags configure the language model that finds memories in conversations.
type llmFlags struct {
	URL     string        `help:"Endpoint with OpenAI's chat API whose model finds memories in conversations, such as http://127.0.0.1:11434/v1/chat/completions." name:"llm-url" setting:"" placeholder:"URL"`
	Model   string        `help:"Name of that model." name:"llm-model" setting:"" placeholder:"MODEL"`
	Key     string        `help:"Key for that endpoint." name:"llm-key" setting:"" placeholder:"KEY"`
	KeyFile string        `help:"File with that key in its first line." name:"llm-key-file" setting:"" placeholder:"FILE"`
	Timeout time.Duration `help:"How long one call of that model may take, up to 1h; default: 10m." name:"llm-timeout" setting:"" placeholder:"DURATION"`
}

// finder returns the configured model, or nil if there is none.
func (f *llmFlags) finder(logger *slog.Logger) (memory.Finder, error) {
	key, err := readSecret("llm-key", f.Key, f.KeyFile)
	switch {
	case err != nil:
		return nil, err
	case f.URL != "" && f.Model == "":
		return nil, errors.New("--llm-url needs --llm-model")
	case f.URL != "":
		return llm.NewFinder(llm.FinderOptions{URL: f.URL, Model: f.Model, Key: key, Timeout: f.Timeout, Logger: logger})
	case f.Model != "" || key != "" || f.Timeout != 0:
		return nil, errors.New("--llm-model, --llm-key and --llm-timeout require --llm-url")
	}
	return nil, nil
}
