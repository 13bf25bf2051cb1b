//go:build !linux

package meter

import "errors"

var errNeedsLinux = errors.New("only Linux reports what another process reads and writes")

// UsageOf returns an error, because it needs Linux.
func UsageOf(int) (Usage, error) { return Usage{}, errNeedsLinux }

// Wakeups returns an error, because it needs Linux.
func Wakeups(int) (int64, error) { return 0, errNeedsLinux }

// DiskBytes returns an error, because it needs Linux.
func DiskBytes(string) (int64, error) { return 0, errNeedsLinux }

// Evict returns an error, because it needs Linux.
func Evict(string) error { return errNeedsLinux }

// Preload returns an error, because it needs Linux.
func Preload(string) error { return errNeedsLinux }
