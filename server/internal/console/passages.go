package console

import (
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"

	"github.com/vectord/vectord/docs"
)

// passage is a part of a page that makes sense on its own. Its JSON is the payload of a point.
type passage struct {
	File  string   `json:"file"`  // such as docs/reference/points.md
	Title string   `json:"title"` // the nearest heading above the text
	Path  []string `json:"path"`  // all headings above the text, the title of the page first
	Text  string   `json:"text"`  // Markdown
}

const (
	// A passage collects paragraphs of its section until it has passageBytes. Shorter passages say
	// too little on their own, and longer ones mix several subjects.
	passageBytes = 500
	// A block that would make a passage longer than passageBytesMax begins a new one.
	passageBytesMax = 1500
)

// passages returns the passages of all pages, in the order of the pages' names.
func passages() ([]passage, error) {
	var all []passage
	files, err := fs.Glob(docs.Pages, "*/*.md")
	if err != nil {
		return nil, err
	}
	for _, file := range files {
		text, err := fs.ReadFile(docs.Pages, file)
		if err != nil {
			return nil, fmt.Errorf("read the page %s: %w", file, err)
		}
		all = append(all, split("docs/"+file, string(text))...)
	}
	return all, nil
}

// split divides a page in Markdown into passages.
func split(file, page string) (all []passage) {
	var path []string
	open := false // the last passage may still grow
	for _, block := range blocks(page) {
		if level := headingLevel(block); level > 0 {
			path = append(slices.Clone(path[:min(len(path), level-1)]), strings.TrimSpace(block[level:]))
			open = false
			continue
		}
		last := len(all) - 1
		if open && (len(all[last].Text) < passageBytes || isCode(block) || strings.HasSuffix(all[last].Text, ":")) &&
			len(all[last].Text)+len(block) <= passageBytesMax {
			all[last].Text += "\n\n" + block
			continue
		}
		for _, part := range rows(block) {
			p := passage{File: file, Path: path, Text: part}
			if len(path) > 0 {
				p.Title = path[len(path)-1]
			}
			all = append(all, p)
		}
		open = true
	}
	return all
}

// blocks returns the parts of a page that blank lines separate. A block of code is never divided,
// and neither is a heading joined with the text below it.
func blocks(page string) (all []string) {
	var block []string
	end := func() {
		if len(block) > 0 {
			all = append(all, strings.Join(block, "\n"))
		}
		block = nil
	}
	code := false
	for line := range strings.Lines(page) {
		line = strings.TrimRight(line, "\n")
		switch fence := strings.HasPrefix(line, "```"); {
		case fence && !code:
			end()
			block, code = append(block, line), true
		case fence:
			block, code = append(block, line), false
			end()
		case code:
			block = append(block, line)
		case line == "":
			end()
		case headingLevel(line) > 0:
			end()
			block = append(block, line)
			end()
		default:
			block = append(block, line)
		}
	}
	end()
	return all
}

func isCode(block string) bool { return strings.HasPrefix(block, "```") }

// headingLevel returns the number of # before a heading, or 0 for other blocks.
func headingLevel(block string) int {
	text := strings.TrimLeft(block, "#")
	if strings.HasPrefix(text, " ") {
		return len(block) - len(text)
	}
	return 0
}

// rows divides a long table into smaller ones with the same header. It returns other blocks as they
// are.
func rows(block string) []string {
	lines := strings.Split(block, "\n")
	if len(block) <= passageBytesMax || len(lines) < 3 || !strings.HasPrefix(lines[1], "|--") && !strings.HasPrefix(lines[1], "| --") {
		return []string{block}
	}
	header := lines[0] + "\n" + lines[1]
	var parts []string
	part := header
	for _, row := range lines[2:] {
		if part != header && len(part)+len(row) > passageBytes {
			parts, part = append(parts, part), header
		}
		part += "\n" + row
	}
	return append(parts, part)
}

var (
	codeBlocks = regexp.MustCompile("(?s)```.*?```")
	links      = regexp.MustCompile(`\]\([^)]*\)`)
	marks      = regexp.MustCompile("[*`|\\[\\]]+|-{3,}")
	spaces     = regexp.MustCompile(`\s+`)
)

// proseBytes limits the text that the sentence encoder gets, because the time for a text grows with
// its length. The first sentences usually say what a passage is about.
const proseBytes = 240

// prose returns the title and the first sentences of a passage. A sentence encoder understands
// these, but not code and marks.
func (p *passage) prose() string {
	text := codeBlocks.ReplaceAllString(p.Text, " ")
	text = marks.ReplaceAllString(links.ReplaceAllString(text, "]"), " ")
	text = strings.TrimSpace(spaces.ReplaceAllString(p.Title+": "+text, " "))
	return strings.ToValidUTF8(text[:min(len(text), proseBytes)], "")
}
