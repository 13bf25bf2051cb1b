package rest

import (
	"fmt"
	"testing"
)

func TestTimesCountInTheZoneOfTheirRequest(t *testing.T) {
	f := func(time, zone, want string) {
		t.Helper()
		c, err1 := ReadConversation(fmt.Appendf(nil, `{"messages":[],"created_at":%q,"time_zone":%q}`, time, zone))
		body := fmt.Appendf(nil, `{"text":"x","as_of":%q,"time_zone":%q}`, time, zone)
		recall, err2 := ReadRecallQuery(body)
		search, err3 := ReadMemoryQuery(body)
		for _, got := range []string{fmt.Sprint(c.Created, " ", c.TimeZone), fmt.Sprint(recall.AsOf, " ", recall.TimeZone),
			fmt.Sprint(search.AsOf, " ", search.TimeZone)} {
			if got != want {
				t.Errorf("got %s, want %s; errors: %v, %v, %v", got, want, err1, err2, err3)
			}
		}
	}
	f("2026-03-02T01:30:00", "America/New_York", "2026-03-02T06:30:00Z America/New_York")
	f("2026-03-02T01:30:00Z", "America/New_York", "2026-03-02T01:30:00Z America/New_York")
	f("2026-03-02T01:30:00+01:00", "", "2026-03-02T00:30:00Z +01:00")
	f("2026-03-02", "", "2026-03-02T00:00:00Z ")
}
