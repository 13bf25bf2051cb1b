//go:build !race

package arrival

func orderAfterWrite(int) {}
