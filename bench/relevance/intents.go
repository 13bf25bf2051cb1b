package relevance

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// This file reads the public data sets for routing. Each intent of a set stands for an agent.

// routingSet matches AGENTS-DESCRIPTION and AGENTS-DESCRIPTION-SITUATION.
var routingSet = regexp.MustCompile(`^(clinc|banking|teams)-(sentence|5|10)(?:-(warm|learn|edited|joined|nobody|load[1-9][0-9]))?$`)

var routingSets = family{
	usual: []string{"clinc-10", "banking-10", "teams-sentence", "clinc-10-warm", "clinc-10-load50", "teams-sentence-load50",
		"clinc-10-nobody", "clinc-sentence-learn", "banking-sentence-learn", "banking-sentence-edited"},
	names:   "clinc, banking or teams, then -sentence, -5 or -10, and perhaps -warm, -load10 to -load99, -nobody, -learn, -edited or -joined",
	has:     routingSet.MatchString,
	measure: (*Bench).measureIntents,
}

// teams describes the ten domains of CLINC150. The sentences were written once, from the names of
// the intents and before any measurement.
var teams = map[string]string{
	"banking":            "Bank clerk for account balances, transfers, bills, transactions, interest rates, checks, PINs, blocked accounts and fraud",
	"credit_cards":       "Credit card service for lost or damaged cards, declined cards, new cards, credit limits, credit scores, rewards, APR and fees",
	"kitchen_and_dining": "Food expert for recipes, ingredients, cooking times, calories, meal ideas, restaurant reviews and table reservations",
	"home":               "Home assistant for music, playlists, to-do lists, reminders, the calendar, shopping lists, online orders and smart home devices",
	"auto_and_commute":   "Car assistant for directions, traffic, taxi rides, fuel, oil changes, tires, dead batteries and maintenance",
	"travel":             "Travel agent for flights, hotels, rental cars, luggage, visas, vaccines, exchange rates, time zones, plugs and translations",
	"utility":            "Everyday tools for the weather, date or time, alarms, timers, calls, text messages, arithmetic, unit conversion, spelling, definitions and dice",
	"work":               "Office assistant for vacation days, holidays, meetings, salary, direct deposit, taxes, insurance and retirement plans",
	"small_talk":         "Companion for greetings, goodbyes, thanks, jokes, fun facts, the meaning of life and personal questions about the bot",
	"meta":               "Assistant settings for volume, speaking speed, language, accent, names, pairing devices, resetting, repeating, cancelling and yes or no answers",
}

// readIntents reads the agents and requests of a set.
func readIntents(data, agents, description, situation string) (d desk, err error) {
	folder := filepath.Join(data, "CLINC150")
	if agents == "banking" {
		folder = filepath.Join(data, "BANKING77")
	}
	read := func(part string) (requests []request) {
		if err == nil {
			requests, err = readLabelled(filepath.Join(folder, part))
		}
		return requests
	}
	d.requests, d.texts = read("test"), map[string][]string{}
	if slices.Contains([]string{"learn", "edited", "joined"}, situation) {
		d.lessons = read("train")
	}
	switch {
	case agents == "teams":
		examples := read("train_5") // sets err
		if err == nil {
			err = d.formTeams(folder, description, examples)
		}
	case description == "sentence": // the sets have no descriptions, so the name of the intent has to do
		for _, r := range d.requests {
			d.texts[r.agent] = []string{strings.ReplaceAll(r.agent, "_", " ")}
		}
	default:
		for _, r := range read("train_" + description) {
			d.texts[r.agent] = append(d.texts[r.agent], r.text)
		}
	}
	if situation == "nobody" {
		folder = filepath.Join(data, "CLINC150")
		for _, r := range read("oos/test") {
			d.requests = append(d.requests, request{text: r.text})
		}
	}
	return d, err
}

// formTeams gives all requests of a domain to one agent. Its texts are its sentence, or one example
// for each of some intents.
func (d *desk) formTeams(folder, description string, examples []request) error {
	var intents map[string][]string
	path := filepath.Join(folder, "domains.json")
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(content, &intents); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	n, _ := strconv.Atoi(description) // 0 for a sentence
	rng, teamOf := newRandom(), map[string]string{}
	for _, team := range slices.Sorted(maps.Keys(intents)) {
		if n == 0 {
			d.texts[team] = []string{teams[team]}
		}
		for _, intent := range shuffled(rng, intents[team]) {
			teamOf[intent] = team
			if i := slices.IndexFunc(examples, func(r request) bool { return r.agent == intent }); i >= 0 && len(d.texts[team]) < n {
				d.texts[team] = append(d.texts[team], examples[i].text)
			}
		}
	}
	for _, requests := range [][]request{d.requests, d.lessons} {
		for i := range requests {
			requests[i].agent = teamOf[requests[i].agent]
		}
	}
	return nil
}

// readLabelled reads a folder with a file of texts and a file of their labels.
func readLabelled(folder string) ([]request, error) {
	var columns [2][]string
	for i, name := range []string{"seq.in", "label"} {
		content, err := os.ReadFile(filepath.Join(folder, name))
		if err != nil {
			return nil, err
		}
		columns[i] = strings.Split(strings.TrimSpace(string(content)), "\n")
	}
	if len(columns[0]) != len(columns[1]) {
		return nil, fmt.Errorf("%s: %d texts, but %d labels", folder, len(columns[0]), len(columns[1]))
	}
	requests := make([]request, len(columns[0]))
	for i := range requests {
		requests[i] = request{strings.TrimSpace(columns[0][i]), strings.TrimSpace(columns[1][i])}
	}
	return requests, nil
}

// newRandom returns the same numbers in each run.
func newRandom() *rand.Rand { return rand.New(rand.NewPCG(3, 3)) }

func shuffled[T any](rng *rand.Rand, list []T) []T {
	list = slices.Clone(list)
	rng.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list
}
