package table

import (
	"archive/zip"
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/ipc"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/parquet-go/parquet-go"

	"github.com/vectord/vectord/api"
)

// describe returns a line for each row of a file: the point as JSON, or why the row is bad.
func describe(t *testing.T, name string, content []byte, o Options) string {
	t.Helper()
	table, err := openBytes(t, name, content, o)
	if err != nil {
		return "refused: " + err.Error()[strings.Index(err.Error(), name):]
	}
	var out []byte
	table.Skip = func(e *RowError) error {
		out = fmt.Appendf(out, "bad: %s, %s: %s\n", e.Place, e.Column, e.Reason)
		return nil
	}
	for {
		r, err := table.NextRow()
		switch {
		case err == io.EOF:
			return strings.TrimSpace(string(out))
		case err != nil:
			t.Fatalf("%s: %v", name, err)
		case table.HasTexts():
			out = fmt.Appendf(out, "%s %q %s\n", r.Key, r.Text, r.Payload)
		default:
			out = AppendJSONLine(out, r.Point)
		}
	}
}

// expectRows checks that each line of describe contains the wanted text.
func expectRows(t *testing.T, name string, content []byte, o Options, want ...string) {
	t.Helper()
	got := strings.Split(describe(t, name, content, o), "\n")
	for i := range want {
		if len(got) != len(want) || !strings.Contains(got[i], want[i]) {
			t.Errorf("%s %.80q:\n%s\nwant\n%s", name, content, strings.Join(got, "\n"), strings.Join(want, "\n"))
			return
		}
	}
}

func TestJSONArray(t *testing.T) {
	f := func(content string, want ...string) {
		t.Helper()
		expectRows(t, "a.json", []byte(content), Options{}, want...)
	}
	const row = `{"id":1,"vector":[1,2]}`
	f(row+"\n"+row, row, row)
	f("["+row+","+row+"]", row, row)
	f(byteOrderMark+"\n[\n {\"v\": [\n1,\n2\n], \"a\": {\n\"b\": 1.0}}\n]\n", `{"id":0,"vector":[1,2],"payload":{"a":{"b":1.0}}}`)
	f(`[7,{"a":1,"a":2},`+row+"]", "bad: row 0, : expected a JSON object", "bad: row 1", row)
	f("[]", "the data set is empty")
	f("["+row, "unexpected EOF")
	f("["+row+",", "unexpected EOF")
	f("["+row+",]", "invalid character")
	f("["+row+"][]", "more JSON follows")

	// The limit holds for a row, and not for the file.
	gap := strings.Repeat(" ", LineBytesMax*2/3)
	f("["+gap+row+","+gap+row+"]", row, row)
	f("["+gap+gap+row+"]", "row 0: longer than the limit")
}

