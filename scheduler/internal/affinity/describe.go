package affinity

import (
	"context"
	"encoding/binary"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/text"
)

// summaryBytesMax is how much of an agent's first text stands for its trade.
const summaryBytesMax = 200

// Description is what an agent says about its work, or about one of its functions. It is immutable.
type Description struct {
	Trade    api.TradeID
	Summary  string // the beginning of the first text
	Function string // empty: the agent lists no functions

	byName bool              // only tasks that name the function may get it
	name   string            // see nameOf
	own    bool              // the function has a description of its own
	texts  []string          // as they are embedded
	terms  func() termCounts // of all that it says
	extra  func() termCounts // those that texts lacks: a function's parameters, and its name as one word
	exact  [][]float32       // of length 1
	codes  []code
	center []float32 // the mean direction of exact; nil: there is none
	hash   uint64    // of exact
}

// DescribeAll returns a description for each function of an agent, or one for an agent without
// functions. The agent's vectors come from VectorsOf, and functions from FunctionVectors.
func DescribeAll(agent string, config *api.AgentConfig, functions map[string][][]float32) []*Description {
	shared := affirmed(config.Texts)
	own := describe(config.Texts, shared, config.Vectors)
	own.name = nameOf("", agent)
	if len(config.Functions) == 0 {
		return []*Description{own}
	}

	all := make([]*Description, len(config.Functions))
	for i := range config.Functions {
		f := &config.Functions[i]
		if vectors, ok := functions[f.Name]; ok {
			all[i] = describeFunction(f, config.Texts, shared, vectors)
		} else {
			all[i] = new(*own)
			all[i].byName = len(all) > 1 // nothing tells it from the others
		}
		all[i].Function = f.Name
	}
	return all
}

// describe returns the description with the given texts, of which the model has read embedded.
//
// Trade and Summary are stored with examples, so all versions of the program must compute the same.
func describe(given, embedded []string, vectors [][]float32) *Description {
	d := &Description{texts: embedded, exact: vectors, codes: encode(vectors)}
	d.terms = sync.OnceValue(func() termCounts { return countTerms(embedded...) })
	d.extra = func() termCounts { return termCounts{} }
	if len(d.exact) == 0 {
		return d
	}

	var bytes []byte
	sum := make([]float32, SizeOf(d.exact))
	for _, v := range d.exact {
		for i, x := range v[:min(len(v), len(sum))] {
			sum[i] += x
			bytes = binary.LittleEndian.AppendUint32(bytes, math.Float32bits(x))
		}
	}
	d.center, _ = Normalize(sum)
	d.hash = xxh3.Hash(bytes)

	trade := d.hash
	if len(given) > 0 {
		d.Summary = strings.ToValidUTF8(given[0][:min(len(given[0]), summaryBytesMax)], "")
		trade = xxh3.HashString(strings.Join(slices.Sorted(slices.Values(given)), "\x00"))
	}
	d.Trade = api.TradeID(max(trade, 1))
	return d
}

// describeFunction returns the description of a function. given are the texts of its agent, and
// shared is the same without exclusions.
func describeFunction(f *api.Function, given, shared []string, vectors [][]float32) *Description {
	d := describe(slices.Concat(f.Texts(), given), functionTexts(f, shared), vectors)
	d.Trade = FunctionTrade(f.Name, d.Trade)
	d.name, d.own = nameOf(f.Name, ""), true

	d.terms = sync.OnceValue(func() termCounts {
		own := []string{f.Name, withoutExclusions(f.Description)}
		return countTerms(slices.Concat(own, parameterTexts(f), f.Examples, shared)...)
	})
	d.extra = sync.OnceValue(func() termCounts {
		c := countTerms(parameterTexts(f)...)
		if terms := slices.Collect(text.Terms(f.Name)); len(terms) > 1 {
			c.add(terms[0])
		}
		return c
	})
	return d
}

// FunctionTrade returns the trade of a function with a description of its own. ofTexts is the trade
// of an agent with the same texts.
func FunctionTrade(name string, ofTexts api.TradeID) api.TradeID {
	return api.TradeID(max(xxh3.HashStringSeed(name, uint64(ofTexts)), 1))
}

func parameterTexts(f *api.Function) (texts []string) {
	for _, name := range slices.Sorted(maps.Keys(f.Parameters)) {
		texts = append(texts, name, withoutExclusions(f.Parameters[name]))
	}
	return texts
}

// functionTexts returns the texts that are embedded for a function. The first one begins with the
// words of its name: "create customer: Adds a record". The shared texts of its agent come last.
func functionTexts(f *api.Function, shared []string) []string {
	name, description := strings.Join(text.NameWords(f.Name), " "), withoutExclusions(f.Description)

	first := name + ": " + description
	switch {
	case name == "" && description == "":
		first = f.Name
	case description == "":
		first = name
	case name == "" || strings.EqualFold(name, description):
		first = description
	}
	return slices.Concat([]string{first}, f.Examples, shared)
}

