package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"

	"github.com/vectord/vectord/internal/durable"
)

// IdentityFile is in the data directory and in its folder RaftDir. The two files are copies of each
// other, in case one is lost or damaged.
const IdentityFile = "node.json"

// An Identity is what a cluster's node remembers about itself even if the rest of its data is lost.
type Identity struct {
	nodeRecord
	dataDir string
	// Copied is true if the data directory is a copy, perhaps an old one. In a copy, the creation time
	// in an IdentityFile differs from the creation time of the file itself.
	Copied bool
	fresh  bool // the node starts for the first time
	stale  bool // a file must be written: it is missing, damaged or outdated

	mu sync.Mutex // guards the fields Others and stale, once the node has opened
}

// nodeRecord is the content of an IdentityFile.
type nodeRecord struct {
	ID        uint64 `json:"id"`               // drawn at the first start
	Others    bool   `json:"others,omitempty"` // there are other voters, which can send this node data that it has lost
	BirthTime int64  `json:"born,omitempty"`   // when this very file was created, in nanoseconds since 1970; 0: unknown
	Sum       uint32 `json:"sum,omitempty"`    // CRC-32 of this JSON without Sum
}

func identityFiles(dataDir string) []string {
	return []string{filepath.Join(dataDir, IdentityFile), filepath.Join(dataDir, RaftDir, IdentityFile)}
}

// IsMember reports whether a data directory belongs to a node of a cluster.
func IsMember(dataDir string) bool {
	for _, path := range identityFiles(dataDir) {
		if _, err := os.Stat(path); err == nil {
			return true
		}
	}
	return false
}

// OpenIdentity reads the identity of a node, or makes a new one. The caller saves it after it has
// opened the replicated logs.
func OpenIdentity(dataDir string) (*Identity, error) {
	i := &Identity{dataDir: dataDir}
	var damages []error
	for _, path := range identityFiles(dataDir) {
		r, err := readNodeRecord(path)
		switch {
		case errors.Is(err, os.ErrNotExist):
			i.stale = true
			continue
		case err != nil:
			i.stale = true
			damages = append(damages, fmt.Errorf("read the node's number from %q: %w", path, err))
			continue
		}
		at, err := birthTime(path)
		if err != nil {
			return nil, err
		}
		i.nodeRecord = r
		i.Copied = i.Copied || r.BirthTime != 0 && at != 0 && r.BirthTime != at
		i.stale = i.stale || r.BirthTime != at
	}
	if i.ID == 0 {
		if len(damages) > 0 {
			return nil, errors.Join(damages...)
		}
		i.ID, i.fresh = 1+rand.Uint64N(1<<53-1), true // JavaScript can represent it exactly
	}
	return i, nil
}

func readNodeRecord(path string) (r nodeRecord, err error) {
	b, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(b, &r)
	}
	switch {
	case err != nil:
		return r, err
	case r.ID == 0:
		return r, errors.New("it has no number")
	case r.Sum == 0:
		return r, errors.New("it has no checksum: it is damaged, or so old that its data must be imported again")
	case r.Sum != r.checksum():
		return r, errors.New("its checksum does not match")
	}
	return r, nil
}

func (r nodeRecord) checksum() uint32 {
	r.Sum = 0
	b, err := json.Marshal(r)
	if err != nil {
		panic(err) // impossible for numbers
	}
	return max(crc32.ChecksumIEEE(b), 1)
}

// Save writes both files if they are stale.
func (i *Identity) Save() error {
	if !i.stale {
		return nil
	}
	for _, path := range identityFiles(i.dataDir) {
		if err := i.saveTo(path); err != nil {
			return fmt.Errorf("write the node's number: %w", err)
		}
	}
	i.stale = false
	return nil
}

func (i *Identity) saveTo(path string) error {
	if err := durable.MakeDir(durable.OS, filepath.Dir(path)); err != nil {
		return err
	}
	temp := path + ".tmp"
	return durable.ReplaceFile(durable.OS, path, temp, func(f durable.File) (err error) {
		r := i.nodeRecord
		if r.BirthTime, err = birthTime(temp); err != nil {
			return err
		}
		r.Sum = r.checksum()
		b, err := json.Marshal(r)
		if err == nil {
			_, err = f.Write(b)
		}
		return err
	})
}

func (i *Identity) others() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.Others
}

// note records whether there are other voters.
func (i *Identity) note(others bool) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.Others == others {
		return nil
	}
	i.Others, i.stale = others, true
	return i.Save()
}
