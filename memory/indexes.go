package memory

// The payload paths by which this package finds memories that refer to others.
const (
	sourcesPath   = "sources"
	overridesPath = "metadata.overrides"
	keyPath       = "metadata.message_key"
	answersPath   = "metadata.answers"
)

// IndexedPaths returns the payload paths on which a Manager needs keyword indexes, so that its
// filters read no payloads. The Engine must create them in each collection that has memories.
func IndexedPaths() []string { return []string{sourcesPath, overridesPath, keyPath, answersPath} }
