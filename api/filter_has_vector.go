package api

var hasVectorCondition = conditionKind{
	key:     "has_vector",
	ofPoint: true,
	read: func(c *Condition, f fields) error {
		return required(f, inCondition, "has_vector", "the name of a vector", &c.HasVector)
	},
	value: func(c *Condition) (any, bool) { return c.HasVector, c.HasVector != nil },
}
