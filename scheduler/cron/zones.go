package cron

import (
	"bufio"
	"os"
	"path/filepath"
	"runtime"
	"strings"
)

// ZoneData says which time zone data time.LoadLocation uses now, such as "2026b". Like that
// function, it prefers the data that ZONEINFO names, then the system's files.
func ZoneData() string {
	return zoneData(os.Getenv("ZONEINFO"), "/usr/share/zoneinfo", "/usr/share/lib/zoneinfo", "/usr/lib/locale/TZ", "/etc/zoneinfo")
}

func zoneData(sources ...string) string {
	for _, source := range sources {
		if _, err := os.Stat(source); err != nil {
			continue
		}
		if version, ok := strings.CutPrefix(firstLine(filepath.Join(source, "tzdata.zi")), "# version "); ok {
			return version
		}
		if version := firstLine(filepath.Join(source, "+VERSION")); version != "" { // macOS
			return version
		}
		return "unknown version in " + source
	}
	return "built into " + runtime.Version()
}

// firstLine returns "" if the file cannot be read.
func firstLine(path string) string {
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	lines := bufio.NewScanner(f)
	lines.Scan()
	return lines.Text()
}
