package bert

import (
	"bytes"
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"
)

var small = Config{Tokens: 50, Positions: 20, Size: 64, Layers: 2, Heads: 4, Inner: 128, Epsilon: 1e-12}

func goOn() bool { return true }

// weightsOf returns a file with random weights.
func weightsOf(t testing.TB, c Config) string {
	t.Helper()
	tensors := map[string]tensor{}
	add := func(name string, factor float32, shape ...int) {
		n := 1
		for _, size := range shape {
			n *= size
		}
		v := random(n + len(tensors))[:n] // other numbers for each tensor
		for i := range v {
			v[i] *= factor
		}
		tensors[name] = tensor{Type: "F32", Shape: shape, data: bytesOf(v)}
	}
	norm := func(name string) {
		add(name+".weight", 1, c.Size)
		add(name+".bias", 0.1, c.Size)
	}
	linear := func(name string, inputs, outputs int) {
		add(name+".weight", float32(1/math.Sqrt(float64(inputs))), outputs, inputs)
		add(name+".bias", 0.1, outputs)
	}
	add(words, 1, c.Tokens, c.Size)
	add(positions, 0.2, c.Positions, c.Size)
	add(kinds, 0.2, 2, c.Size)
	norm("embeddings.LayerNorm")
	for i := range c.Layers {
		at := fmt.Sprintf("encoder.layer.%d.", i)
		for _, name := range []string{"attention.self.query", "attention.self.key", "attention.self.value", "attention.output.dense"} {
			linear(at+name, c.Size, c.Size)
		}
		norm(at + "attention.output.LayerNorm")
		linear(at+"intermediate.dense", c.Size, c.Inner)
		linear(at+"output.dense", c.Inner, c.Size)
		norm(at + "output.LayerNorm")
	}
	add("pooler.dense.weight", 1, c.Size, c.Size)
	var b bytes.Buffer
	if err := write(&b, tensors); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// plain computes the vector of a text with the original weights, in the plainest way.
func plain(t *testing.T, c Config, file string, text []uint32, prompt int) []float32 {
	t.Helper()
	tensors, err := parse(file)
	if err != nil {
		t.Fatal(err)
	}
	get := func(name string) []float32 {
		data := tensors[name]
		v, err := data.floats()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
	dense := func(x []float32, name string) []float32 { return linear(x, get(name+".weight"), get(name+".bias")) }
	norm := func(x, add []float32, name string) {
		for i := range len(x) / c.Size {
			normalizeGo(x[i*c.Size:][:c.Size], add[i*c.Size:], get(name+".weight"), get(name+".bias"), c.Epsilon)
		}
	}
	var x []float32
	for at, token := range text {
		for i := range c.Size {
			x = append(x, get(words)[int(token)*c.Size+i]+get(positions)[(c.FirstPosition+at)*c.Size+i]+get(kinds)[i])
		}
	}
	norm(x, make([]float32, len(x)), "embeddings.LayerNorm")
	for layer := range c.Layers {
		at, head := fmt.Sprintf("encoder.layer.%d.", layer), c.Size/c.Heads
		q, k, v := dense(x, at+"attention.self.query"), dense(x, at+"attention.self.key"), dense(x, at+"attention.self.value")
		mixed := make([]float32, len(x))
		for h := 0; h < c.Size; h += head {
			for i := range text {
				shares := make([]float32, len(text))
				for j := range text {
					for d := range head {
						shares[j] += q[i*c.Size+h+d] * k[j*c.Size+h+d]
					}
				}
				softmaxGo(shares, float32(math.Log2E/math.Sqrt(float64(head))))
				for j, share := range shares {
					for d := range head {
						mixed[i*c.Size+h+d] += share * v[j*c.Size+h+d]
					}
				}
			}
		}
		norm(x, dense(mixed, at+"attention.output.dense"), at+"attention.output.LayerNorm")
		inner := dense(x, at+"intermediate.dense")
		geluGo(inner)
		norm(x, dense(inner, at+"output.dense"), at+"output.LayerNorm")
	}
	x = x[prompt*c.Size:]
	if c.First {
		return x[:c.Size]
	}
	mean := make([]float32, c.Size)
	for i, value := range x {
		mean[i%c.Size] += value / float32(len(text)-prompt)
	}
	return mean
}

func cosine(a, b []float32) float64 {
	var ab, aa, bb float64
	for i := range a {
		ab, aa, bb = ab+float64(a[i]*b[i]), aa+float64(a[i]*a[i]), bb+float64(b[i]*b[i])
	}
	return ab / math.Sqrt(aa*bb)
}

// TestEmbed compares the encoder with a plain computation in full precision.
func TestEmbed(t *testing.T) {
	eachLevel(t, func(t *testing.T) {
		pooled, shifted := small, small
		pooled.First, shifted.FirstPosition = true, 2
		for _, c := range []Config{small, pooled, shifted} {
			file := weightsOf(t, c)
			m, err := Open(c, file)
			if err != nil {
				t.Fatal(err)
			}
			var texts []Text
			for n := 1; n <= c.Longest(); n += 3 {
				text := make([]uint32, n)
				for i := range text {
					text[i] = uint32(i*n) % uint32(c.Tokens)
				}
				texts = append(texts, Text{Tokens: text, Prompt: n / 8})
			}
			vectors := m.Embed(texts, goOn)
			for i, text := range texts {
				if got := cosine(vectors[i], plain(t, c, file, text.Tokens, text.Prompt)); !(got >= 0.995) { // NaN fails too
					t.Errorf("a text of %d tokens has a vector with a cosine of %.4f to the right one", len(text.Tokens), got)
				}
				if !slices.Equal(m.Embed([]Text{text}, goOn)[0], vectors[i]) {
					t.Errorf("a text of %d tokens has another vector if it is embedded alone", len(text.Tokens))
				}
			}
		}
	})
}

func TestRotationKeepsSmallInputs(t *testing.T) {
	eachLevel(t, func(t *testing.T) {
		f := func(inputs int, shift, outlier float32) {
			t.Helper()
			const rows, outputs = 5, 64
			weights, bias, x := random(outputs*inputs), random(outputs), random(rows*inputs)
			for i := range x {
				x[i] += shift
			}
			for i := 0; i < len(x); i += inputs {
				x[i] = outlier
			}
			for i := 0; i < len(weights); i += inputs {
				weights[i] = 0 // the outlier does not count, but it takes up the range of the codes
			}
			r := newReader(map[string]tensor{
				"a.weight": {Type: "F32", Shape: []int{outputs, inputs}, data: bytesOf(weights)},
				"a.bias":   {Type: "F32", Shape: []int{outputs}, data: bytesOf(bias)},
			})
			m, dst := r.matrix(inputs, outputs, nil, "a"), make([]float32, (rows+group)*outputs)
			m.multiply(dst, x, rows, codesFor(rows, inputs))
			if got := cosine(dst[:rows*outputs], linear(x, weights, bias)); !(got >= 0.99) { // NaN fails too
				t.Errorf("with %d inputs, the cosine is %.4f", inputs, got)
			}
		}
		f(64, 0, 100)
		f(768, 0, 150)
		f(5*16, 0, 80)
		f(8192, 3, 0) // no outlier, unless the rotation makes one
	})
}

// TestBuckets compares with relative_position_bucket of the Python package transformers.
func TestBuckets(t *testing.T) {
	for distance, want := range map[int]int{0: 0, -1: 1, 1: 17, -7: 7, -8: 8, -11: 8, -12: 9, -15: 9, -16: 10, 22: 26, 23: 27,
		-31: 11, -32: 12, -63: 13, -64: 14, -90: 14, -91: 15, -511: 15, 511: 31} {
		if got := bucketOf(distance); got != want {
			t.Errorf("the distance %d has the bucket %d, want %d", distance, got, want)
		}
	}
}

func TestPasses(t *testing.T) {
	f := func(want string, lengths ...int) {
		t.Helper()
		var texts []Text
		for _, n := range lengths {
			texts = append(texts, Text{Tokens: make([]uint32, n)})
		}
		var sizes []int
		for _, pass := range Passes(texts) {
			sizes = append(sizes, len(pass))
		}
		if got := fmt.Sprint(sizes); got != want {
			t.Errorf("texts of %v tokens have passes of %s texts, want %s", lengths, got, want)
		}
	}
	f("[]")
	f("[3]", 1, 2, 3)
	f("[2 1]", rowsMax-1, 1, 1)
	f("[1 1 2]", 1, 2*rowsMax, 1, 1)
}

// longText returns a model of one layer with its weights, and a text as long as it reads.
func longText(t *testing.T, tokens int) (m *Model, file string, texts []Text) {
	t.Helper()
	c := small
	c.Layers, c.Positions = 1, tokens
	file = weightsOf(t, c)
	m, err := Open(c, file)
	if err != nil {
		t.Fatal(err)
	}
	text := make([]uint32, tokens)
	for i := range text {
		text[i] = uint32(i * c.Tokens / tokens)
	}
	return m, file, []Text{{Tokens: text, Prompt: tokens - 3}} // the vector shows mistakes in the last rows
}

func TestTextLongerThanAPass(t *testing.T) {
	m, file, texts := longText(t, rowsMax+queriesMax+3)
	want := plain(t, m.config, file, texts[0].Tokens, texts[0].Prompt)
	if got := cosine(m.Embed(texts, goOn)[0], want); !(got >= 0.995) { // NaN fails too
		t.Errorf("the vector has a cosine of %.4f to the right one", got)
	}
}

func TestMemoryGrowsWithTheLength(t *testing.T) {
	allocated := func(tokens int) float64 {
		m, _, texts := longText(t, tokens)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		m.Embed(texts, goOn)
		runtime.ReadMemStats(&after)
		return float64(after.TotalAlloc - before.TotalAlloc)
	}
	if short, long := allocated(512), allocated(2048); long > 5*short {
		t.Errorf("a text takes %.0f bytes, and one of four times its length takes %.0f", short, long)
	}
}

func TestEachStepCanStop(t *testing.T) {
	m, _, texts := longText(t, 2*rowsMax)
	steps := 0
	want := m.Embed(texts, func() bool { steps++; return true })
	for stop := 1; stop <= steps; stop++ {
		at := 0
		if got := m.Embed(texts, func() bool { at++; return at < stop }); got != nil || at != stop {
			t.Fatalf("stopped at step %d of %d, Embed made %d steps and %d vectors", stop, steps, at, len(got))
		}
	}
	if !slices.Equal(m.Embed(texts, goOn)[0], want[0]) {
		t.Error("the stopped passes have changed the next vector")
	}
}

// TestPack checks that a packed model gives similar vectors and takes a quarter of the space.
func TestPack(t *testing.T) {
	file := weightsOf(t, small)
	var b bytes.Buffer
	if err := Pack(&b, small, file, ""); err != nil {
		t.Fatal(err)
	}
	if b.Len() > len(file)/3 {
		t.Errorf("%d bytes became %d", len(file), b.Len())
	}
	var vectors [2][][]float32
	for i, f := range []string{file, b.String()} {
		m, err := Open(small, f)
		if err != nil {
			t.Fatal(err)
		}
		vectors[i] = m.Embed([]Text{{Tokens: []uint32{1, 2, 3}}}, goOn)
	}
	if got := cosine(vectors[0][0], vectors[1][0]); !(got >= 0.995) { // NaN fails too
		t.Errorf("the packed model's vector has a cosine of %.4f to the original's", got)
	}
}

func TestPackUsesFixedFactors(t *testing.T) {
	const name = "encoder.layer.0.intermediate.dense" + factorsOf
	fixed := tensor{Type: "F32", Shape: []int{small.Size}, data: bytesOf(slices.Repeat([]float32{2}, small.Size))}
	var factors, packed bytes.Buffer
	if err := write(&factors, map[string]tensor{name: fixed}); err != nil {
		t.Fatal(err)
	}
	if err := Pack(&packed, small, weightsOf(t, small), factors.String()); err != nil {
		t.Fatal(err)
	}
	if tensors, err := parse(packed.String()); err != nil || tensors[name].data != fixed.data {
		t.Errorf("the model has other factors: %v", err)
	}
}

func TestOpenErrors(t *testing.T) {
	file := weightsOf(t, small)
	f := func(change func(c *Config), file, want string) {
		t.Helper()
		c := small
		change(&c)
		if _, err := Open(c, file); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	same := func(*Config) {}
	f(func(c *Config) { c.Tokens = 51 }, file, `tensor "embeddings.word_embeddings.weight" has the shape [50 64], expected [51 64]`)
	f(func(c *Config) { c.Layers = 3 }, file, `there is no tensor "encoder.layer.2.attention.self.query.weight"`)
	f(func(c *Config) { c.Layers = 0 }, file, "num_hidden_layers is 0")
	f(func(c *Config) { c.Heads = 3 }, file, "3 heads for 64 components")
	f(same, "", "less than 8 bytes")
	f(same, file[:len(file)/2], "bytes ")
	f(same, "\xff\xff\xff\xff\xff\xff\xff\xff{}", "not a safetensors file")
	f(same, "\x02\x00\x00\x00\x00\x00\x00\x00[]", "not a safetensors file")
	f(same, strings.ReplaceAll(file, `"dtype":"F32"`, `"dtype":"I64"`), "there is no tensor")
}

func TestFloat16IsConverted(t *testing.T) {
	f := func(bits uint16, want float32) {
		t.Helper()
		half := tensor{Type: "F16", data: string([]byte{byte(bits), byte(bits >> 8)})}
		if got, err := half.floats(); err != nil || got[0] != want {
			t.Errorf("%#04x became %g, want %g: %v", bits, got, want, err)
		}
	}
	f(0x3c00, 1)
	f(0xc000, -2)
	f(0x7bff, 65504)
	f(0x0001, 1.0/(1<<24))
	f(0x8000, 0)
	f(0x3555, 0.33325195)
	if _, err := (&tensor{Type: "F16", data: "\x00\x7c"}).floats(); err == nil {
		t.Error("an infinite number was accepted")
	}
}

func FuzzOpen(f *testing.F) {
	f.Add([]byte(weightsOf(f, small)[:9000]))
	f.Add([]byte("\x40\x00\x00\x00\x00\x00\x00\x00" + `{"a":{"dtype":"F32","shape":[1],"data_offsets":[0,4]}}          1234`))
	f.Fuzz(func(_ *testing.T, file []byte) {
		tensors, err := parse(string(file))
		if err != nil {
			return
		}
		for _, t := range tensors {
			_, _ = t.floats()
		}
		_, _ = Open(small, string(file))
	})
}

func BenchmarkEmbed(b *testing.B) {
	c := Config{Tokens: 1000, Positions: 512, Size: 384, Layers: 6, Heads: 12, Inner: 1536, Epsilon: 1e-12}
	m, err := Open(c, weightsOf(b, c))
	if err != nil {
		b.Fatal(err)
	}
	for _, n := range [][2]int{{1, 16}, {1, 128}, {32, 16}, {32, 128}} {
		texts := make([]Text, n[0])
		for i := range texts {
			for j := range n[1] {
				texts[i].Tokens = append(texts[i].Tokens, uint32(i*j)%1000)
			}
		}
		b.Run(fmt.Sprintf("texts=%d/tokens=%d", n[0], n[1]), func(b *testing.B) {
			for b.Loop() {
				for _, pass := range Passes(texts) {
					m.Embed(pass, goOn)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Microseconds())/float64(b.N*n[0]*n[1]), "µs/token")
		})
	}
}
