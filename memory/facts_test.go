package memory_test

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/models/llm"
)

// TestCopiesAreNoFacts plays a small model, which answers with the texts that it was shown.
func TestCopiesAreNoFacts(t *testing.T) {
	f := start(t, model(func(_ context.Context, e *llm.Excerpt) (facts []llm.Fact, err error) {
		if len(e.Earlier) == 0 {
			return nil, nil
		}
		texts := append([]string{"Does Ada keep bees?", "养蜂吗？"}, e.Known...)
		for _, m := range slices.Concat(e.Earlier, e.Messages) {
			texts = append(texts, m.Content)
		}
		for _, text := range texts {
			facts = append(facts, llm.Fact{Text: text, Sources: []int{0}, Replaces: -1})
		}
		return facts, nil
	}))
	long := strings.Repeat("Ada keeps bees. ", 40) + "They sting."
	f.store(api.Memory{Text: long, Scope: ada})
	history := chat("I need a flight to Oslo.", "It is booked.", "I sell honey.", "Honey is healthy.", "I need a new hive.", "I need a new hive.")
	f.learn(api.Conversation{Scope: ada, Messages: history[:2]})
	f.learn(api.Conversation{Scope: ada, Messages: history})
	f.want("", long+" I sell honey. I need a new hive.")
}

// TestUnrelatedFactReplacesNothing has a single memory, which is the most similar one to any fact.
func TestUnrelatedFactReplacesNothing(t *testing.T) {
	check := func(old, fact string, replaces bool) {
		t.Helper()
		f := start(t, model(func(context.Context, *llm.Excerpt) ([]llm.Fact, error) {
			return []llm.Fact{{Text: fact, Replaces: 0}}, nil
		}))
		f.store(api.Memory{Text: old, Scope: ada})
		f.learn(api.Conversation{Scope: ada, Messages: chat(fact)})
		if replaces {
			f.want("", fact)
		} else {
			f.want("", old+" "+fact)
		}
	}
	check("Ada lives in Paris.", "Thanks, that is all for today!", false)
	check("Ada lives in Paris.", "I adopted a dog called Rex.", false)
	check("Ada lives in Paris.", "Ada has moved to Berlin.", true)
	check("Ada loves steak.", "Ada is vegan.", true)
	check("Works at Acme.", "Works at Globex.", true)
}

func TestKnownMemoriesFitTheContext(t *testing.T) {
	shown := 0
	f := start(t, model(func(_ context.Context, e *llm.Excerpt) ([]llm.Fact, error) {
		shown = len(strings.Join(e.Known, ""))
		return nil, nil
	}))
	topics := []string{"bees ", "trains ", "opera "}
	for i := range 30 {
		f.store(api.Memory{Text: strings.Repeat(topics[i%3], 100+i), Scope: ada})
	}
	f.learn(api.Conversation{Scope: ada, Messages: chat(topics...)})
	if shown < 3000 || shown > 4000 {
		t.Errorf("the model got %d bytes of known memories", shown)
	}
}
