package text

import (
	"embed"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/blevesearch/snowballstem"
	"github.com/blevesearch/snowballstem/arabic"
	"github.com/blevesearch/snowballstem/danish"
	"github.com/blevesearch/snowballstem/dutch"
	"github.com/blevesearch/snowballstem/english"
	"github.com/blevesearch/snowballstem/finnish"
	"github.com/blevesearch/snowballstem/french"
	"github.com/blevesearch/snowballstem/german"
	"github.com/blevesearch/snowballstem/hungarian"
	"github.com/blevesearch/snowballstem/italian"
	"github.com/blevesearch/snowballstem/norwegian"
	"github.com/blevesearch/snowballstem/portuguese"
	"github.com/blevesearch/snowballstem/romanian"
	"github.com/blevesearch/snowballstem/russian"
	"github.com/blevesearch/snowballstem/spanish"
	"github.com/blevesearch/snowballstem/swedish"
	"github.com/blevesearch/snowballstem/tamil"
	"github.com/blevesearch/snowballstem/turkish"
)

// stemmers maps languages to their Snowball stemmers.
var stemmers = map[string]func(*snowballstem.Env) bool{
	"arabic": arabic.Stem, "danish": danish.Stem, "dutch": dutch.Stem, "english": english.Stem, "finnish": finnish.Stem,
	"french": french.Stem, "german": german.Stem, "hungarian": hungarian.Stem, "italian": italian.Stem,
	"norwegian": norwegian.Stem, "portuguese": portuguese.Stem, "romanian": romanian.Stem, "russian": russian.Stem,
	"spanish": spanish.Stem, "swedish": swedish.Stem, "tamil": tamil.Stem, "turkish": turkish.Stem,
}

// stemmersMissing lists languages for which the API has a stemmer but the Snowball library does
// not.
var stemmersMissing = []string{"armenian", "greek"}

func stemmerLanguages() []string { return slices.Sorted(maps.Keys(stemmers)) }

// languages lists the languages that have a file of stop words, sorted.
var languages = []string{"arabic", "basque", "bengali", "catalan", "chinese", "danish", "dutch",
	"english", "finnish", "french", "german", "greek", "hebrew", "hungarian", "indonesian", "italian",
	"japanese", "norwegian", "portuguese", "romanian", "russian", "slovene", "spanish", "swedish",
	"turkish"}

// languagesUnlicensed lists the languages for which the API has stop words, but no list with a
// license is known.
var languagesUnlicensed = []string{"azerbaijani", "hinglish", "kazakh", "nepali", "tajik"}

// TokensVersion is the version of the tokens that an Analyzer makes. Text indexes store it, and the
// engine builds them again if their tokens have changed since (payloadindex/earlier.go).
const TokensVersion = 2

//go:embed stopwords/*.txt
var stopwordFiles embed.FS

// stopwordList identifies the stop words of a language, normalized like the tokens.
type stopwordList struct {
	language string
	form     normalization
}

// stopwordSets caches the lists that were used. Every text in a request needs a new analyzer, and
// normalizing the longest list takes longer than processing most texts. Invariant: a set never
// changes once it is in the map.
var stopwordSets sync.Map // stopwordList → map[string]struct{}

// words returns the set of the list's words. Callers share it and must not change it.
func (l stopwordList) words() map[string]struct{} {
	if set, ok := stopwordSets.Load(l); ok {
		return set.(map[string]struct{})
	}
	file, err := stopwordFiles.ReadFile("stopwords/" + l.language + ".txt")
	if err != nil {
		panic(err) // languages contains a name without a file
	}
	n := normalizer{normalization: l.form}
	set := map[string]struct{}{}
	for w := range strings.Lines(string(file)) {
		set[n.normalize(strings.TrimSuffix(w, "\n"))] = struct{}{}
	}
	got, _ := stopwordSets.LoadOrStore(l, set)
	return got.(map[string]struct{})
}
