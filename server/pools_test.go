package server

import (
	"context"
	"testing"

	"github.com/vectord/vectord/test/oracle"
)

// fakePools records the sizes that a pool is given.
type fakePools struct{ sizes [][2]int }

func (p *fakePools) ScalePool(_ string, minSize, maxSize int) error {
	p.sizes = append(p.sizes, [2]int{minSize, maxSize})
	return nil
}

func (p *fakePools) Pools(bool) ([]byte, error)                    { return []byte("[]"), nil }
func (p *fakePools) PutPool(context.Context, string, []byte) error { return nil }
func (p *fakePools) RemovePool(context.Context, string) error      { return nil }
func (p *fakePools) WarmingPools() []string                        { return nil }

func TestScalePool(t *testing.T) {
	p := &fakePools{}
	h := start(t, oracle.New(), Options{Pools: p})
	h.ok("POST", "/pools/p/scale", `{"min_size":2,"max_size":3}`, `true`)
	h.refused(400, "POST", "/pools/p/scale", `{"min_size":2,"maxsize":3}`, "Format error in JSON body: maxsize: unknown field")
	if len(p.sizes) != 1 || p.sizes[0] != [2]int{2, 3} {
		t.Errorf("scaled to %v", p.sizes)
	}
}
