package memory_test

import (
	"context"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/models/llm"
)

// answering returns a model that finds these facts in any conversation, and names no sources.
func answering(texts ...string) model {
	return func(context.Context, *llm.Excerpt) (facts []llm.Fact, err error) {
		for _, text := range texts {
			facts = append(facts, llm.Fact{Text: text})
		}
		return facts, nil
	}
}

// messages returns lines such as "Ben: Hello" as messages. "assistant" and "user" are roles.
func messages(lines ...string) (all []api.Message) {
	for _, line := range lines {
		who, text, _ := strings.Cut(line, ": ")
		m := api.Message{Role: api.RoleUser, Name: who, Content: text}
		if who == api.RoleUser || who == api.RoleAssistant {
			m.Role, m.Name = who, ""
		}
		all = append(all, m)
	}
	return all
}

func TestMessagesMustSupportAFact(t *testing.T) {
	check := func(kept bool, fact string, lines ...string) {
		t.Helper()
		f := start(t, answering(fact))
		f.learn(api.Conversation{Scope: ada, Messages: messages(lines...)})
		if got := len(f.list("")) > 0; got != kept {
			t.Errorf("%q after %q: kept is %t, want %t", fact, lines, got, kept)
		}
	}
	check(true, "The user is allergic to peanuts.", "user: I'm allergic to peanuts, sadly.")
	check(true, "The user's kayak arrives on 2026-03-03.", "user: My kayak arrives tomorrow.")
	check(true, "The user prefers a window seat.", "assistant: Do you prefer a window seat?", "user: Yes, always.")
	check(true, "The user does not smoke.", "assistant: Do you smoke?", "user: No")
	check(true, "The user lives in Berlin.", "user: I don't live in Paris any more, I live in Berlin.")
	check(true, "The user does not smoke.", "user: I stopped smoking.")
	check(true, "Bob is allergic to nuts.", "Bob: I am allergic to nuts.", "Mia: I love cake.")
	check(true, "用户住在上海。", "user: 我住在上海，很喜欢这里。")

	// Copies
	check(false, "I sell honey.", "user: Hello. I sell honey. Any advice?")
	check(false, "Honey is healthy.", "user: I sell honey.", "assistant: Honey is healthy.")
	check(false, "Does Ada keep bees?", "user: I keep bees.")
	// Inventions
	check(false, "I like Paris.", "user: I moved from Paris to Berlin.")
	check(false, "The user has a dog.", "user: Thanks, that is all.")
	check(false, "The user is a nurse in Hamburg.", "user: I am a nurse.")
	check(false, "The user's server has the port 8080.", "user: My server has the port 8443.")
	// Lost words
	check(false, "The user eats pork.", "user: I never eat pork.")
	check(false, "The user does not eat pork.", "user: I eat pork.")
	check(false, "The user smokes.", "assistant: Do you smoke?", "user: No")
	check(false, "Mia is allergic to nuts.", "Bob: I am allergic to nuts.", "Mia: I love cake.")
	check(false, "The user is allergic to nuts.", "Bob: I am allergic to nuts.", "Mia: I love cake.")
}

// TestReplacementNeedsASign has a model that calls every pair a change.
func TestReplacementNeedsASign(t *testing.T) {
	check := func(replaces bool, old, fact, said string) {
		t.Helper()
		f := start(t, answering(fact))
		f.store(api.Memory{Text: old, Scope: ada, Created: day("2020-01-01")})
		f.learn(api.Conversation{Scope: ada, Messages: chat(said)})
		if replaces {
			f.want("", fact)
		} else {
			f.want("", old+" "+fact)
		}
	}
	check(true, "Ada lives in Paris.", "Ada has moved to Berlin.", "I have moved to Berlin.")
	check(true, "Ada lives in Paris.", "Ada lives in Berlin.", "I moved from Paris to Berlin.")
	check(true, "Ada works at Acme.", "Ada works at Globex.", "I work at Globex.")
	check(true, "Ada likes tea.", "Ada does not like tea.", "I don't like tea.")
	check(true, "Ada owns a Golf.", "Ada owns a Tesla.", "I sold the Golf for a Tesla.")

	check(false, "Ada lives in Paris.", "Ada has a dog called Rex.", "I now have a dog called Rex.")
	check(false, "Ada lives in Paris.", "Ada works in Paris.", "I work in Paris now.")
	check(false, "Ada likes tea.", "Ada likes coffee.", "I like coffee.")
	check(false, "Ada is allergic to peanuts.", "Ada is allergic to shellfish.", "I am now allergic to shellfish.")
	check(false, "Ada works at Acme.", "Ada works at Globex.", "I also work at Globex.")
	check(false, "Ada is allergic to peanuts.", "Ada likes pasta.", "I like pasta, but not with peanuts.")
	check(false, "Ada takes metformin.", "Ada takes aspirin.", "I take aspirin.")
	check(false, "Ada works as a nurse.", "Ada works at Charite.", "I work at Charite.")
	check(false, "Ada is a nurse.", "Ada is a mother.", "I am a mother.")
	check(false, "Ben lives in Paris.", "Cara lives in Oslo.", "My friend Cara lives in Oslo, I think.")
}

func TestKnownMemoryIsNoNewFact(t *testing.T) {
	f := start(t, answering("Ada is keeping bees"))
	f.store(api.Memory{Text: "Ada keeps bees.", Scope: ada})
	f.learn(api.Conversation{Scope: ada, Messages: chat("I keep bees.")})
	f.want("", "Ada keeps bees.")
}

func TestFactNeverCostsAMessage(t *testing.T) {
	check := func(stays bool, line, fact string) {
		t.Helper()
		f := start(t, nil)
		said := f.remember(api.Conversation{Scope: ada, Messages: messages(line)})
		f.store(api.Memory{Text: fact, Scope: ada, Sources: said.Messages})
		if got := f.recall(api.RecallQuery{Text: "Who eats fish?", Scope: ada}).Text; strings.Contains(got, ": I ") != stays {
			t.Errorf("%q with the fact %q gives:\n%s", line, fact, got)
		}
	}
	check(false, "user: I eat fish on Fridays.", "Ada eats fish on Fridays.")
	check(true, "user: I do not eat fish on Fridays.", "Ada eats fish on Fridays.")
	check(true, "user: I only eat fish if it is fresh.", "Ada eats fresh fish.")
	check(true, "Bob: I eat fish on Fridays.", "The user eats fish on Fridays.")
}

func TestFactsExpireWithTheirMessages(t *testing.T) {
	f := start(t, parrot)
	f.learn(api.Conversation{Scope: ada, Messages: chat("secret"), TTL: 60_000})
	message, fact := f.list(api.MemoryMessage)[0], f.list("")[0]
	if message.Expires == 0 || fact.Expires != message.Expires {
		t.Errorf("the message expires at %d and its fact at %d, want the same time", message.Expires, fact.Expires)
	}
}
