package growth

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench"
	"github.com/vectord/vectord/bench/meter"
)

// The names of the parts. A part gives its name to its collection or queue.
const (
	memoriesPart  = "memories"
	documentsPart = "documents"
	filesPart     = "files"
	tasksPart     = "tasks"
	idlePart      = "idle"
)

// The names of the figures that have plots.
const (
	recallFigure   = "recall"
	filteredFigure = "search with a filter on metadata"
	startFigure    = "start until the first answer"
	pageFigure     = "page of the list"
)

// The sizes of the batches that fill a server. A kill comes right after one more batch.
const (
	memoriesBatch  = 1000
	documentsBatch = 20
	tasksBatch     = 1000
)

// The shape of the data.
const (
	user           = "ada"
	memoriesByFact = 5 // the others are messages
	sessionTurns   = 20
	teams          = 10 // a filter selects the documents of one
	fairnessKeys   = 100
	taskTextBytes  = 180
)

// memories measures one user with a long history.
func (r *runner) memories(ctx context.Context) error {
	if err := r.create(ctx); err != nil {
		return err
	}
	memories, scope := r.client.Memories(), api.MemoryScope{UserID: user}
	store := func(first, end int) error {
		var batch []api.Memory
		for i := first; i < end; i++ {
			batch = append(batch, r.Texts.memory(i))
		}
		_, err := memories.Store(ctx, r.part, batch, nil, api.WriteOptions{})
		return err
	}
	if _, err := r.grow(ctx, memoriesBatch, store); err != nil {
		return err
	}

	recall := request{name: recallFigure, send: func(ctx context.Context, text string) error {
		_, err := memories.Recall(ctx, r.part, api.RecallQuery{Text: text, Scope: scope})
		return err
	}}
	dedup := request{name: "fact with dedup", send: func(ctx context.Context, text string) error {
		fact := []api.Memory{{Text: text, Scope: scope}}
		_, err := memories.Store(ctx, r.part, fact, &api.MemoryDedup{Action: api.DedupSkip}, api.WriteOptions{})
		return err
	}}
	return r.measureWords(ctx, func() error { return store(max(0, r.size-memoriesBatch), r.size) }, recall, dedup)
}

// measureWords measures three kinds of starts, and then the requests. The starts end with the
// first of the requests. write must change a batch of the texts.
func (r *runner) measureWords(ctx context.Context, write func() error, requests ...request) error {
	first := requests[0]
	if err := r.restart(ctx, "start that builds the word index", r.stopAndRemoveWords, first); err != nil {
		return err
	}
	if err := r.restart(ctx, startFigure, r.server.Stop, first); err != nil {
		return err
	}

	if err := write(); err != nil {
		return err
	}
	if err := r.restart(ctx, "start after a kill", r.server.Kill, first); err != nil {
		return err
	}

	if err := r.measure(ctx, requests...); err != nil {
		return err
	}
	return r.reportWords(ctx)
}

// stopAndRemoveWords stops the server, and removes its saved word indexes.
func (r *runner) stopAndRemoveWords() error {
	if err := r.server.Stop(); err != nil {
		return err
	}
	return filepath.WalkDir(r.server.Dir, func(path string, _ os.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".words" {
			return err
		}
		return os.Remove(path)
	})
}

// documents measures a load of documents, and searches among them.
func (r *runner) documents(ctx context.Context) error {
	if err := r.create(ctx); err != nil {
		return err
	}
	documents := r.client.Documents()
	store := func(batch []api.NewDocument) error {
		_, err := documents.Store(ctx, r.part, batch, api.DocumentOptions{NoWait: true})
		return err
	}

	used, err := r.grow(ctx, documentsBatch, func(first, end int) error { return store(r.Texts.documents[first:end]) })
	if err != nil {
		return err
	}
	textBytes := float64(bytesOf(r.Texts.documents[r.stored:r.size]))
	r.report("load, for each MB of text", used.CPU.Seconds()/textBytes*1e6, Seconds)
	r.report("load writes, as a multiple of the text", float64(used.Written)/textBytes, Count)

	if err := r.export(ctx); err != nil {
		return err
	}

	search := func(filter *api.Filter) func(context.Context, string) error {
		return func(ctx context.Context, text string) error {
			_, err := documents.Search(ctx, r.part, api.DocumentQuery{Text: text, Filter: filter})
			return err
		}
	}
	edit := func() error {
		var batch []api.NewDocument
		for _, d := range r.Texts.documents[max(0, r.size-documentsBatch):r.size] {
			d.Text = r.question() + "\n\n" + d.Text
			batch = append(batch, d)
		}
		return store(batch)
	}
	filtered := search(api.FieldIs("metadata.team", teamOf(0))) // the key has no payload index
	return r.measureWords(ctx, edit,
		request{name: "search", send: search(nil)},
		request{name: "first search with a filter on metadata", send: filtered, once: true},
		request{name: filteredFigure, send: filtered})
}

