package payload

import (
	"math"

	"github.com/vectord/vectord/api"
)

// earthRadius is in metres: the mean radius R1 of the Geodetic Reference System 1980 (Moritz,
// Geodetic Reference System 1980, Journal of Geodesy 74, 2000).
const earthRadius = 6_371_008.8

// inBox returns a function that tests whether a place is in a box.
func inBox(b api.GeoBox) func(api.GeoPoint) bool {
	west, east := b.TopLeft.Lon, b.BottomRight.Lon
	return func(p api.GeoPoint) bool {
		between := p.Lon > west && p.Lon < east
		if west > east { // across the antimeridian
			between = p.Lon > west || p.Lon < east
		}
		return between && p.Lat > b.BottomRight.Lat && p.Lat < b.TopLeft.Lat
	}
}

// inRadius returns a function that tests whether a place is less than the radius away from the
// center.
func inRadius(r api.GeoRadius) func(api.GeoPoint) bool {
	return func(p api.GeoPoint) bool { return Distance(r.Center, p) < r.Radius }
}

// Distance returns the great-circle distance between two places in metres. It uses the haversine
// formula, which stays exact for places that are close together.
func Distance(a, b api.GeoPoint) float64 {
	const radians = math.Pi / 180
	dLat := math.Sin((b.Lat - a.Lat) * radians / 2)
	dLon := math.Sin((b.Lon - a.Lon) * radians / 2)
	h := dLat*dLat + math.Cos(a.Lat*radians)*math.Cos(b.Lat*radians)*dLon*dLon
	return 2 * earthRadius * math.Asin(math.Sqrt(min(h, 1)))
}

// inPolygon returns a function that tests whether a place is inside a polygon and outside its
// holes.
func inPolygon(polygon api.GeoPolygon) func(api.GeoPoint) bool {
	low, high := boxOf(polygon.Exterior)
	return func(p api.GeoPoint) bool {
		if p.Lon < low.Lon || p.Lon > high.Lon || p.Lat < low.Lat || p.Lat > high.Lat {
			return false
		}
		if inside, _ := inRing(polygon.Exterior, p); !inside {
			return false
		}
		for _, hole := range polygon.Interiors {
			if inside, border := inRing(hole, p); inside || border {
				return false
			}
		}
		return true
	}
}

// inRing reports whether p is inside the ring or on its border, never both. A place is inside if a
// ray from it to the east crosses the ring an odd number of times.
func inRing(ring api.GeoRing, p api.GeoPoint) (inside, border bool) {
	for i := range len(ring) - 1 {
		a, b := ring[i], ring[i+1]
		if a.Lat > b.Lat {
			a, b = b, a
		}
		// The number side is positive if p is west of the line through a and b, and negative if p
		// is east of it.
		side := (b.Lon-a.Lon)*(p.Lat-a.Lat) - (p.Lon-a.Lon)*(b.Lat-a.Lat)
		if side == 0 && p.Lat >= a.Lat && p.Lat <= b.Lat && p.Lon >= min(a.Lon, b.Lon) && p.Lon <= max(a.Lon, b.Lon) {
			return false, true
		}
		if side > 0 && a.Lat <= p.Lat && p.Lat < b.Lat {
			inside = !inside
		}
	}
	return inside, false
}

// Box is the area between two meridians and two parallels. It does not cross the 180th meridian.
type Box struct {
	West, South, East, North float64
	Exact                    bool // every place in the box is in an area of the condition
}

// Boxes returns boxes that together contain all places in the areas of a condition.
func Boxes(f *api.FieldCondition) (boxes []Box) {
	if b := f.GeoBox; b != nil {
		west, south, east, north := b.TopLeft.Lon, b.BottomRight.Lat, b.BottomRight.Lon, b.TopLeft.Lat
		if west <= east {
			boxes = append(boxes, Box{west, south, east, north, true})
		} else {
			boxes = append(boxes, Box{west, south, 180, north, true}, Box{-180, south, east, north, true})
		}
	}
	if f.GeoRadius != nil {
		boxes = append(boxes, around(f.GeoRadius)...)
	}
	if f.GeoPolygon != nil {
		low, high := boxOf(f.GeoPolygon.Exterior)
		boxes = append(boxes, Box{low.Lon, low.Lat, high.Lon, high.Lat, false})
	}
	return boxes
}

// around returns boxes that together contain every place within the radius.
func around(r *api.GeoRadius) []Box {
	const degrees = 180 / math.Pi
	const slack = 1e-4 // degrees, far more than the rounding errors below and in Distance
	angle := r.Radius / earthRadius
	south, north := r.Center.Lat-angle*degrees-slack, r.Center.Lat+angle*degrees+slack
	if south <= -90 || north >= 90 { // an area with a pole includes all longitudes
		return []Box{{-180, max(south, -90), 180, min(north, 90), false}}
	}
	// west and east are the meridians that touch the circle.
	width := math.Asin(min(math.Sin(angle)/math.Cos(r.Center.Lat/degrees), 1))*degrees + slack
	west, east := r.Center.Lon-width, r.Center.Lon+width
	switch {
	case width >= 180:
		return []Box{{-180, south, 180, north, false}}
	case west < -180:
		return []Box{{-180, south, east, north, false}, {west + 360, south, 180, north, false}}
	case east > 180:
		return []Box{{west, south, 180, north, false}, {-180, south, east - 360, north, false}}
	}
	return []Box{{west, south, east, north, false}}
}

// boxOf returns the corners of the smallest box around a ring.
func boxOf(ring api.GeoRing) (low, high api.GeoPoint) {
	low, high = ring[0], ring[0]
	for _, p := range ring {
		low = api.GeoPoint{Lon: min(low.Lon, p.Lon), Lat: min(low.Lat, p.Lat)}
		high = api.GeoPoint{Lon: max(high.Lon, p.Lon), Lat: max(high.Lat, p.Lat)}
	}
	return low, high
}
