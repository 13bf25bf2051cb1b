package payload

import "github.com/vectord/vectord/api"

// geoBox compiles {"geo_bounding_box": {...}}.
func geoBox(f *api.FieldCondition, at Path, _ Rules) test {
	if f.GeoBox == nil {
		return nil
	}
	return anyPlace(at, inBox(*f.GeoBox))
}

// geoRadius compiles {"geo_radius": {...}}.
func geoRadius(f *api.FieldCondition, at Path, _ Rules) test {
	if f.GeoRadius == nil {
		return nil
	}
	return anyPlace(at, inRadius(*f.GeoRadius))
}

// geoPolygon compiles {"geo_polygon": {...}}.
func geoPolygon(f *api.FieldCondition, at Path, _ Rules) test {
	if f.GeoPolygon == nil {
		return nil
	}
	return anyPlace(at, inPolygon(*f.GeoPolygon))
}

func anyPlace(at Path, contains func(api.GeoPoint) bool) test {
	return anyElement(at, func(e Value) bool {
		place, ok := e.Place()
		return ok && contains(place)
	})
}
