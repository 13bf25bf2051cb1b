// Package relevance decides how well a stored text answers a question.
//
// The relevance of a text is the sum of seven parts:
//
//   - Meaning: the similarity of its vector to the question's, on the Scale of the model.
//   - Words: the question's words that it has. Rare words count most, so an identifier decides. The
//     passage of a document also has the words of its headings and of the document's name. A
//     message also has its speaker's name.
//   - Date: how near its creation, or a date in it, is to a time that the question names.
//   - Neighbors: an answer often lacks the words of the question that was asked just before it. So
//     the best texts lend a share of what they match to the turns around them in their session. The
//     passages of a document do the same.
//   - Length: a long text counts with its best passage, and the best of many fits by chance. This
//     part is negative, and takes that advantage back.
//   - Speaker: the question names who has said it.
//   - Reply: an assistant's replies fit everything a little, and seldom have the answer. This
//     part is negative too.
//
// The turns of a session may be in different shards, and a word is only rare or common among the
// texts of all shards. So a search has two rounds. In the first, each shard proposes candidates and
// counts words, with the help of its Index. In the second, it returns the texts around the best
// candidates. Shards only collect Evidence, and one Ranking turns it into scores.
//
// docs/internals/decisions/memories-and-routing.md has the reasons.
package relevance

import (
	"cmp"
	"math"
	"math/bits"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/text"
)

const (
	wordsWeight   = 0.5
	dateWeight    = 0.3
	speakerWeight = 0.2
	// The text with the best words gets all of wordsWeight if they make up at least this share of
	// the question. Otherwise one accidental word would count as much as a full match.
	wordsEnough = 0.5
	// lendersMax is how many of the best texts lend to their neighbors.
	lendersMax = 16
	// reach is how many turns before and after a text are its neighbors.
	reach = 2
	// A text loses lengthWeight each time it grows by the factor e beyond one passage, and at most
	// lengthLossMax. Without that bound, a book could never be found.
	lengthWeight, lengthLossMax = 0.2, 0.2
	// A word in the name of a passage's document also adds nameShare times its weight. A name has few
	// words, which somebody has chosen to describe the whole text.
	nameShare = 1.5
	// passageLent is the share of the distance to a better neighbor that a passage gains.
	passageLent = 0.3
	// replyLoss is the share of its relevance that a reply loses.
	replyLoss = 0.4
	// A message borrows messageBorrows of what other memories do, unless it answers a question.
	messageBorrows = 0.5
	// guessedMeaningMin is about the meaning of a text that answers a question.
	guessedMeaningMin = 0.5
)

// lent has the shares that a text lends to the turns around it, in the order of the conversation.
var lent = [2*reach + 1]float64{0.2, 0.4, 0, 0.6, 0.4}

// Question is the text of a search, in the form in which shards get it.
type Question struct {
	Words   []Word // at most questionWordsMax, without duplicates
	Periods []Period
	Zone    Zone
	Model   string // has embedded the question
	Scale   Scale
}

// NewQuestion analyzes a text. Dates such as "yesterday" count from now, and days begin in its
// zone.
func NewQuestion(s string, now time.Time, model string, scale Scale) Question {
	zone := zoneAt(now)
	periods, relative := periodsOf(s, zone.local(api.Datetime(now.UnixMicro())))
	// In an older text, "yesterday" meant another day, so it is no match.
	dates := appendTerms(nil, relative)
	words := slices.DeleteFunc(questionWords(s), func(w Word) bool { return slices.Contains(dates, w) })
	return Question{Words: words, Periods: periods, Zone: zone, Model: model, Scale: scale}
}

// A WordSet has bit i set if a text has the word i of a Question.
type WordSet uint64

// Evidence is what a shard knows about how one text, or its best passage, fits a Question.
type Evidence struct {
	ID         api.PointID
	Turn       Turn
	Distance   float32 // from the question's vector, see index.DistanceFunc
	NoVector   bool    // the text has none, and Distance says nothing
	Density    float64 // only with NoVector; see Question.Density
	Words      WordSet
	Name       WordSet // those of Words that are in the name of a passage's document, or of a speaker
	Date       float64 // see api.MemoryParts
	Start, End int     // the bytes of the passage; both are 0 for a short text
	Bytes      int     // of the whole text; 0 for a short one
}

// lengthScore returns the part of the relevance that a text gets for its length. It takes at
// most the meaning, so that an identifier is still found in a text about something else.
func lengthScore(bytes int, meaning float64) float64 {
	if bytes <= text.PassageBytesMax || meaning <= 0 {
		return 0
	}
	return -min(lengthWeight*math.Log(float64(bytes)/text.PassageBytesMax), lengthLossMax, meaning)
}