func TestMapping(t *testing.T) {
	f := func(lines string, o Options, want ...string) {
		t.Helper()
		expectRows(t, "a.jsonl", []byte(lines), o, want...)
	}
	vectors := func(specs ...string) Options { return Options{Vectors: specs} }

	// The vector.
	f(`{"id":1,"emb":[1,2],"tags":["a"]}`, Options{}, `{"id":1,"vector":[1,2],"payload":{"tags":["a"]}}`)
	f(`{"id":1,"emb":"[1,2,1e-05]"}`, Options{}, `"vector":[1,2,1e-05]`)
	f(`{"emb":[[1,2],[3,4]]}`, Options{}, `{"id":0,"vector":[[1,2],[3,4]]}`)
	f(`{"a":[1],"b":[2]}`, Options{}, `several columns hold lists of numbers: "a", "b"`)
	f(`{"a":[1],"b":[2]}`, vectors("b"), `"vector":[2],"payload":{"a":[1]}`)
	f(`{"a":[1],"b":[2]}`, vectors("a=x", "b"), `"vector":{"x":[1],"b":[2]}}`)
	f(`{"a":[1],"b":[2]}`, Options{Ignore: []string{"a"}}, `{"id":0,"vector":[2]}`)
	f(`{"a":[1]}`, Options{Ignore: []string{"b"}}, `--ignore: there is no column "b"`)
	f(`{"a":[1]}`, vectors("c"), `there is no column "c", only "a"`)
	f(`{"v":null}`+"\n"+`{"v":[]}`+"\n"+`{"v":[null,null]}`+"\n{}\n"+`{"v":[0]}`, Options{},
		`"vector":{}`, `"vector":{}`, `"vector":{}`, `"vector":{}`, `"vector":[0]`)
	f(`{"s":"{\"3\": 0.5}"}`, vectors("s=s"), `{"s":{"indices":[3],"values":[0.5]}}`)
	f(`{"s":{"indices":[3],"values":[0.5]}}`, vectors("s=s"), `{"s":{"indices":[3],"values":[0.5]}}`)
	f(`{"s":"{1:1,3:2}/5"}`+"\n"+`{"s":"{}/5"}`, vectors("s=s"), `"indices":[0,2],"values":[1,2]`, `"indices":[],"values":[]`)
	f(`{"v":[0,60,0,192]}`, vectors("v:float16"), `"vector":[1,-2]`)
	f(`{"v":[128,63,0,192]}`, vectors("v:bfloat16"), `"vector":[1,-2]`)
	f(`{"v":[129]}`+"\n"+`{"v":"011"}`+"\n"+`{"v":[256]}`, vectors("v:bits"), `[1,0,0,0,0,0,0,1]`, `[0,1,1]`, "element 0 is 256")
	f(`{"v":[0,1,0,0,63,128,0,0]}`+"\n"+`{"v":[0,1,0,0,60,0]}`, vectors("v:pgvector"), `"vector":[1]`, `"vector":[1]`)

	// The payload.
	f(`{"id":1,"vector":[1],"score":0.5,"version":18446744073709551615}`, Options{},
		`"payload":{"score":0.5,"version":18446744073709551615}`)
	f(`{"id":1,"vector":[1],"score":0.5,"payload":{"a": 1}}`, Options{}, `"payload":{"a": 1}}`)
	f(`{"v":[1],"score":0.5,"payload":{"a":1}}`, Options{}, `"payload":{"score":0.5,"a":1}`)
	f(`{"v":[1],"payload":"x","expires_at":5}`, Options{}, `"payload":{"payload":"x","expires_at":5}`)
	f(`{"v":[1],"a":1,"$meta":"{\"b\":2}"}`, Options{}, `"payload":{"a":1,"b":2}`)
	f(`{"v":[1],"a":1,"$meta":{"a":2}}`, Options{}, "bad: line 1, a: the payload would have this key twice")

	// The id. Python's uuid.uuid5(uuid.NAMESPACE_URL, "doc-1") gives the same UUID.
	f(`{"id":"doc-1","v":[1]}`, Options{}, `{"id":"3f622591-baa6-5888-8a4f-6b3813e16a44","vector":[1],"payload":{"id":"doc-1"}}`)
	f(`{"id":"doc-1","v":[1]}`, Options{NumberRows: true, FirstID: 7}, `{"id":7,"vector":[1],"payload":{"id":"doc-1"}}`)
	f(`{"id":"7","v":[1]}`+"\n"+`{"id":-7,"v":[1]}`, Options{}, `"payload":{"id":"7"}`, `"payload":{"id":-7}`)
	f(`{"key":18446744073709551615,"v":[1]}`, Options{IDField: "key"}, `{"id":18446744073709551615,"vector":[1]}`)
	f(`{"id":1.5,"v":[1]}`+"\n"+`{"v":[1]}`, Options{}, "bad: line 1, id: 1.5 is no id", "bad: line 2, id: there is no id")
	f("{\"v\":[1]}\n\n{\"v\":\n{\"v\":[3]}", Options{}, `{"id":0,`, "bad: line 3, :", `{"id":2,`)

	// Texts.
	f(`{"id":"a","title":"T","text":"Hello"}`+"\n"+`{"id":"b"}`, Options{}, `a "Hello" {"id":"a","title":"T"}`, "there is no text")
	f(`{"question":"Why?","n":1}`, Options{}, `0 "Why?" {"n":1}`)
	f(`{"q":"Why?","a":"So."}`, Options{}, "--text COLUMN")
	f(`{"q":"Why?","n":[1,2]}`, Options{Text: "q"}, `0 "Why?" {"n":[1,2]}`)
}

