package affinity

import (
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// phrasesMax bounds how many phrases of an agent get their own vector.
const phrasesMax = 64

var (
	// phraseEnd matches what separates phrases. A dot within a word, as in main.go, does not
	// separate phrases. "And" does, in English, German and Chinese.
	phraseEnd = regexp.MustCompile(`[:,;!?()\n，、；：。]|\.(\s|$)| and | und |和`)
	// fillers separate phrases too, because they name no work.
	fillers = strings.NewReplacer("e.g.", ",", "i.e.", ",", "etc.", ",")
)

// Phrases returns a list for each text: the text, followed by the phrases in it.
//
// An agent's sentence often lists different kinds of work: "Bookkeeper for invoices, taxes and
// expenses". The vector of the whole sentence lies between the vectors of these kinds of work,
// while a request is about one of them.
//
// If the texts have more than phrasesMax phrases, neighbours in the longest lists are joined. So
// each further phrase costs a little precision, and no kind of work is lost.
func Phrases(texts []string) [][]string {
	parts, counts, total := make([][]string, len(texts)), make([]int, len(texts)), 0
	for i, text := range texts {
		for _, part := range phraseEnd.Split(fillers.Replace(text), -1) {
			if strings.ContainsFunc(part, func(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) }) {
				parts[i] = append(parts[i], strings.TrimSpace(part))
			}
		}
		if len(parts[i]) > 1 {
			counts[i] = min(len(parts[i]), phrasesMax)
			total += counts[i]
		}
	}
	for ; total > phrasesMax; total-- {
		counts[slices.Index(counts, slices.Max(counts))]--
	}
	all := make([][]string, len(texts))
	for i, text := range texts {
		all[i] = []string{text}
		for j, n := 0, len(parts[i]); j < counts[i]; j++ {
			all[i] = append(all[i], strings.Join(parts[i][j*n/counts[i]:(j+1)*n/counts[i]], ", "))
		}
	}
	return all
}

// VagueRequests say nothing about the kind of work, so no agent should be nearer to them than
// others. Blend needs their vectors.
var VagueRequests = []string{"Can you help me?", "I have a question.", "It does not work.", "What should I do?",
	"Who can do this for me?", "I need this today.", "How much does it cost?", "When will it be ready?",
	"There is a problem.", "Please call me back.", "I do not understand this.", "Where can I find it?"}

// Blend returns the vectors of an agent. texts is a result of Phrases, and vectors
// has a vector for each element of its lists, in the same order. vague has the
// vectors of VagueRequests.
//
// A task is compared with the nearest of an agent's vectors. So a single vague phrase, or one
// unusual text, could attract the tasks of other agents. Therefore, each result is the mean of
// three directions: the element's own, that of its text, and that of the agent. In the direction of
// a text, the whole text counts as much as all its phrases together.
//
// Some agents would still attract the tasks of others, because their vectors are near to those of
// all requests. So the results are changed until all agents are equally near to vague requests.
// This follows an idea for language models (Zhao et al., Calibrate Before Use, ICML 2021).
func Blend(texts [][]string, vectors, vague [][]float32) [][]float32 {
	blended := make([][]float32, len(vectors))
	agent, at := make([]float32, SizeOf(vectors)), 0
	for _, parts := range texts {
		of := vectors[at:][:len(parts)]
		text := make([]float32, len(agent))
		add(text, of[0], 1)
		for _, phrase := range of[1:] {
			add(text, phrase, 1/float64(len(of)-1))
		}
		for _, v := range of {
			blended[at] = make([]float32, len(agent))
			add(blended[at], v, 1)
			add(blended[at], text, 1)
			at++
		}
		add(agent, text, 1)
	}
	common := make([]float32, len(agent))
	for _, v := range vague {
		add(common, v, 1)
	}
	for i, v := range blended {
		add(v, agent, 1)
		blended[i] = equalize(v, common)
	}
	return blended
}

const (
	// vagueLost is how much of the common direction a vector loses. It is less than 1, so that an
	// agent for vague requests keeps its direction.
	vagueLost = 0.98
	// vagueGiven is how much of the common direction every vector gets instead, compared with all
	// its other directions. Without it, agents would have less similarity to all tasks, and more
	// tasks would miss the min_similarity of their queue.
	vagueGiven = 0.25
)

// equalize replaces what v has in common with a direction by the same amount for all vectors. It
// returns v if one of the two has no direction.
func equalize(v, direction []float32) []float32 {
	unit, ok := Normalize(direction)
	if !ok {
		return v
	}
	var shared float64
	for i, x := range unit {
		shared += float64(v[i]) * float64(x)
	}
	add(v, unit, -vagueLost*shared)
	if equal, ok := Normalize(v); ok {
		add(equal, unit, vagueGiven)
		return equal
	}
	return v
}

// add scales v to the given length and adds it to dst. It ignores a vector without a direction.
func add(dst, v []float32, length float64) {
	unit, _ := Normalize(v)
	for i, x := range unit {
		dst[i] += float32(length * float64(x))
	}
}
