package affinity

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

func TestSentences(t *testing.T) {
	f := func(s string, want ...string) {
		t.Helper()
		var got []string
		for _, sentence := range sentencesOf(s) {
			got = append(got, sentence.of(s))
		}
		if !slices.Equal(got, want) {
			t.Errorf("%q has the sentences %q, want %q", s, got, want)
		}
	}
	f("Hello,\n\nfix main.go now! Is it \"done?\" Refund please.\n-\nSam", "fix main.go now!", `Is it "done?"`, "Refund please.")
	f("call the tool:\ncreate_customer", "call the tool:", "create_customer")
	f("12:01 disk sda1 is slow\n12:02 disk sda2 is slow\nwhat is wrong", "12:01 disk sda1 is slow", "what is wrong")
	f(`{"a":7,"message":"refund a, b and c","to":1}`, `"message":"refund a, b and c",`)
	f("我要退款。天气很好！", "我要退款。", "天气很好！")

	wrapped := "I would be grateful if you could send me the invoice of\nlast month"
	f(wrapped+"\nKind regards", wrapped, "Kind regards")

	endless := strings.Repeat("a ", partBytesMax/2)
	f(endless+"and so on", strings.TrimSpace(endless), "and so on")
}

// embedLengths gives each text a vector that follows from its length.
func embedLengths(_ context.Context, texts []string, _ int, _ bool) (vectors [][]float32, err error) {
	for _, text := range texts {
		vectors = append(vectors, []float32{-30, float32(len(text)), 10})
	}
	return vectors, nil
}

func readOne(t testing.TB, s string, vocabulary Vocabulary) []Part {
	readings, err := Read(t.Context(), []string{s}, 3, embedLengths, func(int) Vocabulary { return vocabulary })
	if err != nil {
		t.Fatal(err)
	}
	return readings[0].decode(s)
}

func TestWorkForOneRequestIsBounded(t *testing.T) {
	var lines []string
	for i := range 2000 {
		lines = append(lines, fmt.Sprintf("Line %c%c%c says nothing.", 'a'+i%26, 'a'+i/26%26, 'a'+i/676))
	}
	lines[1234] = "Please refund me."

	var got []string
	for _, p := range readOne(t, strings.Join(lines, " "), func(s string) float32 { return float32(strings.Count(s, "refund")) }) {
		got = append(got, p.Text)
	}
	if len(got) != SentencesMax {
		t.Errorf("got %d parts, want %d", len(got), SentencesMax)
	}
	for _, want := range []string{lines[0], lines[1234], lines[len(lines)-1]} {
		if !slices.Contains(got, want) {
			t.Errorf("the parts lack %q", want)
		}
	}
}

func FuzzParts(f *testing.F) {
	f.Add(strings.Repeat("One more sentence. Ещё одно!\n", 20)+strings.Repeat("字", 400), "\x00\x01abc")
	f.Fuzz(func(t *testing.T, s, damaged string) {
		parts := readOne(t, s, func(string) float32 { return 0 })
		if len(parts) > SentencesMax+1 {
			t.Fatalf("got %d parts", len(parts))
		}

		for _, p := range parts {
			exact, _ := embedLengths(t.Context(), []string{p.Text}, 3, true)
			unit, _ := Normalize(exact[0])
			if distance(p.Vector, unit) > 1e-3 {
				t.Fatalf("the part %q has the vector %v, want %v", p.Text, p.Vector, unit)
			}
			if utf8.ValidString(s) && !utf8.ValidString(p.Text) {
				t.Fatalf("the part %q cuts a character", p.Text)
			}
		}

		if len(Reading{Vector: parts[0].Vector, Parts: damaged}.decode(s)) == 0 {
			t.Fatal("damaged parts leave nothing")
		}
	})
}

func FuzzExclusions(f *testing.F) {
	f.Add("Sends invoices (but not refunds). Never use it to cancel, except e.g. on Mondays")
	f.Fuzz(func(t *testing.T, s string) {
		if got := withoutExclusions(s); len(got) > len(s) || utf8.ValidString(s) && !utf8.ValidString(got) {
			t.Errorf("%q becomes %q", s, got)
		}
	})
}

// BenchmarkExclusions has the longest description, with clauses that begin like exclusions.
func BenchmarkExclusions(b *testing.B) {
	s := strings.Repeat(", a; for x use y or z except w) ", 2000)
	for b.Loop() {
		withoutExclusions(s)
	}
}

func TestExclusions(t *testing.T) {
	f := func(s, want string) {
		t.Helper()
		if got := withoutExclusions(s); got != want {
			t.Errorf("%q becomes %q, want %q", s, got, want)
		}
	}
	f("Sends invoices. Do not use for refunds.", "Sends invoices.")
	f("Don't call this tool when a refund is wanted. Sends invoices.", "Sends invoices.")
	f("Sends invoices; not for refunds or returns", "Sends invoices")
	f("Sends invoices (but not refunds) by mail", "Sends invoices  by mail")
	f("All billing, except refunds. Fast.", "All billing. Fast.")
	f("Sends invoices and does not handle refunds.", "Sends invoices.")
	f("Sends invoices. This should not be used for refunds. Never use it to cancel.", "Sends invoices.")
	f("Sends invoices. For refunds, use billing.refund instead.", "Sends invoices.")
	f("NOT FOR REFUNDS", "")
	f("Sends invoices. Do not use: refunds", "Sends invoices.")
	f("Sends invoices. **Do not use for refunds.**", "Sends invoices.")
	f("Sends invoices\n* You must not use this for refunds", "Sends invoices")
	f("Sends invoices. Do not use for:\n- refunds\n- chargebacks\nFast.", "Sends invoices.\nFast.")
	f("Sends invoices. Do not use for money matters, e.g. refunds.", "Sends invoices.")
	f("Sends invoices. Refunds are not handled here.", "Sends invoices.")
	f("Handles invoices, not refunds", "Handles invoices")
	f("Sends invoices. No refunds.", "Sends invoices.")
	f("Sends invoices. Do not use for:\n1. refunds\n2. loans", "Sends invoices.")
	f("Resets passwords. 2FA is not handled here.", "Resets passwords.")
	f("Sends invoices that are overdue. No refunds.", "Sends invoices that are overdue.")
	f("I handle invoices, not refunds.", "I handle invoices.")
	f("Ships to each country except Spain", "Ships to each country")

	for _, own := range []string{"Use this tool instead of billing for refunds.", "For refunds, use this function instead.",
		"When a customer asks, use the card instead of a voucher.", "Explains try except blocks and tracebacks."} {
		f(own, own)
	}

	for _, request := range []string{"I cannot log in", "Don't charge me twice", "Does not work", "My card is not working",
		"Checks whether a seat is not used", "This charge is not for me", "no thanks", "My card is not supported",
		"The printer is on, not printing.", "My laptop is dead. No power."} {
		f(request, request)
	}
}
