package relevance

// Scale converts the distances of one model to meanings. Models differ much: unrelated texts have a
// cosine of about 0 with all-MiniLM-L6-v2, and of about 0.75 with e5-small-v2. Without a scale, the
// other parts of the relevance would outweigh the meaning with the latter.
type Scale struct {
	Same      float32 // the mean distance of a text from itself
	Unrelated float32 // the mean distance of unrelated texts
	Squared   bool    // distances are squared first, because they grow like the root of 1 - cosine
	// Chance is the meaning that unrelated messages would have without this field; see SetChance.
	Chance float64
	// Discount is the share of the meaning that does not count, because the model cannot read the
	// question; see UnknownScriptDiscount.
	Discount float64
}

// ScaleTexts are unrelated to each other. Callers must not change them.
var ScaleTexts = []string{
	"The train to the coast leaves at noon.",
	"She planted tomatoes behind the house.",
	"Our database needs a larger disk.",
	"Who won the chess tournament?",
	"The invoice is overdue by a week.",
	"Whales can dive for over an hour.",
}

// NewScale measures a model. It gets the vectors of ScaleTexts as questions and as stored texts.
func NewScale(asked, stored [][]float32, distance func(a, b []float32) float32, squared bool) Scale {
	s := measured(asked, stored, distance, squared)
	if !(s.Unrelated > s.Same) { // the model cannot tell these texts apart
		s.Unrelated = s.Same + 1
	}
	return s
}

// ChatQuestions and ChatStatements are typical of chats. Those with different indexes are
// unrelated. Callers must not change them.
var (
	ChatQuestions = []string{
		"Can you recommend a restaurant for our anniversary dinner?",
		"What is the best way to get from here to the conference next month?",
		"How should I set up the tests for my new service?",
		"What could I give my daughter for her birthday?",
		"Which exercises would help me get fit again?",
		"Do you have any tips for investing some of my savings?",
		"What should I read on my next holiday?",
		"Which plants would do well in my flat?",
	}
	ChatStatements = []string{
		"I have been a vegetarian for years, and I cannot stand spicy food.",
		"I am afraid of flying, so I take the train whenever I can.",
		"We write everything in Go, and our build runs on every pull request.",
		"My youngest turns seven in May, and she is crazy about horses.",
		"I hurt my knee last winter, and the doctor told me not to run.",
		"I do not like to take risks with money, because I want to retire early.",
		"I really enjoy historical novels, but I find thrillers boring.",
		"All my windows face north, and my cat chews on every leaf.",
	}
)

// usualChance is the meaning of unrelated messages with which the thresholds of contexts work.
// Three models had from 0.04 to 0.06, and e5-small-v2 had 0.2.
const usualChance = 0.07

// SetChance corrects the scale of a model to which all messages of chats are somewhat alike. It
// gets the vectors of ChatQuestions and of ChatStatements.
func (s *Scale) SetChance(asked, stored [][]float32, distance func(a, b []float32) float32) {
	const chanceMax = 0.5 // some of the scale must remain
	unrelated := measured(asked, stored, distance, s.Squared).Unrelated
	s.Chance = min(max(float64((s.Unrelated-unrelated)/(s.Unrelated-s.Same))-usualChance, 0), chanceMax)
}

func measured(asked, stored [][]float32, distance func(a, b []float32) float32, squared bool) Scale {
	s, n := Scale{Squared: squared}, float32(len(asked))
	for i := range asked {
		for j := range stored {
			d := s.linear(distance(asked[i], stored[j]))
			if i == j {
				s.Same += d / n
			} else {
				s.Unrelated += d / (n * (n - 1))
			}
		}
	}
	return s
}

func (s Scale) linear(distance float32) float32 {
	if s.Squared {
		return distance * distance
	}
	return distance
}

// meaning returns about 0 for the distance Unrelated. For Same, it returns 1 minus the discount.
func (s Scale) meaning(distance float32) float64 {
	share := (float64(s.Unrelated) - float64(s.linear(distance))) / (float64(s.Unrelated) - float64(s.Same))
	return (1 - s.Discount) * (share - s.Chance) / (1 - s.Chance)
}
