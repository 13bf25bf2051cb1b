package relevance

// Scale converts the distances of one model to meanings. Models differ much: unrelated texts have a
// cosine of about 0 with all-MiniLM-L6-v2, and of about 0.75 with e5-small-v2. Without a scale, the
// other parts of the relevance would outweigh the meaning with the latter.
type Scale struct {
	Same      float32 // the mean distance of a text from itself
	Unrelated float32 // the mean distance of unrelated texts
	Squared   bool    // distances are squared first, because they grow like the root of 1 - cosine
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

// meaning returns 0 for the distance Unrelated. For Same, it returns 1 minus the discount.
func (s Scale) meaning(distance float32) float64 {
	return (1 - s.Discount) * (float64(s.Unrelated) - float64(s.linear(distance))) / (float64(s.Unrelated) - float64(s.Same))
}