func TestCSV(t *testing.T) {
	f := func(text string, want ...string) {
		t.Helper()
		expectRows(t, "a.csv", []byte(text), Options{}, want...)
	}
	f("\uFEFFid,v,n,zip,ok\n1,\"[1, 2]\",9007199254740993,01234,True\n2,\"[ 1.  -2.5e-01\n 3. ]\",,99999,False",
		`{"id":1,"vector":[1,2],"payload":{"n":9007199254740993,"zip":"01234","ok":true}}`,
		`{"id":2,"vector":[1,-0.25,3],"payload":{"n":null,"zip":"99999","ok":false}}`)
	f("v;o\n{1,2};\"{\"\"a\"\":1}\"", `"vector":[1,2],"payload":{"o":{"a":1}}`)
	f("v\n\"[[1 2]\n [3 4]]\"\n\"[[1 2] [3]]\"", `[[1,2],[3,4]]`, "bad: line 4, v: row 1 of the multivector has 1")
	f("text,v\na,[0.1 0.2 ... 0.3]", "has left out most of its numbers")
	f("a,v\n1,[1 2],3\n2,[1 2]", "bad: line 2, : 3 fields, but the first line has 2", `{"id":1,`)
	f("a,a\n1,2", `has "a" twice`)
	f("1,[1 2]\n2,[3 4]", "add a line with names")
	f("id,v\n15.0,[1 2]", `{"id":15,"vector":[1,2]}`)
	f("id,v\n15.0,[1 2]\nb,[1 2]", `"payload":{"id":"15.0"}`, `"payload":{"id":"b"}`)
	expectRows(t, "a.csv", []byte("n\n0.5\nnan\n[7]"), Options{Vectors: []string{"n"}},
		"expected a list of numbers, got 0.5", `"vector":{}`, `"vector":[7]`)
}

func TestParquetDuration(t *testing.T) {
	type row struct {
		V string `parquet:"v"`
		D *int64 `parquet:"d"`
	}
	var schema, file bytes.Buffer
	ipc.NewWriter(&schema, ipc.WithSchema(arrow.NewSchema([]arrow.Field{{Name: "d", Type: arrow.FixedWidthTypes.Duration_ms}}, nil))).Close()
	parquet.Write(&file, []row{{"[1,2]", new(int64(1500))}, {"[1,2]", nil}},
		parquet.KeyValueMetadata(arrowSchemaKey, base64.StdEncoding.EncodeToString(schema.Bytes())))
	expectRows(t, "a.parquet", file.Bytes(), Options{}, `{"d":"1500ms"}`, `{"d":null}`)
}

// TestPandasIndex reads two rows whose index is only in the metadata.
func TestPandasIndex(t *testing.T) {
	f := func(index string, o Options, want ...string) {
		t.Helper()
		metadata := `{"index_columns":[` + index + `]}`
		type row struct {
			V string `parquet:"v"`
		}
		var file, stream bytes.Buffer
		parquet.Write(&file, []row{{"[1,2]"}, {"[3,4]"}}, parquet.KeyValueMetadata(pandasKey, metadata))
		expectRows(t, "a.parquet", file.Bytes(), o, want...)

		schema := arrow.NewSchema([]arrow.Field{{Name: "v", Type: arrow.BinaryTypes.String}},
			new(arrow.MetadataFrom(map[string]string{pandasKey: metadata})))
		batch, _, err := array.RecordFromJSON(memory.DefaultAllocator, schema, strings.NewReader(`[{"v":"[1,2]"},{"v":"[3,4]"}]`))
		if err != nil {
			t.Fatal(err)
		}
		w := ipc.NewWriter(&stream, ipc.WithSchema(schema))
		w.Write(batch)
		w.Close()
		expectRows(t, "a.arrow", stream.Bytes(), o, want...)
	}
	span := func(name string, start, stop, step int) string {
		return fmt.Sprintf(`{"kind":"range","name":%s,"start":%d,"stop":%d,"step":%d}`, name, start, stop, step)
	}
	numbered := []string{`{"id":0,"vector":[1,2]}`, `{"id":1,"vector":[3,4]}`}
	f(span(`"id"`, 101, 103, 1), Options{}, `{"id":101,"vector":[1,2]}`, `{"id":102,"vector":[3,4]}`)
	f(span(`"key"`, 9, 3, -5), Options{IDField: "key"}, `{"id":9,`, `{"id":4,`)
	f(span(null, 10, 13, 2), Options{}, `{"__index_level_0__":10}`, `{"__index_level_0__":12}`)
	f(span(`"id"`, 101, 104, 1), Options{}, "has 3 values, but the file has 2 rows")
	f(span(`"id"`, 101, 104, 1), Options{Ignore: []string{"id"}}, numbered...)
	f(span(null, 101, 104, 1), Options{}, numbered...)
	f(span(null, 0, 2, 1), Options{}, numbered...)
	f(span(`"v"`, 5, 7, 1), Options{}, numbered...)
	f(`"v"`, Options{}, numbered...)
}

