package affinity

import (
	"cmp"
	"context"
	"math"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/viterin/vek/vek32"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/internal/text"
)

// This file splits a long request into parts. People paste mails and logs around one sentence that
// asks for something, and one vector of all that says nothing about this sentence.
//
// A task keeps the vectors of all its parts. Which one is the best depends on the agents, and these
// may come later, or hand the task back.

const (
	// A text of up to partBytesMax bytes, or about 50 words, is not split. That would take twice the
	// time, and gain nothing. No sentence of a longer text has more.
	partBytesMax = 300
	// A text of up to wholeBytesMax bytes is one of its own parts, because all its sentences may ask
	// for the same.
	wholeBytesMax = 600
	// sentenceWordsMin leaves out list markers and signatures.
	sentenceWordsMin = 2

	// SentencesMax is how many sentences of a request are embedded.
	SentencesMax = 32
	// sentencesAtEnds is how many of them come from each end of the text, whatever their words are.
	sentencesAtEnds = 4

	// A line of at least wrappedBytesMin bytes may have been wrapped by a mail program.
	wrappedBytesMin = 50
)

// Reading has the vectors of a request.
type Reading struct {
	Vector []float32 // of length 1; for a long text, the mean of its parts
	Parts  string    // encoded by appendPart; empty: the text is short
}

// Part is a part of a request, or all of it.
type Part struct {
	Text   string
	Vector []float32 // of length 1
}

// span is a range of bytes in a text.
type span struct{ from, to int }

func (s span) of(text string) string { return text[s.from:s.to] }

// Vocabulary returns how much a text has in common with the words of some agents.
type Vocabulary func(text string) float32

// Read embeds the texts of requests. If text i has more than SentencesMax sentences, it prefers
// those for which vocabularyOf(i) is highest.
func Read(ctx context.Context, texts []string, size int, embed Embed, vocabularyOf func(i int) Vocabulary) ([]Reading, error) {
	spans := make([][]span, len(texts))
	var inputs []string
	for i, s := range texts {
		spans[i] = partsOf(s, func() Vocabulary { return vocabularyOf(i) })
		for _, part := range spans[i] {
			inputs = append(inputs, part.of(s))
		}
	}

	vectors, err := embed(ctx, inputs, size, true)
	if err != nil {
		return nil, err
	}

	readings := make([]Reading, len(texts))
	for i, s := range texts {
		n := len(spans[i])
		readings[i], vectors = newReading(s, spans[i], vectors[:n]), vectors[n:]
	}
	return readings, nil
}

// ReadEach is like Read, but a text that the model refuses gets a Reading without a vector.
func ReadEach(ctx context.Context, texts []string, size int, embed Embed, vocabularyOf func(i int) Vocabulary) ([]Reading, error) {
	return skipRefused(len(texts), func(from, to int) ([]Reading, error) {
		return Read(ctx, texts[from:to], size, embed, func(i int) Vocabulary { return vocabularyOf(from + i) })
	})
}

// skipRefused returns the results of embed for n texts. If the model refuses them, it embeds them
// one by one, and a refused text gets the zero value.
func skipRefused[T any](n int, embed func(from, to int) ([]T, error)) ([]T, error) {
	if n == 0 {
		return nil, nil
	}
	all, err := embed(0, n)
	if api.KindOf(err) != api.KindUnprocessable {
		return all, err
	}

	all = make([]T, n)
	if n == 1 {
		return all, nil
	}
	for i := range all {
		one, err := embed(i, i+1)
		if api.KindOf(err) == api.KindUnprocessable {
			continue
		}
		if err != nil {
			return nil, err
		}
		all[i] = one[0]
	}
	return all, nil
}

// Splits reports whether Read splits a text, and whether it then leaves out some sentences.
func Splits(s string) (splits, skips bool) {
	if len(s) <= partBytesMax {
		return false, false
	}
	n := len(sentencesOf(s))
	return n > 0, n > SentencesMax
}

func newReading(s string, spans []span, vectors [][]float32) (r Reading) {
	if whole := (span{0, len(s)}); len(spans) == 1 && spans[0] == whole {
		r.Vector, _ = Normalize(vectors[0])
		return r
	}

	var encoded []byte
	mean := make([]float32, SizeOf(vectors))
	for i, v := range vectors {
		if unit, ok := Normalize(v); ok {
			encoded = appendPart(encoded, spans[i], unit)
			vek32.Add_Inplace(mean, unit)
		}
	}
	r.Vector, _ = Normalize(mean)
	r.Parts = string(encoded)
	return r
}

// appendPart appends the range of a part, and its vector with one byte for each component.
func appendPart(dst []byte, s span, unit []float32) []byte {
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, s.from), s.to)
	reach, _ := measure(unit)
	for _, x := range unit {
		dst = append(dst, byte(int8(math.Round(float64(x/reach*codeLimit)))))
	}
	return dst
}