// Turn is the place of a text in a conversation, or of a passage in its document.
type Turn struct {
	Session uint64 // hash of the user and the session; 0: the text is in no session
	Created api.Datetime
	Order   uint64 // orders the texts that were created at the same time
	Passage bool   // Session stands for the revision of a document, and Order is the position
	Message bool
	Reply   bool // it is a message of an assistant
	Asks    bool // it is a message that ends with a question
}

func (t Turn) compare(u Turn) int {
	return cmp.Or(cmp.Compare(t.Session, u.Session), cmp.Compare(t.Created, u.Created), cmp.Compare(t.Order, u.Order))
}

// Counts tell how rare the words of a Question are among the texts that a search may return.
type Counts struct {
	Texts   int
	Having  []int // for each word, the number of texts that have it
	Waiting int   // the number of passages that wait for a vector
}

// Round is a request to a shard. The first round has no Around, and asks for candidates.
type Round struct {
	Question
	Wanted int    // the number of candidates to find by each part of the relevance
	Around []Turn // the turns whose neighbors are wanted
	Counts Counts // of all shards; only with Around
}

// Findings are a shard's response to a Round. Only the first round has Counts.
type Findings struct {
	Counts   Counts
	Evidence []Evidence
	AsOf     uint64 // the round has seen all changes of the shard up to this log index; 0: unknown
}

// weights has the weight of each word of a Question. The weights of the best text add up to at most
// wordsWeight.
type weights []float64

// newWeights weighs words by their inverse document frequency, as BM25 does (Robertson and
// Zaragoza, "The Probabilistic Relevance Framework", 2009). Passages are short, so neither their
// length nor the repetitions of a word matter. The function best returns the highest sum that any
// text has with the given weights.
func newWeights(c Counts, best func(weights) float64) weights {
	w, all := make(weights, len(c.Having)), 0.0
	for i, n := range c.Having {
		w[i] = math.Log(1 + (float64(max(c.Texts-n, 0))+0.5)/(float64(n)+0.5))
		all += w[i]
	}
	full := max(best(w), wordsEnough*all)
	for i := range w {
		w[i] *= wordsWeight / full
	}
	return w
}

func (w weights) of(set WordSet) (sum float64) {
	for ; set != 0; set &= set - 1 {
		sum += w[bits.TrailingZeros64(uint64(set))]
	}
	return sum
}

// Ranking scores the evidence of all shards. It is for one goroutine.
type Ranking struct {
	question Question
	counts   Counts
	weights  weights
	texts    []Scored
	lenders  int // the first texts
	// meaningBest is the most meaning that a passage without a vector can get.
	meaningBest float64
}

// Scored is a text with its relevance. Parts has only the parts of the relevance.
type Scored struct {
	Evidence
	Parts api.MemoryParts
}

// Relevance returns the sum of the parts.
func (s *Scored) Relevance() float64 {
	return s.Parts.Meaning + s.Parts.Words + s.Parts.Date + s.Parts.Neighbors + s.Parts.Length + s.Parts.Speaker + s.Parts.Reply
}

// setReplyPart computes the part Reply from all others. A question that names the speaker asks for
// the reply.
func (s *Scored) setReplyPart() {
	s.Parts.Reply = 0
	if s.Turn.Reply && s.Name == 0 {
		s.Parts.Reply = -replyLoss * max(s.Relevance(), 0)
	}
}

// NewRanking scores the findings of the first round.
func NewRanking(q Question, all []Findings) *Ranking {
	r := &Ranking{question: q, counts: Counts{Having: make([]int, len(q.Words))}}
	for _, f := range all {
		r.counts.Texts += f.Counts.Texts
		r.counts.Waiting += f.Counts.Waiting
		for i, n := range f.Counts.Having {
			r.counts.Having[i] += n
		}
	}
	r.weights = newWeights(r.counts, func(w weights) (best float64) {
		for _, f := range all {
			for i := range f.Evidence {
				best = max(best, w.of(f.Evidence[i].Words))
			}
		}
		return best
	})
	r.meaningBest = (1 - q.Scale.Discount) * guessedMeaningMin
	for _, f := range all {
		for _, e := range f.Evidence {
			if !e.NoVector {
				r.meaningBest = max(r.meaningBest, q.Scale.meaning(e.Distance))
			}
		}
	}
	r.add(all)
	r.sort()
	r.lenders = min(len(r.texts), lendersMax)
	return r
}

