//go:build linux || darwin

package embedding

import (
	"fmt"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// mapped passes the content of a file to a function, without reading it into the memory of the
// process. The file stays mapped, because a model with int8 weights uses them where they are. So
// nobody may shorten the file while the process runs. Replacing it by another one is safe.
func mapped(name string, use func(content string) error) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if info.Size() == 0 {
		return use("")
	}
	b, err := unix.Mmap(int(f.Fd()), 0, int(info.Size()), unix.PROT_READ, unix.MAP_PRIVATE)
	if err != nil {
		return fmt.Errorf("map %d bytes: %w", info.Size(), err)
	}
	// The pages that were read no longer count as memory of the process. If they are needed again,
	// the system reads them from the file.
	defer func() { _ = unix.Madvise(b, unix.MADV_DONTNEED) }()
	return use(unsafe.String(unsafe.SliceData(b), len(b)))
}
