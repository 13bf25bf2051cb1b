//go:build !linux

package scale

import "errors"

var errNeedsLinux = errors.New("only Linux reports what another process reads and writes")

func usageOf(int) (usage, error) { return usage{}, errNeedsLinux }

func diskBytes(string) (int64, error) { return 0, errNeedsLinux }

func evict(string) error { return errNeedsLinux }

func preload(string) error { return errNeedsLinux }