// add scores the texts that are new.
func (r *Ranking) add(all []Findings) {
	known := make(map[api.PointID]bool, len(r.texts))
	for i := range r.texts {
		known[r.texts[i].ID] = true
	}
	for _, f := range all {
		for _, e := range f.Evidence {
			if !known[e.ID] {
				known[e.ID] = true
				r.texts = append(r.texts, Scored{e, r.partsOf(&e)})
			}
		}
	}
}

// partsOf returns the relevance of a text without its neighbors. A passage that has no vector
// competes with embedded ones, so its words and their density stand in for its meaning.
func (r *Ranking) partsOf(e *Evidence) api.MemoryParts {
	words, meaning := r.weights.of(e.Words), r.question.Scale.meaning(e.Distance)
	if e.NoVector {
		meaning = r.meaningBest * words / wordsWeight * e.Density
	}
	parts := api.MemoryParts{Meaning: meaning, Words: words, Date: e.Date, Length: lengthScore(e.Bytes, meaning)}
	if e.Turn.Passage {
		parts.Words += nameShare * r.weights.of(e.Name)
	} else if e.Name != 0 {
		parts.Speaker = speakerWeight
	}
	return parts
}

// Counts returns the counts of all shards.
func (r *Ranking) Counts() Counts { return r.counts }

func (r *Ranking) sort() {
	for i := range r.texts {
		r.texts[i].setReplyPart()
	}
	slices.SortFunc(r.texts, func(a, b Scored) int {
		return cmp.Or(cmp.Compare(b.Relevance(), a.Relevance()), a.ID.Compare(b.ID))
	})
}

// SecondRound returns the request for the neighbors of the best texts. ok is false if none of them
// is in a session.
func (r *Ranking) SecondRound() (round Round, ok bool) {
	round = Round{Question: r.question, Counts: r.counts}
	for _, s := range r.texts[:r.lenders] {
		if s.Turn.Session != 0 {
			round.Around = append(round.Around, s.Turn)
		}
	}
	return round, len(round.Around) > 0
}

// Finish adds the findings of the second round, if there was one. It returns all texts, the most
// relevant first.
func (r *Ranking) Finish(all []Findings) []Scored {
	r.add(all)
	var turns []int // indexes of r.texts, in the order of the conversations
	for i := range r.texts {
		if r.texts[i].Turn.Session != 0 {
			turns = append(turns, i)
		}
	}
	slices.SortFunc(turns, func(a, b int) int {
		return cmp.Or(r.texts[a].Turn.compare(r.texts[b].Turn), r.texts[a].ID.Compare(r.texts[b].ID))
	})
	gains := make([]float64, len(r.texts))
	for at, i := range turns {
		var loans []loan
		for from := max(at-reach, 0); from <= min(at+reach, len(turns)-1); from++ {
			if j := turns[from]; j != i && j < r.lenders && r.texts[j].Turn.Session == r.texts[i].Turn.Session {
				loans = append(loans, loan{&r.texts[j], shareLent(r.texts[j].Turn, r.texts[i].Turn, at-from)})
			}
		}
		gains[i] = r.borrowed(&r.texts[i], loans)
	}
	for i, gain := range gains {
		r.texts[i].Parts.Neighbors = gain
	}
	r.sort()
	return r.texts
}

// shareLent returns the share that one text lends to another, so many turns later.
func shareLent(from, to Turn, later int) float64 {
	answers := from.Asks && later == 1 && !to.Reply
	if to.Message && !answers {
		return messageBorrows * lent[reach+later]
	}
	return lent[reach+later]
}

// A loan is the offer of a text to lend a share of what it matches.
type loan struct {
	from  *Scored
	share float64
}

// borrowed returns what a text gains from its neighbors. For the meaning and for each word that it
// lacks, it takes the best offer. A passage only moves towards the better one of the two beside it.
func (r *Ranking) borrowed(s *Scored, loans []loan) (sum float64) {
	if s.Turn.Passage {
		for _, l := range loans {
			if a, b := s.Turn.Order, l.from.Turn.Order; a == b+1 || b == a+1 {
				sum = max(sum, passageLent*(l.from.Relevance()-s.Relevance()))
			}
		}
		return sum
	}
	slices.SortFunc(loans, func(a, b loan) int { return cmp.Compare(b.share, a.share) })
	has, meaning := s.Words, 0.0
	for _, l := range loans {
		meaning = max(meaning, l.share*(l.from.Parts.Meaning-s.Parts.Meaning))
		sum += l.share * r.weights.of(l.from.Words&^l.from.Name&^has) // a speaker lends no name
		has |= l.from.Words
	}
	return sum + meaning
}
