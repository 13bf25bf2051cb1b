//go:build !unix

package folder

import "time"

// statusOf returns the time of the file's content, because these systems tell no more in a listing.
func statusOf(f *File) (changed time.Time, inode uint64, err error) { return f.Modified, 0, nil }