// Made returns how many of an agent's vectors VectorsOf makes of its texts.
func Made(texts []string) int { return len(slices.Concat(Phrases(affirmed(texts))...)) }

// DescribeAgain is DescribeAll for a registered agent whose texts get their vectors from another
// model now. The trades stay the same. made is the result of Made at its registration.
func DescribeAgain(ctx context.Context, agent string, config api.AgentConfig, made, size int, embed Embed) ([]*Description, error) {
	config.Vectors = config.Vectors[:max(len(config.Vectors)-made, 0)] // the agent's own ones
	if SizeOf(config.Vectors) != size {
		config.Vectors = nil // its queue has got another size
	}

	functions, err := FunctionVectors(ctx, &config, size, embed)
	if err == nil && made > 0 {
		config.Vectors, err = VectorsOf(ctx, &config, size, embed)
	}
	if err != nil {
		return nil, err
	}
	return DescribeAll(agent, &config, functions), nil
}

// WithoutVectors returns copies of descriptions that are similar to no task.
func WithoutVectors(all []*Description) (copies []*Description) {
	for _, d := range all {
		copies = append(copies, &Description{Trade: d.Trade, Summary: d.Summary, Function: d.Function, byName: d.byName,
			name: d.name, own: d.own})
	}
	return copies
}

// OwnFunction returns the name of the function if that has a description of its own, and "" if it
// shares its agent's.
func (d *Description) OwnFunction() string {
	if !d.own {
		return ""
	}
	return d.Function
}

// Embedded reports whether some vectors of the description come from texts.
func (d *Description) Embedded() bool { return len(d.texts) > 0 }

// Misfits reports whether its texts have vectors of another size than a queue.
func (d *Description) Misfits(size int) bool {
	return d.Embedded() && size > 0 && len(d.exact) > 0 && SizeOf(d.exact) != size
}

// Need says which function a task needs.
type Need struct {
	Function string   // empty: its vector chooses one
	Bound    bool     // an agent that lists no functions will not do
	Except   []string // functions that its vector must not choose
}

// Takes reports whether a task may get this description.
func (d *Description) Takes(n Need) bool {
	if d.Function == n.Function || d.Function == "" && !n.Bound {
		return true
	}
	return n.Function == "" && !d.byName && !slices.Contains(n.Except, d.Function)
}

// Similarity returns the similarity of the description to a task's vector.
func (d *Description) Similarity(task []float32) float64 { return Similarity(task, d.exact) }

// FunctionVectors returns the vectors of the functions that have texts, by their names. The agent's
// own texts and vectors describe each of its functions, too.
func FunctionVectors(ctx context.Context, config *api.AgentConfig, size int, embed Embed) (map[string][][]float32, error) {
	all, shared := map[string][][]float32{}, affirmed(config.Texts)
	for i := range config.Functions {
		f := &config.Functions[i]
		if len(f.Texts()) == 0 {
			continue
		}
		vectors, err := vectorsOf(ctx, functionTexts(f, shared), config.Vectors, size, embed)
		if err != nil {
			return nil, err
		}
		all[f.Name] = vectors
	}
	return all, nil
}

// Embed makes vectors with size components. queries is true for requests,
// and false for descriptions.
type Embed = func(ctx context.Context, texts []string, size int, queries bool) ([][]float32, error)

// ErrNoModel refuses texts if there is no Embed.
var ErrNoModel = api.Errorf(api.KindInvalid, "texts: there is no model that makes vectors of them")

// VectorsOf returns all vectors of an agent, including its embedded texts, with length 1.
// If embed is nil, there is no model.
func VectorsOf(ctx context.Context, config *api.AgentConfig, size int, embed Embed) ([][]float32, error) {
	return vectorsOf(ctx, affirmed(config.Texts), config.Vectors, size, embed)
}

func vectorsOf(ctx context.Context, described []string, own [][]float32, size int, embed Embed) ([][]float32, error) {
	vectors := slices.Clone(own)
	if len(described) > 0 {
		if embed == nil {
			return nil, ErrNoModel
		}
		texts := Phrases(described)
		embedded, err := embed(ctx, slices.Concat(texts...), size, false)
		if err != nil {
			return nil, err
		}
		vague, err := embed(ctx, VagueRequests, size, true)
		if err != nil {
			return nil, err
		}
		vectors = append(vectors, Blend(texts, embedded, vague)...)
	}
	for i := range vectors {
		v, ok := Normalize(vectors[i])
		if !ok {
			return nil, api.Errorf(api.KindUnprocessable, "vectors[%d]: has no direction", i)
		}
		vectors[i] = v
	}
	return vectors, nil
}
