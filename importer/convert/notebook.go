package convert

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/text"
)

// outputRunesMax is how much of a cell's output is kept, half from its beginning and half from its
// end.
const outputRunesMax = 2_000

// notebook is version 4 of Jupyter's format.
type notebook struct {
	Version int `json:"nbformat"`
	Cells   []struct {
		Type    string `json:"cell_type"`
		Source  lines  `json:"source"`
		Outputs []struct {
			Stream lines `json:"text"`
			Data   struct {
				Markdown lines `json:"text/markdown"`
				Plain    lines `json:"text/plain"`
			} `json:"data"`
			ErrorName string `json:"ename"`
			Error     string `json:"evalue"`
		} `json:"outputs"`
	} `json:"cells"`
}

// lines is a text that JSON has as a string, or as a list of its lines.
type lines string

// UnmarshalJSON implements json.Unmarshaler.
func (l *lines) UnmarshalJSON(b []byte) error {
	var list []string
	if json.Unmarshal(b, &list) != nil {
		return json.Unmarshal(b, (*string)(l))
	}
	*l = lines(strings.Join(list, ""))
	return nil
}

var (
	inlineData = regexp.MustCompile(`data:[\w/+.-]+;base64,[A-Za-z0-9+/=]+`)
	// terminalCodes matches the codes for colours and the cursor, and what a carriage return
	// overwrites.
	terminalCodes = regexp.MustCompile(`\x1b\[[0-9;?]*[A-Za-z]|(?m:^.*\r)`)
	lineEnd       = regexp.MustCompile(`\r+(\n|$)`)
)

func readNotebook(_ context.Context, data []byte) (Document, error) {
	if len(data) > unpackedBytesMax || bytes.Count(data, []byte(",")) > nodesMax {
		return Document{}, ErrTooLarge
	}
	var n notebook
	if err := json.Unmarshal(data, &n); err != nil {
		return Document{}, damaged(err)
	}
	if n.Version < 4 {
		return Document{}, errors.New("is no notebook of version 4; convert it with jupyter nbconvert --to notebook")
	}
	var parts []string
	for _, cell := range n.Cells {
		source := inlineData.ReplaceAllString(string(cell.Source), "")
		if cell.Type == "markdown" {
			source = withClosedFence(source)
		} else {
			source = fenced(source)
		}
		var output strings.Builder
		for _, o := range cell.Outputs {
			output.WriteString(string(o.Stream)) // a line of a stream may come in several outputs
			if result := cmp.Or(o.Data.Markdown, o.Data.Plain); result != "" {
				fmt.Fprintln(&output, inlineData.ReplaceAllString(string(result), ""))
			} else if o.ErrorName != "" {
				fmt.Fprintln(&output, o.ErrorName+":", o.Error)
			}
		}
		shown := terminalCodes.ReplaceAllString(lineEnd.ReplaceAllString(output.String(), "\n"), "")
		for _, part := range []string{source, fenced(shortened(shown))} {
			if text.HasWord(part) {
				parts = append(parts, strings.TrimRight(part, "\n")+"\n")
			}
		}
	}
	return Document{Text: strings.Join(parts, "\n"), Format: api.FormatMarkdown}, nil
}

func shortened(output string) string {
	runes := []rune(output)
	if len(runes) <= outputRunesMax {
		return output
	}
	return string(runes[:outputRunesMax/2]) + "\n…\n" + string(runes[len(runes)-outputRunesMax/2:])
}

var fenceLine = regexp.MustCompile("(?m)^ {0,3}(`{3,}|~{3,})([^`\n]*)$")

// withClosedFence ends an open block of code, because Jupyter renders each cell by itself.
func withClosedFence(markdown string) string {
	open := ""
	for _, m := range fenceLine.FindAllStringSubmatch(markdown, nodesMax) {
		if open == "" {
			open = m[1]
		} else if strings.HasPrefix(m[1], open) && strings.TrimSpace(m[2]) == "" {
			open = ""
		}
	}
	return markdown + "\n" + open
}

// fenced returns a block of code, so that its comments do not become headings.
func fenced(code string) string {
	longest, run := 2, 0
	for _, c := range []byte(code) {
		run++
		if c != '`' {
			run = 0
		}
		longest = max(longest, run)
	}
	fence := strings.Repeat("`", longest+1)
	return fence + "\n" + strings.Trim(code, "\n") + "\n" + fence
}
