package crash

import (
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
)

const (
	wordRounds     = 4
	wordMemories   = 60 // of each tenant
	wordWritesMax  = 40 // before a kill
	wordBulkyBytes = 16 << 10
)

var (
	wordTenants    = []string{"/collections/words:acme", "/collections/words:globex"}
	wordVocabulary = strings.Fields("train fare night ticket dentist garden rose OPS-4711 invoice Lyon")
)

// TestLongWordsSurviveKills kills nodes while two tenants write. After each kill, all nodes must
// answer as they would with a rebuilt word index.
func TestLongWordsSurviveKills(t *testing.T) {
	testutil.Long(t)
	f := func(name string, placement object) {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t)
			createWords(c.members[0], placement)

			for range wordRounds {
				victim := c.members[c.random.IntN(len(c.members))]
				killAmidWords(victim)
				victim.start(false)
				if output := victim.process.output.String(); strings.Contains(output, "word index cannot be used") {
					t.Errorf("node %d has lost its word index in a kill:\n%s", victim.number, output)
				}

				c.whole()
				compareWithRebuiltWords(victim)
			}
		})
	}

	f("on all nodes", nil)
	f("distributed", object{"shard_number": 2, "replication_factor": clusterNodes})
}

func createWords(m *member, placement object) {
	config := object{"vectors": object{"size": 256, "distance": "Cosine"}} // the static model
	maps.Copy(config, placement)
	m.insist(http.MethodPut, "/collections/words", config, nil, http.StatusConflict)

	tenantField := object{"field_name": "org", "field_schema": object{"type": "keyword", "is_tenant": true}}
	m.insist(http.MethodPut, "/collections/words/index?wait=true", tenantField, nil)
}

// writeWords replaces or deletes a random memory. Its metadata let a few writes make a save due.
func writeWords(m *member) {
	random := m.cluster.random
	tenant := random.IntN(len(wordTenants))
	id := fmt.Sprintf("%08d-0000-4000-8000-%012d", tenant, random.IntN(wordMemories))

	m.insist(http.MethodPost, wordTenants[tenant]+"/memories/delete", object{"ids": []string{id}}, nil)
	if random.IntN(5) == 0 {
		return
	}

	words := make([]string, 1+random.IntN(8))
	for i := range words {
		words[i] = wordVocabulary[random.IntN(len(wordVocabulary))]
	}
	memory := object{
		"id":       id,
		"text":     strings.Join(words, " "),
		"scope":    object{"session_id": fmt.Sprint(random.IntN(3))},
		"metadata": object{"filler": strings.Repeat("x", wordBulkyBytes)},
	}
	m.insist(http.MethodPut, wordTenants[tenant]+"/memories", memory, nil, http.StatusConflict)
}

// killAmidWords waits until a node has saved a word index, and kills it during later writes. So its
// file is out of date.
func killAmidWords(victim *member) {
	c := victim.cluster
	other := c.members[(victim.number+1)%len(c.members)]
	write := func(n int) {
		for range n {
			writeWords(other)
		}
	}

	write(2 * wordMemories)
	testutil.Eventually(c.t, "a word file", func() bool { return len(wordFiles(victim)) > 0 })
	if c.random.IntN(2) == 0 { // otherwise the node may have synced nothing since the save
		write(c.random.IntN(wordWritesMax))
	}

	var killing sync.WaitGroup
	killing.Go(victim.kill)
	write(1 + c.random.IntN(wordWritesMax))
	killing.Wait()
}

// compareWithRebuiltWords asks all nodes. It then starts one without its word files, and compares.
func compareWithRebuiltWords(rebuilt *member) {
	c := rebuilt.cluster
	var got []string
	for _, m := range c.members {
		got = append(got, wordAnswers(m))
	}

	rebuilt.terminate()
	for _, file := range wordFiles(rebuilt) {
		testutil.Must(c.t, os.Remove(file))
	}
	rebuilt.start(false)
	c.whole()

	want := wordAnswers(rebuilt)
	for number, answers := range got {
		if answers != want {
			c.t.Fatalf("after a kill of node %d, node %d answers\n%swant\n%s", rebuilt.number, number, answers, want)
		}
	}
}

// wordAnswers describes the hits of some questions of each tenant.
func wordAnswers(m *member) string {
	var all strings.Builder
	for _, tenant := range wordTenants {
		for _, question := range []string{"train ticket", "dentist", "rose OPS-4711"} {
			var found struct {
				Memories []struct {
					ID    string
					Score float64
				}
			}
			m.insist(http.MethodPost, tenant+"/memories/search", object{"text": question}, &found)
			if len(found.Memories) == 0 {
				m.cluster.t.Fatalf("%s has no memory for %q", tenant, question)
			}
			fmt.Fprintln(&all, tenant, question, found.Memories)
		}
	}
	return all.String()
}

// wordFiles returns the paths of a node's saved word indexes.
func wordFiles(m *member) (files []string) {
	err := filepath.WalkDir(m.dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return nil // the node has just removed it
		}
		if saved, _ := filepath.Match("shard-*.words", entry.Name()); saved {
			files = append(files, path)
		}
		return nil
	})
	testutil.Must(m.cluster.t, err)
	return files
}