// decode returns the parts of the text from which a Reading was made. Parts that are damaged leave
// only the whole text.
func (r Reading) decode(s string) []Part {
	var parts []Part
	for rest := (binary.Reader{Rest: []byte(r.Parts)}); len(rest.Rest) > 0; {
		from, to := rest.Int(), rest.Int()
		if rest.Err != nil || from < 0 || from > to || to > len(s) || len(rest.Rest) < len(r.Vector) {
			return []Part{{s, r.Vector}}
		}

		v := make([]float32, len(r.Vector))
		for i := range v {
			v[i] = float32(int8(rest.Rest[i]))
		}
		rest.Rest = rest.Rest[len(v):]

		if length := math.Sqrt(-float64(dotDistance(v, v))); length > 0 {
			vek32.DivNumber_Inplace(v, float32(length))
			parts = append(parts, Part{s[from:to], v})
		}
	}

	if len(parts) == 0 {
		return []Part{{s, r.Vector}}
	}
	return parts
}

// partsOf returns the parts of a request that get a vector.
func partsOf(s string, vocabulary func() Vocabulary) []span {
	whole := span{0, len(s)}
	if len(s) <= partBytesMax {
		return []span{whole}
	}

	parts := sentencesOf(s)
	if len(parts) > SentencesMax {
		parts = mostPromising(s, parts, vocabulary())
	}
	if len(s) <= wholeBytesMax || len(parts) == 0 {
		parts = append(parts, whole)
	}
	return parts
}

// mostPromising returns SentencesMax sentences: some from both ends, where most people ask, and
// then those with the words of agents.
func mostPromising(s string, sentences []span, vocabulary Vocabulary) []span {
	type rated struct {
		span
		words   float32
		fromEnd int
	}

	all := make([]rated, len(sentences))
	for i, sentence := range sentences {
		all[i] = rated{span: sentence, words: math.MaxFloat32, fromEnd: min(i, len(sentences)-1-i)}
		if all[i].fromEnd >= sentencesAtEnds {
			all[i].words = vocabulary(sentence.of(s))
		}
	}
	slices.SortStableFunc(all, func(a, b rated) int {
		return cmp.Or(cmp.Compare(b.words, a.words), cmp.Compare(a.fromEnd, b.fromEnd))
	})

	chosen := make([]span, SentencesMax)
	for i := range chosen {
		chosen[i] = all[i].span
	}
	return chosen
}

// sentenceEnd matches the end of a sentence or a line, or the comma and the next key in JSON.
var sentenceEnd = regexp.MustCompile(`[.!?]["')\]]*\s|[。！？।\n]|, ?"[\w.-]{1,64}":`)

// sentencesOf returns the sentences of a text. If several differ only in their numbers, as the
// lines of a log do, it returns only the first.
func sentencesOf(s string) (sentences []span) {
	seen := map[string]bool{}
	add := func(from, to int) {
		for from < to {
			piece := trimmed(s, span{from, pieceEnd(s, from, to)})
			from = pieceEnd(s, from, to)

			shape := strings.Map(withoutDigits, piece.of(s))
			if isSentence(shape) && !seen[shape] {
				seen[shape] = true
				sentences = append(sentences, piece)
			}
		}
	}

	start := 0
	for _, end := range sentenceEnd.FindAllStringIndex(s, -1) {
		if s[end[0]] == ',' { // the key belongs to the next sentence
			end[1] = end[0] + 1
		}
		if !isWrapped(s, end[0]) {
			add(start, end[1])
			start = end[1]
		}
	}
	add(start, len(s))
	return sentences
}

// isWrapped reports whether a line ends at an offset, and its sentence goes on in the next one.
func isWrapped(s string, at int) bool {
	if s[at] != '\n' {
		return false
	}
	lineBytes := at - strings.LastIndexByte(s[:at], '\n') - 1
	next, _ := utf8.DecodeRuneInString(s[at+1:])
	return lineBytes >= wrappedBytesMin && unicode.IsLower(next)
}

// pieceEnd returns where the next piece of a sentence ends. A sentence that is too long for a part
// is cut between words, if it has any.
func pieceEnd(s string, from, to int) int {
	end := from + partBytesMax
	if end >= to {
		return to
	}
	if space := strings.LastIndexAny(s[from:end], " \n"); space > partBytesMax/2 {
		return from + space + 1
	}

	for back := 1; back < utf8.UTFMax && !utf8.RuneStart(s[end]); back++ {
		end--
	}
	return end
}

func trimmed(s string, part span) span {
	rest := strings.TrimLeftFunc(part.of(s), unicode.IsSpace)
	from := part.to - len(rest)
	return span{from, from + len(strings.TrimRightFunc(rest, unicode.IsSpace))}
}

func withoutDigits(r rune) rune {
	if unicode.IsDigit(r) {
		return -1
	}
	return r
}

// isSentence reports whether a text has enough words. The parts of an identifier count, and so do
// the letters of scripts without spaces.
func isSentence(s string) bool {
	if strings.Count(s, " ") >= sentenceWordsMin {
		return text.HasWord(s)
	}

	words := 0
	for range text.Terms(s) {
		if words++; words == sentenceWordsMin {
			return true
		}
	}
	return false
}
