//go:build !race

package conns

func orderAfterWrite(int) {}
