package relevance

import (
	"time"

	"github.com/vectord/vectord/api"
)

// Zone has the asker's offsets from UTC, the newest first. Shards get these instead of a name,
// because their machines may know other rules for it. The zero value is UTC.
type Zone []struct{ Since, Offset api.Datetime }

// offsetsMax covers ten years of daylight saving time. Earlier times have the last offset.
const offsetsMax = 20

func zoneAt(t time.Time) (z Zone) {
	for range offsetsMax {
		_, seconds := t.Zone()
		since, _ := t.ZoneBounds()
		z = append(z, struct{ Since, Offset api.Datetime }{Offset: api.Datetime(seconds) * 1_000_000})
		if since.Unix() <= 0 {
			break
		}
		z[len(z)-1].Since, t = api.Datetime(since.UnixMicro()), since.Add(-time.Second)
	}
	return z
}

// local returns what the zone's clocks show at a time, as a Period has it.
func (z Zone) local(t api.Datetime) api.Datetime {
	for i, one := range z {
		if t >= one.Since || i == len(z)-1 {
			return t + one.Offset
		}
	}
	return t
}
