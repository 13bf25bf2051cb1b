package upload

import (
	"archive/zip"
	"bytes"
	"context"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/testutil"
)

// TestMain also plays the process of a Converter, and some that go wrong.
func TestMain(m *testing.M) {
	switch os.Args[len(os.Args)-1] {
	case "serve":
		if os.Getenv("VECTORD_API_KEY") != "" || Serve(context.Background(), os.Stdin, os.Stdout) != nil {
			os.Exit(1)
		}
	case "crash":
		panic("as intended")
	case "hang":
		time.Sleep(time.Hour)
	case "flood":
		_, _ = io.Copy(os.Stdout, endless{})
	default:
		os.Exit(m.Run())
	}
}

type endless struct{}

func (endless) Read(p []byte) (int, error) { return len(p), nil }

func converterThat(behavior string) *Converter {
	return NewConverter([]string{os.Args[0], behavior}, Memory{})
}

func sample(t *testing.T, name, path string) api.DocumentFile {
	content, err := os.ReadFile(path)
	testutil.Must(t, err)
	return api.DocumentFile{Name: name, Content: content}
}

func TestText(t *testing.T) {
	f := func(name, content, metadata, want string) {
		t.Helper()
		d, err := Text(t.Context(), api.DocumentFile{Name: name, Content: []byte(content), Metadata: []byte(metadata)}, nil)
		got := d.Text + " " + string(d.Metadata)
		if err != nil {
			got = err.Error()
		}
		if !strings.HasSuffix(got, want) {
			t.Errorf("%s: got %.200q, want %q", name, got, want)
		}
	}
	f("a.txt", "\xff\xfeh\x00\xe9\x00", "", `hé {"source":"a.txt"}`)
	f("a.txt", "Tea.", "null", `{"source":"a.txt"}`)
	f("a.txt", "Tea.", `{"source": "mine"}`, `{"source":"mine"}`)
	f("a.md", "---\na: 1\nb: 1\n---\nTea.", `{"b": 2}`, `{"a":1,"b":2,"source":"a.md"}`)
	f("a.md", "---\na: "+strings.Repeat("[", 4000)+strings.Repeat("]", 4000)+"\n---\nTea.", "", `{"source":"a.md"}`)
	f("a.png", "\x89PNG\x00", "", "a.png is neither a text, nor named like a PDF or an office file")
	f("a.rtf", `{\rtf1}`, "", "save it as PDF, docx, pptx or xlsx")
	f("a.txt", strings.Repeat("a", api.MaxDocumentTextBytes+1), "", "a.txt has more than 8 MiB of text")
}

func TestConvertGivesTheTextOfAnImport(t *testing.T) {
	t.Setenv("VECTORD_API_KEY", "the process must not get it")
	want, err := os.ReadFile("../convert/testdata/pandoc.docx.txt")
	testutil.Must(t, err)

	d, err := converterThat("serve").Convert(t.Context(), "", sample(t, "a.docx", "../convert/testdata/pandoc.docx"))
	if err != nil || d.Text != string(want) || d.Format != api.FormatMarkdown || string(d.Metadata) != `{"source":"a.docx"}` {
		t.Errorf("got %q as %s with %s (%v), want %q", d.Text, d.Format, d.Metadata, err, want)
	}
}

// TestLongSmallServerReadsPDF has the limit of a container with 1 GiB. It also compiles PDFium.
func TestLongSmallServerReadsPDF(t *testing.T) {
	testutil.Long(t)
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	c := NewConverter([]string{os.Args[0], "serve"}, Memory{LimitBytes: 768 << 20, UsedBytes: func() int64 { return 300 << 20 }})
	for range 2 {
		d, err := c.Convert(t.Context(), "", sample(t, "a.pdf", "../folder/testdata/libreoffice.pdf"))
		if err != nil || len(d.Pages) != 3 {
			t.Errorf("got %d pages (%v), want 3", len(d.Pages), err)
		}
	}
}

