//go:build !unix

package upload

func yieldToServer() {}
