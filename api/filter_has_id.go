package api

var hasIDCondition = conditionKind{
	key:     "has_id",
	ofPoint: true,
	read: func(c *Condition, f fields) error {
		if !f.has("has_id") {
			return Errorf(KindInvalid, "%s: has_id is missing", inCondition)
		}
		return decodeList(f, "has_id", "a list of ids", &c.HasID)
	},
	value: func(c *Condition) (any, bool) {
		if c.HasID != nil && *c.HasID == nil { // it would be written as null
			return []PointID{}, true
		}
		return c.HasID, c.HasID != nil
	},
}
