package affinity

import (
	"context"
	"math"
	"slices"
)

// probes are unrelated trades, each with a request that it should get.
var probes = []struct{ trade, request string }{
	{"Advises on pensions, savings and loans", "How much should I put aside for old age?"},
	{"Treats coughs, fever and small injuries", "My ankle has been swollen since Monday"},
	{"Services cars, brakes and tyres", "The engine makes a rattling noise"},
	{"Tracks parcels and arranges returns", "My order has still not arrived"},
	{"Drafts wills, leases and other legal papers", "Can my landlord keep the deposit?"},
	{"Resets passwords and manages user accounts", "I am locked out and cannot sign in"},
	{"Plans weddings, parties and conferences", "We need a venue for eighty guests"},
	{"Fits taps, pipes and heating", "Water is dripping under the sink"},
	{"Enrols students and schedules exams", "Which courses can I take next term?"},
	{"Designs logos, posters and brochures", "Please make a flyer for our shop"},
}

// Floor measures a model. It returns the similarity below which a request probably has nothing to
// do with an agent that texts describe: halfway between the mean similarities of unrelated and of
// proper requests. No constant will do, because to some models all texts are similar. The result
// is 0 if the model cannot tell the two apart.
func Floor(ctx context.Context, size int, embed Embed) (float64, error) {
	requests, trades := make([]string, len(probes)), make([][][]string, len(probes))
	var phrases []string
	for i, p := range probes {
		requests[i], trades[i] = p.request, Phrases([]string{p.trade})
		phrases = append(phrases, trades[i][0]...)
	}
	described, err := embed(ctx, phrases, size, false)
	if err != nil {
		return 0, err
	}
	asked, err := embed(ctx, slices.Concat(requests, VagueRequests), size, true)
	if err != nil {
		return 0, err
	}
	var proper, unrelated float64
	n := float64(len(probes))
	for i, texts := range trades {
		vectors := Blend(texts, described[:len(texts[0])], asked[len(probes):])
		described = described[len(texts[0]):]
		for j := range vectors {
			vectors[j], _ = Normalize(vectors[j])
		}
		for j, request := range asked[:len(probes)] {
			unit, _ := Normalize(request)
			s := Similarity(unit, vectors)
			if i == j {
				proper += s / n
			} else {
				unrelated += s / (n * (n - 1))
			}
		}
	}
	if proper <= unrelated {
		return 0, nil
	}
	return (unrelated + proper) / 2, nil
}

// The floor holds for up to floorTrades trades. Beyond that, it gains floorGrowth of its distance
// to 1 for each factor of e.
const (
	floorTrades = 5
	floorGrowth = 0.058
)

// floorAmong returns the floor for a number of trades. The more there are, the nearer the best of
// them is to an unfit request, by chance.
func floorAmong(trades int, floor float64) float64 {
	if floor == 0 || trades <= floorTrades {
		return floor
	}
	return floor + (1-floor)*floorGrowth*math.Log(float64(min(trades, TradesMax))/floorTrades)
}
