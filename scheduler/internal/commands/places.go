package commands

import (
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/binary"
)

// appendPlaces appends the places of all steps, which end a CommandPlacedCalls.
func appendPlaces(dst []byte, calls []Call) []byte {
	for i := range calls {
		for j := range calls[i].Steps {
			dst = AppendPlace(dst, &calls[i].Steps[j].StepPlace)
		}
	}
	return dst
}

// ReadPlaces reads the rest of a CommandPlacedCalls, after ReadCalls.
func ReadPlaces(r *binary.Reader, calls []Call) {
	for i := range calls {
		c := &calls[i]
		c.Placed = len(c.Steps) > 0
		for j := range c.Steps {
			c.Steps[j].StepPlace = ReadPlace(r)
		}
	}
}

// AppendPlace appends the place of a step.
func AppendPlace(dst []byte, p *api.StepPlace) []byte {
	return binary.AppendBytes(binary.AppendBytes(binary.AppendBytes(dst, p.After), p.Beside), p.Signature)
}

// ReadPlace reads what AppendPlace has encoded.
func ReadPlace(r *binary.Reader) api.StepPlace {
	return api.StepPlace{After: r.String(), Beside: r.String(), Signature: r.String()}
}