func TestArrays(t *testing.T) {
	npy := func(descr, fortran, shape string, values any) []byte {
		b, _ := binary.Append(nil, binary.LittleEndian, values)
		return npyFile(1, fmt.Sprintf("{'descr': '%s', 'fortran_order': %s, 'shape': (%s)}", descr, fortran, shape), b...)
	}
	npz := func(namesAndFiles ...string) []byte {
		var b bytes.Buffer
		archive := zip.NewWriter(&b)
		for i := 0; i < len(namesAndFiles); i += 2 {
			w, _ := archive.Create(namesAndFiles[i] + ".npy")
			io.WriteString(w, namesAndFiles[i+1])
		}
		archive.Close()
		return b.Bytes()
	}
	fortran := npy("<f4", "True", "2, 3", []float32{1, 4, 2, 5, 3, 6})
	expectRows(t, "a.npy", fortran, Options{}, "[1,2,3]", "[4,5,6]")
	expectRows(t, "a.npy", npy("|u1", "True", "1, 2, 3", []byte{1, 4, 2, 5, 3, 6}), Options{}, "[[1,2,3],[4,5,6]]")
	bfloat16 := npy("<V2", "False", "1, 1", []uint16{0x3f80})
	expectRows(t, "a.npy", bfloat16, Options{}, "name their type with --vector vector:TYPE")
	expectRows(t, "a.npy", bfloat16, Options{Vectors: []string{"vector:bfloat16"}}, `"vector":[1]`)
	expectRows(t, "a.npz", npz("x", string(fortran), "id", string(npy("<i8", "False", "2,", []int64{7, 1 << 62})),
		"word", string(npy("<U2", "False", "2,", []rune{'a', 0, 'ü', 'b'}))), Options{},
		`{"id":7,"vector":[1,2,3],"payload":{"word":"a"}}`, `{"id":4611686018427387904,"vector":[4,5,6],"payload":{"word":"üb"}}`)
	expectRows(t, "a.npz", npz("x", string(fortran), "y", string(bfloat16)), Options{}, `rows: "x" [2 3], "y" [1 1]`)
	expectRows(t, "a.npz", npz("x", string(fortran), "y", string(bfloat16)), Options{Ignore: []string{"y"}}, "[1,2,3]", "[4,5,6]")
	expectRows(t, "a.u8bin", []byte{2, 0, 0, 0, 1, 0, 0, 0, 7, 255}, Options{}, "[7]", "[255]")
	expectRows(t, "a.fbin", []byte{1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 128, 63}, Options{}, "[1]")
}

// TestParquetPages reads lists and objects from many small pages and row groups.
func TestParquetPages(t *testing.T) {
	type part struct {
		Name  string  `parquet:"name"`
		Sizes []int64 `parquet:"sizes,list"`
	}
	type row struct {
		Vector []float32 `parquet:"v,list"`
		Parts  []part    `parquet:"parts,list"`
	}
	var file bytes.Buffer
	var want []string
	w := parquet.NewGenericWriter[row](&file, parquet.PageBufferSize(64), parquet.MaxRowsPerRowGroup(70))
	for i := range 200 {
		w.Write([]row{{[]float32{float32(i), 1}, []part{{"a", []int64{int64(i), -1}}, {"b", nil}}}, {}})
		want = append(want, fmt.Sprintf(`"vector":[%d,1],"payload":{"parts":[{"name":"a","sizes":[%[1]d,-1]},{"name":"b","sizes":[]}]}`, i),
			`"vector":{},"payload":{"parts":[]}`)
	}
	w.Close()
	expectRows(t, "a.parquet", file.Bytes(), Options{}, want...)
	expectRows(t, "a.parquet", file.Bytes()[:file.Len()-1], Options{}, "refused: a.parquet")
}

// TestConfigFollowsTheMajority checks that a bad first row does not decide the size of the vectors.
func TestConfigFollowsTheMajority(t *testing.T) {
	table, err := openBytes(t, "a.csv", []byte("v\n[1 2 3]\n[1 2]\n[3 4]"), Options{})
	if err != nil {
		t.Fatal(err)
	}
	if config, err := table.Config(api.Dot); err != nil || config.Params.Vectors[""].Size != 2 {
		t.Errorf("%+v, %v", config.Params.Vectors, err)
	}
}
