package payload

import "github.com/vectord/vectord/api"

// slice compiles {"slice": {"total": 2, "index": 0}}.
func slice(_ *compiler, of *api.Condition) test {
	if of.Slice == nil {
		return nil
	}
	total, index := uint64(of.Slice.Total), uint64(of.Slice.Index)
	return func(p View, _ Value) bool { return p.ID.Hash()%total == index }
}
