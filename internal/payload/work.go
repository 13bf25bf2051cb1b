package payload

import "github.com/vectord/vectord/api"

// A filter may have a hundred thousand conditions, and each of them may read a whole payload.
// Nothing can interrupt the test of one point, and in a write all later writes wait for it. So a
// filter counts its work on a point, and gives up at a limit. The count is the same on every
// replica.
//
// One unit of work is the test of a condition on a small payload, about 30 ns.
const (
	// workMax is the limit for one point. It lets 2,000 conditions split a text of 100 KB into words.
	workMax = 1 << 27

	// A condition takes one more unit for each payloadBytesPerUnit, because it searches the keys.
	payloadBytesPerUnit = 128
	// Splitting a text into tokens takes one unit for each textBytesPerUnit.
	textBytesPerUnit = 2
)

// ErrTooMuchWork says that a filter has given up on a point.
var ErrTooMuchWork = api.Errorf(api.KindUnprocessable,
	"filter: too many of its conditions read a very large payload: send fewer conditions at a time")

// meter counts the work of a filter on one point. A nil meter counts nothing.
type meter struct {
	units        int
	perCondition int
}

func newMeter(payloadBytes int) *meter {
	return &meter{perCondition: 1 + payloadBytes/payloadBytesPerUnit}
}

// add counts units of work.
func (m *meter) add(units int) {
	if m != nil {
		m.units += units
	}
}

// next counts a condition, and reports whether the filter may still test it. If not, the filter's
// result means nothing.
func (m *meter) next() bool {
	if m == nil {
		return true
	}
	m.units += m.perCondition
	return !m.exceeded()
}

func (m *meter) exceeded() bool { return m != nil && m.units > workMax }
