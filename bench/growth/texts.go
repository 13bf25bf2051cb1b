package growth

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer/folder"
)

// Texts are the documents of a folder, and the sentences in them. Both are in a fixed random order,
// so each size gets the same mix. Texts is safe for concurrent use.
type Texts struct {
	documents []api.NewDocument
	sentences []string
}

const (
	textsBytesMax = 2 << 30 // because all texts are in memory
	questionWords = 6
)

// sentence matches 40 to 200 characters of plain prose.
var sentence = regexp.MustCompile(`[A-Za-z][A-Za-z ,']{38,198}[a-z]`)

// ReadTexts reads the documents below a folder, as vectord import --all does.
func ReadTexts(ctx context.Context, dir string) (t *Texts, err error) {
	var reader folder.Reader
	defer func() { err = errors.Join(err, reader.Close()) }()

	t = new(Texts)
	bytes := 0
	for _, f := range (folder.Selection{All: true}).List(dir, "texts") {
		if f.Err != nil {
			return nil, f.Err
		}
		if f.Skip != "" {
			continue
		}

		d, err := reader.Read(ctx, f)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", f.Path, err)
		}
		text := d.Text + strings.Join(d.Pages, "\n\n")
		if bytes += len(text); bytes > textsBytesMax {
			return nil, fmt.Errorf("%s has more than %d bytes of text", dir, textsBytesMax)
		}
		t.documents = append(t.documents, api.NewDocument{Name: f.Name, Text: text, Format: d.Format})
	}

	shuffle(t.documents)
	for i := range t.documents {
		t.documents[i].Metadata = fmt.Appendf(nil, `{"team":%q}`, teamOf(i))
	}

	t.sentences = sentencesOf(t.documents)
	if len(t.sentences) == 0 {
		return nil, fmt.Errorf("%s has no documents with English sentences", dir)
	}
	return t, nil
}

// sentencesOf returns the different sentences of some documents.
func sentencesOf(documents []api.NewDocument) (sentences []string) {
	seen := map[string]bool{}
	for _, d := range documents {
		oneLine := strings.Join(strings.Fields(d.Text), " ")
		for _, s := range sentence.FindAllString(oneLine, -1) {
			if !seen[s] {
				seen[s] = true
				sentences = append(sentences, s)
			}
		}
	}

	shuffle(sentences)
	return sentences
}

func shuffle[T any](s []T) {
	rand.New(rand.NewPCG(1, 1)).Shuffle(len(s), func(i, j int) { s[i], s[j] = s[j], s[i] })
}

func teamOf(document int) string { return fmt.Sprint("team-", document%teams) }

func bytesOf(documents []api.NewDocument) (bytes int) {
	for _, d := range documents {
		bytes += len(d.Text)
	}
	return bytes
}

// memory returns the memory with a number. One memory follows the other after a minute.
func (t *Texts) memory(i int) api.Memory {
	created := time.Date(2024, time.January, 1, 0, i, 0, 0, time.UTC)
	m := api.Memory{
		Text:    t.sentences[i%len(t.sentences)],
		Scope:   api.MemoryScope{UserID: user},
		Created: api.Datetime(created.UnixMicro()),
	}

	if i%memoriesByFact != 0 {
		m.Kind = api.MemoryMessage
		m.Role = []string{api.RoleAssistant, api.RoleUser}[i%2]
		m.Scope.SessionID = fmt.Sprint("session-", i/sessionTurns)
	}
	return m
}

// question returns the question with a number. It is the beginning of a sentence. The questions
// come from the last sentences, and the memories from the first.
func (t *Texts) question(i int) string {
	words := strings.Fields(t.sentences[len(t.sentences)-1-i%len(t.sentences)])
	return strings.Join(words[:min(len(words), questionWords)], " ")
}
