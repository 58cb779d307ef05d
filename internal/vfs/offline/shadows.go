package offline

import (
	"context"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/lru"
	"github.com/strakefs/strake/internal/vfs"
)

// shadows keeps in-memory copies of the small files that this mount is writing, as its programs see them. With
// a shadow, a conflict copy is exactly this computer's version of the file. Without one, it is this computer's
// writes on top of another client's version. It is safe for concurrent use.
type shadows struct {
	enabled bool // only on a soft mount: a shadow costs a read at each open, and conflicts are rare elsewhere

	mu    sync.Mutex
	files lru.Cache[fsapi.Ino, []byte] // guarded by mu
}

// Limits in bytes. The session reads a file of up to maxShadow bytes from its cache, or in a single call.
const (
	maxShadow    = 64<<10 - 1
	shadowsLimit = 16 << 20
)

// open loads the shadow of a file that was opened for writing with the attributes a. A file that the user
// cannot read gets no shadow.
func (s *shadows) open(ctx context.Context, fs vfs.FS, c *fsapi.Cred, a *fsapi.Attr) {
	s.drop(a.Ino)
	if !s.enabled || a.Size > maxShadow {
		return
	}
	content := make([]byte, a.Size)
	if a.Size > 0 {
		f, err := fs.Open(ctx, c, a.Ino, vfs.OpenRead|vfs.OpenStable)
		if err != nil {
			return
		}
		n, err := f.ReadAt(ctx, content, 0)
		if _ = f.Close(); err != nil || n < len(content) {
			return
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.putLocked(a.Ino, content)
}

func (s *shadows) putLocked(ino fsapi.Ino, content []byte) {
	const overhead = 128
	s.files.Limit = shadowsLimit
	s.files.Put(ino, content, int64(cap(content))+overhead)
}

// write applies a write to the file's shadow. With truncate, the shadow then ends at off+len(p). A shadow that
// would exceed maxShadow is dropped.
func (s *shadows) write(ino fsapi.Ino, p []byte, off int64, truncate bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	content, ok := s.files.Get(ino)
	if !ok || off < 0 || off > maxShadow-int64(len(p)) {
		s.files.Remove(ino)
		return
	}
	end := int(off) + len(p)
	if content = append(content, make([]byte, max(end-len(content), 0))...); truncate {
		content = content[:end]
	}
	copy(content[off:], p)
	s.putLocked(ino, content)
}

// drop discards a shadow. Call it for any change of the content that write cannot mirror.
func (s *shadows) drop(ino fsapi.Ino) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.files.Remove(ino)
}

// get returns a copy of a file's content; nil if it is not known.
func (s *shadows) get(ino fsapi.Ino) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	content, _ := s.files.Get(ino)
	return slices.Clone(content)
}
