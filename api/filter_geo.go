package api

import (
	"cmp"
	"encoding/json"
	"math"
)

// GeoPoint is a place on earth, in degrees: Lon from -180 to 180, Lat from -90 to 90.
type GeoPoint struct {
	Lon float64 `json:"lon"`
	Lat float64 `json:"lat"`
}

// Valid reports whether both coordinates are in their ranges.
func (p GeoPoint) Valid() bool {
	return p.Lon >= -180 && p.Lon <= 180 && p.Lat >= -90 && p.Lat <= 90
}

// GeoBox is the area between two parallels and two meridians, without its border. If its left side
// is east of its right side, the box crosses the 180th meridian. If its top is below its bottom, it
// is empty.
type GeoBox struct {
	TopLeft     GeoPoint `json:"top_left"`
	BottomRight GeoPoint `json:"bottom_right"`
}

// GeoRadius is the area around Center, up to Radius meters along the earth's surface.
type GeoRadius struct {
	Center GeoPoint `json:"center"`
	Radius float64  `json:"radius"`
}

// GeoPolygon is the area inside Exterior but outside all Interiors, without the borders. Longitude
// and latitude are treated as plane coordinates. So edges are straight lines in this plane, and
// none crosses the 180th meridian.
type GeoPolygon struct {
	Exterior  GeoRing
	Interiors []GeoRing
}

// GeoRing is a closed line of at least 4 points. The last point equals the first.
type GeoRing []GeoPoint

// geoRingMin is the least number of points in a ring, with the first counted again at the end.
const geoRingMin = 4

func (g *GeoBox) check() error {
	return checkGeoPoints("geo_bounding_box", g.TopLeft, g.BottomRight)
}

func (g *GeoRadius) check() error {
	if r := g.Radius; !(r >= 0) || math.IsInf(r, 0) {
		return Errorf(KindUnprocessable, "geo_radius.radius: value %v invalid, must be 0 or larger and finite", r)
	}
	return checkGeoPoints("geo_radius.center", g.Center)
}

func checkGeoPoints(what string, points ...GeoPoint) error {
	for _, p := range points {
		if !p.Valid() {
			return Errorf(KindUnprocessable,
				"%s: lon %v, lat %v is no place: lon is from -180 to 180, lat from -90 to 90", what, p.Lon, p.Lat)
		}
	}
	return nil
}

func (p *GeoPolygon) check() error {
	points := 0
	for i, ring := range append([]GeoRing{p.Exterior}, p.Interiors...) {
		what := "geo_polygon.exterior"
		if i > 0 {
			what = "geo_polygon.interiors"
		}
		if points += len(ring); points > MaxPolygonPoints {
			return Errorf(KindUnprocessable, "geo_polygon: more than %d points", MaxPolygonPoints)
		}
		if len(ring) < geoRingMin {
			return Errorf(KindUnprocessable, "%s: a ring of %d points, at least %d are needed", what, len(ring), geoRingMin)
		}
		if ring[0] != ring[len(ring)-1] {
			return Errorf(KindUnprocessable, "%s: the ring is not closed: the last point must be the first", what)
		}
		if err := checkGeoPoints(what, ring...); err != nil {
			return err
		}
	}
	return nil
}

// UnmarshalJSON implements json.Unmarshaler.
func (p *GeoPoint) UnmarshalJSON(b []byte) error {
	return readMembers(b, "geo point", member{"lon", "a number", &p.Lon}, member{"lat", "a number", &p.Lat})
}

// UnmarshalJSON implements json.Unmarshaler.
func (g *GeoBox) UnmarshalJSON(b []byte) error {
	return readMembers(b, "geo_bounding_box",
		member{"top_left", "a geo point", &g.TopLeft}, member{"bottom_right", "a geo point", &g.BottomRight})
}

// UnmarshalJSON implements json.Unmarshaler.
func (g *GeoRadius) UnmarshalJSON(b []byte) error {
	return readMembers(b, "geo_radius", member{"center", "a geo point", &g.Center}, member{"radius", "a number", &g.Radius})
}

// UnmarshalJSON implements json.Unmarshaler.
func (p *GeoPolygon) UnmarshalJSON(b []byte) error {
	f, err := object(b, "geo_polygon", "exterior", "interiors")
	if err != nil {
		return err
	}
	*p = GeoPolygon{}
	err = cmp.Or(required(f, "geo_polygon", "exterior", "an object", &p.Exterior),
		decode(f, "interiors", "a list of objects", &p.Interiors))
	if len(p.Interiors) == 0 {
		p.Interiors = nil
	}
	return err
}

// MarshalJSON implements json.Marshaler.
func (p *GeoPolygon) MarshalJSON() ([]byte, error) {
	return json.Marshal(struct {
		Exterior  GeoRing   `json:"exterior"`
		Interiors []GeoRing `json:"interiors,omitempty"`
	}{p.Exterior, p.Interiors})
}

// UnmarshalJSON accepts {"points": [...]}.
func (r *GeoRing) UnmarshalJSON(b []byte) error {
	return readMembers(b, "geo_polygon", member{"points", "a list of geo points", (*[]GeoPoint)(r)})
}

// MarshalJSON implements json.Marshaler.
func (r GeoRing) MarshalJSON() ([]byte, error) {
	return json.Marshal(struct {
		Points []GeoPoint `json:"points"`
	}{r})
}
