package payloadindex

import (
	"math/bits"
	"slices"

	"github.com/RoaringBitmap/roaring/v2"
)

// counter finds the slots that are in at least n of many sets. It has a binary number for each
// slot, and one bitmap for each digit of these numbers. So adding a set takes log n steps. The
// numbers start n below the value at which they overflow.
type counter struct {
	among   *roaring.Bitmap   // other slots are not counted; shared
	digits  []*roaring.Bitmap // the lowest first
	reached *roaring.Bitmap   // the slots whose number has overflowed
}

func newCounter(n int, among *roaring.Bitmap) *counter {
	c := &counter{among: among, digits: make([]*roaring.Bitmap, bits.Len(uint(n-1))), reached: roaring.New()}
	start := 1<<len(c.digits) - n
	for i := range c.digits {
		c.digits[i] = roaring.New()
		if start>>i&1 == 1 {
			c.digits[i] = among.Clone()
		}
	}
	return c
}

// add counts each of the slots once.
func (c *counter) add(slots *roaring.Bitmap) {
	carry := roaring.And(slots, c.among)
	for i := 0; i < len(c.digits) && !carry.IsEmpty(); i++ {
		c.digits[i], carry = roaring.Xor(c.digits[i], carry), roaring.And(c.digits[i], carry)
	}
	c.reached.Or(carry)
}

func (c *counter) clone() *counter {
	// The method add replaces the bitmaps of digits and never changes them.
	return &counter{among: c.among, digits: slices.Clone(c.digits), reached: c.reached.Clone()}
}
