// Package classify learns from a few examples for each class to which class a text belongs.
//
// The method is kernel ridge regression with one output for each class. The output for a text is a
// weighted sum of the text's similarities to all examples. Training chooses the weights so that
// each example gets about 1 for its class and 0 for the others. Unlike a search for the nearest
// example, this discounts what the examples of several classes have in common.
//
// The similarity of two texts (the kernel) has two parts: their vectors, for the meaning, and
// their words, for the names and terms that a small model does not know.
package classify

import (
	"context"
	"math"
	"slices"

	"github.com/viterin/vek/vek32"
)

// ExamplesMax is how many examples Train accepts. Its time is cubic in their number.
const ExamplesMax = 3_000

// The weights of the method. docs/concepts/routing.md says on which data they were chosen.
const (
	// sharpness is how fast the kernel falls with the distance of two vectors, in units of the mean
	// distance between examples. Models differ in this distance by a factor of five.
	sharpness = 1.8
	// wordsWeight is the share of the words in the kernel, compared with 1 for the vectors.
	wordsWeight = 0.5
	// ridge keeps a wrong example from spoiling its neighbourhood.
	ridge = 0.2
	// spreadMin keeps equal examples from making the kernel infinitely sharp.
	spreadMin = 0.05
	// fragmentsCounted is how many examples that are no samples count for the size of their class. A
	// long list of phrases is about many things, each of which has only one example.
	fragmentsCounted = 16
)

// The threshold for texts that belong to no class.
const (
	// missedShare is the share of proper texts that may fall below the threshold.
	missedShare = 0.05
	// thresholdMax applies if the examples are nearly copies of each other. They would promise that
	// every proper text is such a copy, too.
	thresholdMax = 0.35
	// A class takes part if it has samplesOfClassMin samples, and all such classes together need
	// samplesMin. Fewer do not show how much proper texts differ.
	samplesOfClassMin = 4
	samplesMin        = 20
)

// Example is a text with its class.
type Example struct {
	Text   string    // empty: there is only the vector
	Vector []float32 // of length 1
	Class  int
	// Sample says that the example is a whole text, as Classify will get them.
	Sample bool
}

// Classifier gives a text a score for each class. It is immutable.
type Classifier struct {
	vectors [][]float32
	words   words
	weights [][]float32 // by class and example
	// balance is a factor for the score of each class. Without it, a class with many examples
	// would take the texts of one with few.
	balance   []float32
	sampled   []bool // by class: whether the threshold applies
	threshold float32
	spread    float32
}

// Train returns a classifier for the classes from 0 to classes-1. The vectors of the examples must
// have one size. They are shared with the result. Train fails only if ctx ends.
func Train(ctx context.Context, examples []Example, classes int) (*Classifier, error) {
	n := len(examples)
	c := &Classifier{vectors: make([][]float32, n), words: newWords(examples)}
	for i := range examples {
		c.vectors[i] = examples[i].Vector
	}
	c.spread = spreadOf(c.vectors)
	matrix, cosines := make([][]float32, n), make([]float32, n)
	for i := range matrix {
		matrix[i] = make([]float32, n)
		c.kernel(matrix[i][:i+1], cosines, examples[i].Vector, examples[i].Text)
		matrix[i][i] += ridge
	}
	if err := invert(ctx, matrix); err != nil {
		return nil, err
	}
	c.weights = make([][]float32, classes)
	for class := range c.weights {
		c.weights[class] = make([]float32, n)
	}
	for i, e := range examples {
		vek32.Add_Inplace(c.weights[e.Class], matrix[i])
	}
	c.balance = balanceOf(examples, classes)
	c.calibrate(examples, matrix)
	return c, nil
}

// spreadOf returns the mean of 1 - cosine for all pairs of the vectors.
func spreadOf(vectors [][]float32) float32 {
	n := float32(len(vectors))
	if n < 2 {
		return 1
	}
	sum := make([]float32, len(vectors[0]))
	for _, v := range vectors {
		vek32.Add_Inplace(sum, v)
	}
	return max(1-(vek32.Dot(sum, sum)-n)/(n*(n-1)), spreadMin)
}

// kernel sets dst to the similarities of a text to the first len(dst) examples, and
// cosines to the cosines of their vectors.
func (c *Classifier) kernel(dst, cosines, vector []float32, text string) {
	for i := range dst {
		cosines[i] = vek32.Dot(vector, c.vectors[i])
		dst[i] = float32(math.Exp(float64(sharpness * (cosines[i] - 1) / c.spread)))
	}
	c.words.addCosines(dst, text, wordsWeight)
}

// balanceOf returns a factor for each class that falls with the root of its number of examples.
func balanceOf(examples []Example, classes int) []float32 {
	counts, fragments := make([]float32, classes), make([]int, classes)
	for _, e := range examples {
		if !e.Sample && fragments[e.Class] == fragmentsCounted {
			continue
		}
		counts[e.Class]++
		if !e.Sample {
			fragments[e.Class]++
		}
	}
	mean := vek32.Mean(counts)
	for class, n := range counts {
		counts[class] = float32(math.Sqrt(float64(mean / max(n, 1))))
	}
	return counts
}

// calibrate sets the threshold from the best output that each sample would get from a classifier
// that was trained without it. These outputs follow from the inverse of the kernel matrix (Rifkin
// and Lippert, Notes on Regularized Least Squares, 2007).
func (c *Classifier) calibrate(examples []Example, inverse [][]float32) {
	counts := make([]int, len(c.weights))
	for _, e := range examples {
		if e.Sample {
			counts[e.Class]++
		}
	}
	var bests []float32
	for i, e := range examples {
		if !e.Sample || counts[e.Class] < samplesOfClassMin {
			continue
		}
		best := 1 - c.weights[e.Class][i]/inverse[i][i]
		for _, weights := range c.weights {
			best = max(best, -weights[i]/inverse[i][i])
		}
		bests = append(bests, best)
	}
	c.sampled = make([]bool, len(counts))
	if len(bests) < samplesMin {
		return
	}
	slices.Sort(bests)
	c.threshold = min(bests[int(missedShare*float64(len(bests)))], thresholdMax)
	for class, n := range counts {
		c.sampled[class] = n >= samplesOfClassMin
	}
}

// Spread returns the mean of 1 - cosine for all pairs of examples.
func (c *Classifier) Spread() float64 { return float64(c.spread) }

// Result is the classification of a text.
type Result struct {
	Scores  []float32 // by class: about 1 if the text belongs to it, and 0 if not
	Cosines []float32 // by example
	weak    bool      // no output reaches the threshold
	sampled []bool
}

// Classify compares a text with the examples. Its vector has length 1. The text may be empty.
func (c *Classifier) Classify(vector []float32, text string) Result {
	n := len(c.vectors)
	room := make([]float32, 2*n+len(c.weights))
	kernel, r := room[:n], Result{Cosines: room[n : 2*n], Scores: room[2*n:], sampled: c.sampled}
	c.kernel(kernel, r.Cosines, vector, text)
	r.weak = text != "" || c.words.empty() // a text without its words has lower outputs than the samples
	for class, weights := range c.weights {
		output := vek32.Dot(weights, kernel)
		r.weak = r.weak && output < c.threshold
		r.Scores[class] = output * c.balance[class]
	}
	return r
}

// Unfit reports whether the text probably belongs to no class, although the given one is the best.
// It returns false if this class has too few samples to tell.
func (r *Result) Unfit(class int) bool { return r.weak && r.sampled[class] }
