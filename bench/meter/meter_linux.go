package meter

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// UsageOf returns the usage of a process, or an error if the process has ended.
func UsageOf(process int) (u Usage, err error) {
	// The clock of a process counts nanoseconds, and /proc only hundredths of a second. The id is
	// computed as in clock_getcpuclockid(3).
	var cpu unix.Timespec
	if err := unix.ClockGettime(int32(^process<<3|2), &cpu); err != nil {
		return u, fmt.Errorf("processor time of the server: %w", err)
	}
	u.CPU = time.Duration(cpu.Nano())
	var text []byte
	for _, name := range []string{"status", "io"} {
		more, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", process, name))
		if err != nil {
			return u, fmt.Errorf("the server has ended, or cannot be measured: %w", err)
		}
		text = append(text, more...)
	}
	for name, value := range map[string]*int64{
		"RssAnon": &u.Anonymous, "VmRSS": &u.Resident, "read_bytes": &u.Read, "write_bytes": &u.Written,
	} {
		_, rest, _ := strings.Cut(string(text), "\n"+name+":")
		if _, err := fmt.Sscan(rest, value); err != nil {
			return u, fmt.Errorf("the server has ended: /proc/%d has no %s", process, name)
		}
	}
	u.Anonymous, u.Resident = u.Anonymous<<10, u.Resident<<10
	return u, nil
}

// Wakeups returns how often the current threads of a process have gone to sleep.
func Wakeups(process int) (int64, error) {
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", process))
	if err != nil {
		return 0, err
	}

	var sum int64
	for _, thread := range threads {
		status, err := os.ReadFile(thread)
		if err != nil {
			continue // the thread has ended
		}
		var n int64
		_, rest, _ := strings.Cut(string(status), "\nvoluntary_ctxt_switches:")
		if _, err := fmt.Sscan(rest, &n); err != nil {
			return 0, fmt.Errorf("wakeups in %s: %w", thread, err)
		}
		sum += n
	}
	return sum, nil
}

// DiskBytes returns the space that the files below dir take.
func DiskBytes(dir string) (bytes int64, err error) {
	const blockBytes = 512
	err = eachFile(dir, func(_ string, entry fs.DirEntry) error {
		info, err := entry.Info()
		if err == nil {
			bytes += info.Sys().(*syscall.Stat_t).Blocks * blockBytes
		}
		return err
	})
	return bytes, err
}

// Evict drops the files below dir from the page cache, except for pages that a process has mapped.
func Evict(dir string) error {
	return eachFile(dir, func(path string, _ fs.DirEntry) error {
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		return errors.Join(f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close())
	})
}

// Preload reads the files below dir into the page cache, unless they would fill more than half of
// the machine's memory. Some systems drop pages after a minute without use, even if memory is free.
func Preload(dir string) error {
	var machine unix.Sysinfo_t
	if err := unix.Sysinfo(&machine); err != nil {
		return fmt.Errorf("size of the memory: %w", err)
	}
	if size, err := DiskBytes(dir); err != nil || 2*uint64(size) > machine.Totalram*uint64(machine.Unit) {
		return err
	}
	return eachFile(dir, func(path string, _ fs.DirEntry) error {
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, f)
		return errors.Join(err, f.Close())
	})
}

// eachFile calls fn for each file below dir. It ignores files that the server removes meanwhile.
func eachFile(dir string, fn func(path string, entry fs.DirEntry) error) error {
	return filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			err = fn(path, entry)
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
}
