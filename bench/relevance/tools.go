package relevance

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/vectord/vectord/api"
)

// This file measures routing among functions that have only a name and one description. They come
// from BFCL v4 (Patil et al., "The Berkeley Function Calling Leaderboard", ICML 2025).
//
// Nothing here is random, so that bench/peers/routing.py can form the same queues and requests.

// toolSet matches bfcl-SIZE and bfcl-SIZE-SITUATION.
var toolSet = regexp.MustCompile(`^bfcl-(10|100|1000)(?:-(parameters|mail|first|middle|end|nobody))?$`)

var toolSets = family{
	usual:   []string{"bfcl-100", "bfcl-1000", "bfcl-100-mail", "bfcl-100-middle", "bfcl-100-nobody"},
	names:   "bfcl-10, bfcl-100 or bfcl-1000, and perhaps -parameters, -mail, -first, -middle, -end or -nobody",
	has:     toolSet.MatchString,
	measure: (*Bench).measureTools,
}

var bfclParts = []string{"live_multiple", "live_simple", "multiple", "simple_python"}

const (
	requestsPerTool = 2
	pastedWords     = 300 // around a request
	// From one request to the next, the pasted text moves on by pastedStride paragraphs.
	pastedStride = 37

	mailBefore = "Hello everyone,\n\nthank you for your help last week. There is something else today. "
	mailAfter  = "\n\nThere is no hurry, tomorrow would be fine.\n\nKind regards,\nRobin Doe\nPurchasing, Acme Ltd\n\n" +
		"If this mail has reached you by mistake, please let us know and do not forward it."
)

func (b *Bench) measureTools(ctx context.Context, set string) (Row, error) {
	parts := toolSet.FindStringSubmatch(set)
	size, _ := strconv.Atoi(parts[1]) // toolSet has checked it
	desks, err := readToolDesks(b.Data, size, parts[2])
	if err != nil {
		return Row{}, err
	}

	var requests []request
	var chosen []string
	for _, d := range desks {
		err := b.withTrial(ctx, d, func(t *trial) error {
			answers, err := t.ask(ctx)
			requests, chosen = append(requests, d.requests...), append(chosen, answers...)
			return err
		})
		if err != nil {
			return Row{}, err
		}
	}
	return score(requests, chosen), nil
}

// readToolDesks returns the queues of a set, each with size functions.
func readToolDesks(data string, size int, situation string) ([]desk, error) {
	box, err := readToolbox(filepath.Join(data, "bfcl"), situation == "parameters")
	if err != nil {
		return nil, err
	}
	wrap, err := wrapperFor(data, situation)
	if err != nil {
		return nil, err
	}

	names := box.names()
	if len(names) < size {
		return nil, fmt.Errorf("the data has %d functions, but the set needs %d", len(names), size)
	}

	var desks []desk
	for at := 0; at == 0 || at+size <= len(box.requests); at += size {
		d := desk{functions: map[string]api.Function{}}
		for _, name := range names[at : at+size] {
			d.functions[name] = box.functions[name]
			for _, text := range box.requests[name] {
				d.requests = append(d.requests, request{wrap(text), name})
			}
		}

		if situation == "nobody" {
			for _, other := range slices.Concat(names[at+size:], names[:at])[:min(size, len(names)-size)] {
				for _, text := range box.requests[other] {
					d.requests = append(d.requests, request{text: text})
				}
			}
		}
		desks = append(desks, d)
	}
	return desks, nil
}

// toolbox has all functions of the data, and the requests for some of them.
type toolbox struct {
	functions map[string]api.Function
	requests  map[string][]string
	described map[string]bool // the descriptions of the functions
}

// names returns the functions with requests, and then the others. Their hashes mix them.
func (box *toolbox) names() []string {
	key := func(name string) []byte {
		hash := sha256.Sum256([]byte(name))
		if len(box.requests[name]) > 0 {
			return append([]byte{0}, hash[:]...)
		}
		return append([]byte{1}, hash[:]...)
	}
	return slices.SortedFunc(maps.Keys(box.functions), func(a, b string) int { return bytes.Compare(key(a), key(b)) })
}

// bfclCase is a line of a file with questions.
type bfclCase struct {
	Turns     [][]struct{ Content string } `json:"question"`
	Functions []struct {
		Name, Description string
		Parameters        struct {
			Properties map[string]struct{ Description string }
		}
	} `json:"function"`
}

