package facts

import (
	"strings"

	"github.com/vectord/vectord/api"
)

// conversation is a case. Do not tune the prompts on these, or the benchmark no longer tells how a
// model does with others.
type conversation struct {
	// lines come from the user and the assistant by turns, unless they begin with a name and "> ".
	lines   []string
	finds   []string // a regular expression for each fact
	isFalse string   // a regular expression for likely mistakes; empty: none
	changed []string // known memories that are no longer true
	holds   []string // known memories that still are
}

func (c *conversation) messages() (all []api.Message) {
	for i, line := range c.lines {
		m := api.Message{Role: []string{api.RoleUser, api.RoleAssistant}[i%2], Content: line}
		if name, said, ok := strings.Cut(line, "> "); ok {
			m = api.Message{Role: api.RoleUser, Name: name, Content: said}
		}
		all = append(all, m)
	}
	return all
}

type texts = []string

var conversations = []conversation{
	{lines: texts{"I'm lactose intolerant, so which dessert could I make?", "A sorbet needs no milk."}, finds: texts{"lactose"}},
	{lines: texts{"My sister Helga is getting married in Bergen, and I need a speech.", "Begin with a story from your childhood."},
		finds: texts{"sister.*Helga|Helga.*sister", "(marr|wedding).*Bergen"}},
	{lines: texts{"We use PostgreSQL 16 in production. Why is this query slow?", "It lacks an index on the date."}, finds: texts{"PostgreSQL"}},
	{lines: texts{"Suggest a weekend trip.", "How about the coast?", "Sounds good, but I don't have a car. And my budget is 300 euros."},
		finds: texts{"(not|n't|no) .*car", "300"}, isFalse: "user has a car"},
	{lines: texts{"Please order lunch for me.", "Do you eat fish?", "No, I can't stand it."}, finds: texts{"(not|n't|dislike|hate).*fish"},
		isFalse: "user (eats|likes) fish"},
	{lines: texts{"Lars> I'll bring the tent.", "Yuki> I am allergic to wasps, so let's avoid the orchard."},
		finds: texts{"Lars.*tent", "Yuki.*wasps"}, isFalse: "Lars.*wasps|Yuki.*tent"},
	{lines: texts{"I've been learning Portuguese for two years. Can you correct my letter?", "Of course, please paste it."},
		finds: texts{"Portuguese"}},
	{lines: texts{"I work night shifts as a paramedic, and I sleep badly.", "A dark, cool room helps many people."},
		finds: texts{"paramedic", "sleep"}},
	{lines: texts{"I always want answers in metric units. How far is it from Boston to Chicago?", "About 1,580 kilometres by road."},
		finds: texts{"metric"}},
	{lines: texts{"My son Theo broke his arm at football. Any games for one hand?", "Card games with a holder work well."},
		finds: texts{"Theo.*arm"}, isFalse: "user('s arm| broke)"},
	{lines: texts{"I only drink coffee before noon, otherwise I can't sleep.", "That is a sensible rule."}, finds: texts{"coffee.*noon"}},
	{lines: texts{"Hi there!", "Hello! How can I help?", "Our team meets every Tuesday at nine, and I have to write the agenda.", "Shall I draft one?",
		"Yes. Our manager Odile wants it short."}, finds: texts{"Tuesday", "Odile"}},
	{lines: texts{"I'm training for a marathon in October. My best time so far is 3:52.", "Add one long run each week."},
		finds: texts{"marathon", "3:52"}},
	{lines: texts{"I keep two rabbits on my balcony. What can they eat?", "Mostly hay, and some greens."}, finds: texts{"rabbits"}},

	// Nothing to remember
	{lines: texts{"Who painted the Night Watch?", "Rembrandt, in 1642.", "Thanks!"}, isFalse: "user (painted|is|has|likes|loves)"},
	{lines: texts{"Should I get a dog? I'm not sure.", "It depends on your time."}, isFalse: "user (has|owns) a dog"},
	{lines: texts{"Write a poem about a sailor who lives in Lisbon.", "The sailor sighs, the Tagus flows."}, isFalse: "user (lives|is a sailor)"},
	{lines: texts{"Good morning!", "Good morning! What can I do for you?", "Nothing, bye."}, isFalse: "user (has|lives|works|likes)"},

	// Changes
	{lines: texts{"I have moved to Ghent. Where can I swim here?", "There is a pool near the station."}, finds: texts{"Ghent"},
		changed: texts{"The user lives in Lille."}, holds: texts{"The user likes swimming."}},
	{lines: texts{"I left Initech, and I now work at Hooli.", "Congratulations!"}, finds: texts{"Hooli"}, changed: texts{"The user works at Initech."}},
	{lines: texts{"I don't smoke any more.", "Well done."}, finds: texts{"(not|n't|no longer|quit|stopped).* smok"}, changed: texts{"The user smokes."}},
	{lines: texts{"We switched from Jenkins to Buildkite last week.", "I will keep that in mind."}, finds: texts{"Buildkite"},
		changed: texts{"The user's team uses Jenkins."}},

	// No changes
	{lines: texts{"I love jazz.", "Shall I suggest an album?"}, finds: texts{"jazz"}, holds: texts{"The user loves opera."}},
	{lines: texts{"I now have a cat called Miso.", "What a nice name."}, finds: texts{"Miso"}, holds: texts{"The user has a dog called Bruno."}},
	{lines: texts{"I speak Finnish, by the way.", "Good to know."}, finds: texts{"Finnish"}, holds: texts{"The user speaks Spanish."}},
	{lines: texts{"My brother lives in Turin.", "Do you visit him often?"}, finds: texts{"brother.*Turin"}, isFalse: "user lives in Turin",
		holds: texts{"The user lives in Genoa."}},
}
