package thumbnail

import (
	"cmp"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/osfs"
)

// entry holds the file name and the encryption key of one cached rendition.
type entry struct {
	size Size
	name string
	key  []byte
}

// identify derives the cache entry from the identity of a file's content, which a rename or a change of mode or
// times does not affect. The creation time distinguishes files that had the same inode number, as after a
// restore of the metadata. Raise the version number in info when a decoder is corrected, so that wrong
// renditions and failures are not served from this cache or from browsers'.
func identify(storeKey []byte, o *Original, size Size) entry {
	a := &o.Attr
	info := fmt.Sprintf("thumbnail 2 %s %q %d %d %d %d", size, o.Volume, uint64(a.Ino), a.Btime.UnixNano(), a.Size, a.ContentVersion())
	b, _ := hkdf.Key(sha256.New, storeKey, nil, info, 48) // fails only for much longer keys
	return entry{size, hex.EncodeToString(b[:16]), b[16:]}
}

func (e entry) aead() cipher.AEAD {
	block, _ := aes.NewCipher(e.key)               // the length is right
	aead, _ := cipher.NewGCMWithRandomNonce(block) // the block is AES
	return aead
}

const (
	// shards is the number of directories: 16 for each size. Each has an equal part of the space, so large
	// renditions do not displace thumbnails, and making room reads one directory.
	shards = 32
	// block is the unit in which files take space, in bytes.
	block = 4096
	// touchEvery is how precisely the time of last use is kept.
	touchEvery = time.Hour
)

// cache is a size-bounded set of encrypted files, with least-recently-used eviction. Safe for concurrent use.
type cache struct {
	dir   string
	space int64
	clock clock.Clock

	mu   sync.Mutex
	used map[string]int64 // bytes by directory, once it has been read; guarded by mu
}

func (c *cache) shard(e entry) string { return filepath.Join(c.dir, string(e.size), e.name[:1]) }

// get returns nil for an entry that is missing or damaged.
func (c *cache) get(e entry) []byte {
	path := filepath.Join(c.shard(e), e.name)
	sealed, err := os.ReadFile(path)
	if err != nil {
		return nil
	}
	plain, err := e.aead().Open(nil, nil, sealed, nil)
	if err != nil {
		return nil
	}
	if info, err := os.Stat(path); err == nil && c.clock.Now().Sub(info.ModTime()) > touchEvery {
		_ = os.Chtimes(path, time.Time{}, c.clock.Now()) // at worst it is evicted early
	}
	return plain
}

func (c *cache) put(e entry, plain []byte) error {
	sealed, dir := e.aead().Seal(nil, nil, plain, nil), c.shard(e)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	disk, err := osfs.OS{}.StatFS(dir)
	if err != nil {
		return err
	}
	// The metadata may be on this disk, so the cache gives way as the disk fills.
	limit, need := min(c.space, disk.Avail/4)/shards, blocks(int64(len(sealed)))
	used, known := c.used[dir]
	if !known || used+need > limit {
		if used, err = trim(dir, limit-need, limit/10); err != nil {
			return err
		}
	}
	if c.used == nil {
		c.used = map[string]int64{}
	}
	if c.used[dir] = used; need > limit {
		return nil
	}
	c.used[dir] += need
	// The write need not be atomic: a partial file fails authentication, and its reader then waits in
	// Maker.Get.
	return os.WriteFile(filepath.Join(dir, e.name), sealed, 0o600)
}

func blocks(size int64) int64 { return max(1, (size+block-1)/block) * block }

// trim returns the bytes in a directory. If they exceed limit, it first removes the oldest files until slack more is free.
func trim(dir string, limit, slack int64) (used int64, err error) {
	names, err := os.ReadDir(dir)
	if err != nil {
		return 0, err
	}
	type file struct {
		name       string
		size, used int64
	}
	files := make([]file, 0, len(names))
	for _, name := range names {
		if info, err := name.Info(); err == nil {
			files = append(files, file{name.Name(), blocks(info.Size()), info.ModTime().UnixNano()})
			used += blocks(info.Size())
		}
	}
	if used <= limit {
		return used, nil
	}
	slices.SortFunc(files, func(a, b file) int { return cmp.Compare(a.used, b.used) })
	for _, f := range files {
		if used <= limit-slack {
			break
		}
		if err := os.Remove(filepath.Join(dir, f.name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return used, err
		}
		used -= f.size
	}
	return used, nil
}