// bomb returns a small file whose million elements stay within the limits of an import.
func bomb(t *testing.T) []byte {
	var file bytes.Buffer
	archive := zip.NewWriter(&file)
	part, err := archive.Create("content.xml")
	testutil.Must(t, err)
	_, err = io.WriteString(part, "<d>"+strings.Repeat("<p/>", 1_000_000)+"</d>")
	testutil.Must(t, err)
	testutil.Must(t, archive.Close())
	return file.Bytes()
}

func TestBadFilesCostOnlyTheirProcess(t *testing.T) {
	f := func(c *Converter, content []byte, wantKind api.Kind, want string) {
		t.Helper()
		_, err := c.Convert(t.Context(), "", api.DocumentFile{Name: "a.odt", Content: content})
		if err == nil || api.KindOf(err) != wantKind || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v of kind %v, want %q of kind %v", err, api.KindOf(err), want, wantKind)
		}
		if !c.turns.Idle() || c.budget.granted != 0 {
			t.Errorf("after %q, the turn or the memory is still taken", want)
		}
	}
	junk := make([]byte, 1<<20) // more than a pipe holds
	f(converterThat("serve"), junk, api.KindInvalid, "a.odt is damaged: zip")
	f(converterThat("crash"), junk, api.KindInvalid, "its reader ended")
	f(converterThat("flood"), junk, api.KindInvalid, "its reader ended")

	full := Memory{LimitBytes: 256 << 20, UsedBytes: func() int64 { return 256 << 20 }}
	f(NewConverter([]string{os.Args[0], "serve"}, full), bomb(t), api.KindTooLarge, "more than the 64 MiB of memory")

	hanging := converterThat("hang")
	hanging.readTimeout = 50 * time.Millisecond
	f(hanging, junk, api.KindTooLarge, "took longer")
}

func TestProcessesStayWithinTheirMemory(t *testing.T) {
	f := func(limitMiB, usedMiB int64, cores int, wantMiB ...int64) {
		t.Helper()
		b := newBudget(Memory{LimitBytes: limitMiB << 20, UsedBytes: func() int64 { return usedMiB << 20 }}, cores)
		var got []int64
		for range b.processes {
			got = append(got, b.take()>>20)
		}
		if !slices.Equal(got, wantMiB) {
			t.Errorf("%d of %d MiB used, %d cores: got %v MiB, want %v", usedMiB, limitMiB, cores, got, wantMiB)
		}
	}
	f(768, 200, 2, 512, 248)
	f(768, 500, 2, 364, 96)
	f(768, 768, 64, 96, 96)
	f(8192, 8192, 64, 1024, 1024)
	f(65536, 0, 12, 2048, 2048, 2048)
}

func TestQuietClientWaitsForOneFileOfEachOther(t *testing.T) {
	testutil.Bubble(t, func(t *testing.T) {
		turns := admission.NewTurns[struct{}](2)
		entered, finish := make(chan string, 100), make(chan struct{})
		for _, client := range slices.Concat(slices.Repeat([]string{"a"}, 10), slices.Repeat([]string{"b"}, 10), []string{"quiet"}) {
			go func() {
				leave, _ := turns.Enter(context.Background(), struct{}{}, client)
				entered <- client
				<-finish
				leave()
			}()
			synctest.Wait()
		}

		got := []string{<-entered, <-entered}
		finish <- struct{}{}
		got = append(got, <-entered)
		if want := []string{"a", "b", "quiet"}; !slices.Equal(got, want) {
			t.Errorf("got the order %q, want %q", got, want)
		}

		c := &Converter{turns: turns, waitTimeout: api.DocumentFileWait}
		for _, client := range []string{"a", "new"} {
			if _, err := c.Convert(t.Context(), client, api.DocumentFile{}); api.KindOf(err) != api.KindOverloaded {
				t.Errorf("%s, while no file ends: got %v, want an overload", client, err)
			}
		}

		close(finish)
		synctest.Wait()
		if !turns.Idle() {
			t.Error("got clients at the end, want none")
		}
	})
}