// export reports the number of points, and writes the files of Settings.Export.
func (r *runner) export(ctx context.Context) error {
	info, err := r.client.Collections().Info(ctx, r.part)
	if err != nil {
		return err
	}
	r.report("passages", float64(info.Points-r.size), Count) // each document also has a head
	if r.Export == "" {
		return nil
	}

	var questions strings.Builder
	for i := range r.Requests {
		fmt.Fprintln(&questions, r.Texts.question(i))
	}
	if err := os.WriteFile(filepath.Join(r.Export, "questions.txt"), []byte(questions.String()), 0o644); err != nil {
		return err
	}

	file := filepath.Join(r.Export, fmt.Sprintf("documents-%d.parquet", r.size))
	_, err = r.server.Command(ctx, "export", file, "--collection", r.part, "--force")
	return err
}

// files measures imports of a folder whose texts have not changed.
func (r *runner) files(ctx context.Context) error {
	if err := r.create(ctx); err != nil {
		return err
	}
	if err := r.writeFiles(); err != nil {
		return err
	}
	if _, err := r.importFiles(ctx); err != nil {
		return err
	}

	unchanged, err := r.importFiles(ctx)
	if err != nil {
		return err
	}
	r.report("import without a change", unchanged.CPU.Seconds(), Seconds)

	for i := range r.size {
		if err := os.Chtimes(r.fileOf(i), time.Time{}, time.Now().Add(-time.Hour)); err != nil {
			return err
		}
	}
	touched, err := r.importFiles(ctx)
	if err != nil {
		return err
	}
	textBytes := float64(bytesOf(r.Texts.documents[:r.size]))
	r.report("new file times write, as a multiple of the text", float64(touched.Written)/textBytes, Count)
	return nil
}

// writeFiles adds the files of the current size to the folder.
func (r *runner) writeFiles() (err error) {
	if r.folder == "" {
		if r.folder, err = os.MkdirTemp(filepath.Dir(r.server.Dir), "vectord-files-"); err != nil {
			return err
		}
	}

	for i := r.stored; i < r.size; i++ {
		if err := os.WriteFile(r.fileOf(i), []byte(r.Texts.documents[i].Text), 0o644); err != nil {
			return err
		}
	}
	return nil
}

func (r *runner) fileOf(document int) string {
	return filepath.Join(r.folder, fmt.Sprintf("%d.md", document))
}

// importFiles imports the folder. It returns the processor time of the command and the server
// during the import, and the bytes that the server writes until it is idle.
func (r *runner) importFiles(ctx context.Context) (meter.Usage, error) {
	var command time.Duration
	during, err := r.spend(func() (err error) {
		command, err = r.server.Command(ctx, "import", r.folder, "--collection", r.part, "--all", "--wait")
		return err
	})
	if err != nil {
		return meter.Usage{}, err
	}

	after, err := r.spend(func() error { return r.settle(ctx) })
	return meter.Usage{CPU: command + during.CPU, Written: during.Written + after.Written}, err
}

// tasks measures a deep backlog.
func (r *runner) tasks(ctx context.Context) error {
	config := api.DefaultQueueConfig()
	config.MaxDepth = r.size
	if err := r.client.Queues().Put(ctx, r.part, config); err != nil {
		return err
	}

	tasks := r.client.Tasks()
	_, err := r.grow(ctx, tasksBatch, func(first, end int) error {
		var batch []api.NewTask
		for i := first; i < end; i++ {
			payload := json.RawMessage(fmt.Sprintf(`{"n":%d,"text":"%s"}`, i, strings.Repeat("x", taskTextBytes)))
			batch = append(batch, api.NewTask{Payload: payload, FairnessKey: fmt.Sprint(i % fairnessKeys)})
		}
		_, err := tasks.Submit(ctx, r.part, batch)
		return err
	})
	if err != nil {
		return err
	}

	used, err := meter.UsageOf(r.process)
	if err != nil {
		return err
	}
	r.report("memory of the server", float64(used.Anonymous), Bytes)

	return r.measure(ctx, request{name: pageFigure, send: func(ctx context.Context, _ string) error {
		_, _, err := tasks.Scroll(ctx, api.TaskScroll{Queue: r.part})
		return err
	}})
}

// idle measures an empty server that gets no requests.
func (r *runner) idle(ctx context.Context) error {
	if err := r.settle(ctx); err != nil {
		return err
	}

	before, err := meter.Wakeups(r.process)
	if err != nil {
		return err
	}
	if !bench.SleepUntil(ctx, time.Now().Add(r.Idle)) {
		return ctx.Err()
	}
	after, err := meter.Wakeups(r.process)
	if err != nil {
		return err
	}

	r.report("wakeups in a second", float64(after-before)/r.Idle.Seconds(), Count)
	return nil
}