// bfclAnswer is a line of a file with answers. Each call has the name of its function as its key.
type bfclAnswer struct {
	Calls []map[string]json.RawMessage `json:"ground_truth"`
}

func readToolbox(folder string, withParameters bool) (*toolbox, error) {
	box := &toolbox{map[string]api.Function{}, map[string][]string{}, map[string]bool{}}
	for _, part := range bfclParts {
		file := "BFCL_v4_" + part + ".json"
		cases, err := readValues[bfclCase](filepath.Join(folder, file))
		if err != nil {
			return nil, err
		}
		answers, err := readValues[bfclAnswer](filepath.Join(folder, "possible_answer", file))
		if err != nil {
			return nil, err
		}
		if len(cases) != len(answers) {
			return nil, fmt.Errorf("%s: %d questions, but %d answers", file, len(cases), len(answers))
		}

		for i := range cases {
			box.addFunctions(&cases[i], withParameters)
			box.addRequest(&cases[i], answers[i])
		}
	}
	return box, nil
}

// addFunctions skips a function if its name or its description is known.
func (box *toolbox) addFunctions(c *bfclCase, withParameters bool) {
	for _, given := range c.Functions {
		if _, known := box.functions[given.Name]; known || box.described[given.Description] {
			continue
		}

		f := api.Function{Name: given.Name, Description: given.Description}
		if withParameters {
			f.Parameters = map[string]string{}
			for name, p := range given.Parameters.Properties {
				f.Parameters[name] = strings.ToValidUTF8(p.Description[:min(len(p.Description), api.MaxParameterBytes)], "")
			}
		}
		box.functions[f.Name], box.described[f.Description] = f, true
	}
}

// addRequest skips conversations, and requests that are probably not English.
func (box *toolbox) addRequest(c *bfclCase, answer bfclAnswer) {
	const messagesMax = 2 // a system prompt and the request
	if len(c.Turns) == 0 || len(c.Turns[0]) == 0 || len(c.Turns[0]) > messagesMax || len(answer.Calls) == 0 {
		return
	}
	text := c.Turns[0][len(c.Turns[0])-1].Content
	if strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII }) {
		return
	}

	for name := range answer.Calls[0] {
		_, known := box.functions[name]
		if known && len(box.requests[name]) < requestsPerTool && !slices.Contains(box.requests[name], text) {
			box.requests[name] = append(box.requests[name], text)
		}
	}
}

// wrapperFor returns the function that adds the other text of a situation to each request.
func wrapperFor(data, situation string) (func(request string) string, error) {
	if situation == "mail" {
		return func(request string) string { return mailBefore + request + mailAfter }, nil
	}
	halvesBefore, pastes := map[string]int{"first": 0, "middle": 1, "end": 2}[situation]
	if !pastes {
		return func(request string) string { return request }, nil
	}

	chat, err := readSmallTalk(data)
	if err != nil {
		return nil, err
	}

	start := 0
	return func(request string) string {
		var pasted []string
		for words := 0; words < pastedWords; {
			paragraph := chat[(start+len(pasted))%len(chat)]
			pasted = append(pasted, paragraph)
			words += max(len(strings.Fields(paragraph)), 1)
		}
		start += pastedStride
		return strings.Join(slices.Insert(pasted, len(pasted)*halvesBefore/2, request), "\n\n")
	}, nil
}

// readSmallTalk returns the turns of LoCoMo's conversations, which ask for no function.
func readSmallTalk(data string) (paragraphs []string, err error) {
	path := filepath.Join(data, "locomo10.json")
	var all []conversation
	if err := readJSON(path, &all); err != nil {
		return nil, err
	}

	for _, c := range all {
		for n := 1; c.Sessions[fmt.Sprint("session_", n)] != nil; n++ {
			var turns []struct{ Text string }
			if err := json.Unmarshal(c.Sessions[fmt.Sprint("session_", n)], &turns); err != nil {
				return nil, fmt.Errorf("%s: session %d: %w", path, n, err)
			}
			for _, turn := range turns {
				paragraphs = append(paragraphs, turn.Text)
			}
		}
	}

	if len(paragraphs) == 0 {
		return nil, fmt.Errorf("%s has no conversations", path)
	}
	return paragraphs, nil
}
