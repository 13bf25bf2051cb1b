package quota

import "time"

// bytesPerTimeout is the size of the largest request that gets only the usual time.
const bytesPerTimeout = 32 << 20

// TimeFor returns the time for a request of so many bytes, if a small one gets the usual time.
func TimeFor(bytes int, usual time.Duration) time.Duration {
	return usual * time.Duration(1+max(bytes-1, 0)/bytesPerTimeout)
}
