package live

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Layer is the level of the system at which a call was made.
type Layer uint8

// The layers.
const (
	File   Layer = iota // a client's call of a volume
	Drive               // Strake's call of a drive
	Bucket              // Strake's request to the provider of a bucket
)

// String returns the layer's name.
func (l Layer) String() string { return [...]string{"file", "drive", "bucket"}[l] }

// Call describes a completed call. Observers must neither modify nor retain it.
type Call struct {
	Layer Layer
	Op    string // read, lookup, …
	Start time.Time
	Took  time.Duration
	Err   error
	Off   int64 // of a read or write, in bytes
	// Read and Written are bytes that the call moved.
	Read, Written int64

	// These fields are set in the File layer. If Name is set, Ino is the directory that contains the name.
	// ToDir and To are the target of a rename.
	FS     vfs.FS
	Ino    fsapi.Ino
	Name   string
	ToDir  fsapi.Ino
	To     string
	Caller vfs.Caller

	// These fields are set in the other layers: the name of the drive, and the blob or object key.
	Place string
	Key   string
}

// Failed reports whether the call ended with an error that deserves attention. Routine results, such as a
// missing name or a lock conflict, do not count.
func (c *Call) Failed() bool {
	if c.Err == nil || errors.Is(c.Err, io.EOF) {
		return false
	}
	switch fsapi.KindOf(c.Err) {
	case fsapi.NotExist, fsapi.Exist, fsapi.NoAttr, fsapi.Range, fsapi.WouldBlock, fsapi.Interrupted, fsapi.Precondition:
		return false
	}
	return true
}

// Observer receives completed calls. Called runs concurrently on the goroutines that made them, so it must be fast.
type Observer interface {
	Called(ctx context.Context, c *Call)
}

// Hub distributes calls to observers. The zero value is ready to use. It is safe for concurrent use.
type Hub struct {
	all atomic.Pointer[[]Observer] // copied on write; nil if there is no observer
	mu  sync.Mutex                 // serializes updates of all
}

// HasObservers reports whether the hub has an observer. Producers check it before they build a Call.
func (h *Hub) HasObservers() bool { return h.all.Load() != nil }

// Notify passes c to every observer.
func (h *Hub) Notify(ctx context.Context, c *Call) {
	if all := h.all.Load(); all != nil {
		for _, o := range *all {
			o.Called(ctx, c)
		}
	}
}

// Add registers an observer, whose type must be comparable. Adding it again has no effect.
func (h *Hub) Add(o Observer) { h.change(o, true) }

// Remove unregisters an observer. A concurrent Notify may still call it.
func (h *Hub) Remove(o Observer) { h.change(o, false) }

func (h *Hub) change(o Observer, add bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	var all []Observer
	if was := h.all.Load(); was != nil {
		for _, x := range *was {
			if x != o {
				all = append(all, x)
			}
		}
	}
	if add {
		all = append(all, o)
	}
	if len(all) == 0 {
		h.all.Store(nil)
		return
	}
	h.all.Store(&all)
}

// maxDepth bounds the directories of a path that is looked up.
const maxDepth = 256

// Path returns the absolute path of an inode in its volume, or "" if it cannot be found, as after an unlink.
func Path(ctx context.Context, fs vfs.FS, ino fsapi.Ino) string {
	var names []string
	for range maxDepth {
		dir, name, err := fs.Parent(ctx, ino)
		if err != nil {
			return ""
		}
		if dir == 0 {
			break
		}
		names, ino = append(names, name), dir
	}
	var b strings.Builder
	for i := len(names) - 1; i >= 0; i-- {
		b.WriteByte('/')
		b.WriteString(names[i])
	}
	if b.Len() == 0 {
		return "/"
	}
	return b.String()
}

// Child joins the result of Path with a name. It returns "" if dir is "".
func Child(dir, name string) string {
	switch {
	case dir == "" || name == "":
		return dir
	case dir == "/":
		return "/" + name
	}
	return dir + "/" + name
}
