package offline

import (
	"context"
	"errors"
	"hash/maphash"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/lru"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// pageCache extends the spool to the dirty pages of an NFS client. The kernel keeps them through an outage of any
// length, and an NFSv3 WRITE does not say which version of the file it was made against. pageCache remembers that
// version, so that a late write to a file that has changed can go to the spool like any other unsent write.
//
// A conflict splits the file's history. The filehandles issued so far follow the conflict copy, so that the rest of
// an interrupted save joins it. Later ones have the next generation, and refer to the file.
//
// It is safe for concurrent use. mu is taken before shadows.mu.
type pageCache struct {
	enabled atomic.Bool
	seed    maphash.Seed

	mu      sync.Mutex // guards all below, and the fields of the files
	files   lru.Cache[fsapi.Ino, *cachedFile]
	copies  map[fsapi.Ino][]fsapi.Ino // the conflict copy of each past generation; 0: the server refused it
	flushed uint64                    // the kernel has no dirty page from before this connection
}

// cachedFile is a regular file of which the kernel may have dirty pages.
type cachedFile struct {
	// checking is read-locked by each write until its result is on record, and locked to compare the server's version.
	checking sync.RWMutex

	version     vfs.FileVersion // that the pages were made against
	btime       time.Time
	connection  uint64      // the last on which the server had version
	writers     int         // calls in flight
	delayed     []int64     // offsets of the writes that an outage has failed, and the kernel will repeat
	unconfirmed []sentWrite // may have changed the file after version
}

// sentWrite is a write whose result an outage has hidden.
type sentWrite struct {
	span
	hash uint64
}

// TrackPageCache must be called before an NFS client mounts the FS. Until ctx ends, it calls writeBack after each
// reconnection. That must return nil only when the kernel has sent all pages that were dirty at its start.
func (fs *FS) TrackPageCache(ctx context.Context, writeBack func(context.Context) error) {
	c, presence := &fs.kernel, &fs.session.Presence
	flushed := presence.Connections()
	c.seed, c.files.Limit, c.copies, c.flushed = maphash.MakeSeed(), maxLocations, map[fsapi.Ino][]fsapi.Ino{}, flushed
	c.enabled.Store(true)
	go func() {
		for presence.AwaitConnection(ctx, flushed) == nil {
			connection := presence.Connections()
			if writeBack(ctx) != nil {
				_ = clock.Sleep(ctx, clock.Real, reconnectPoll) // AwaitConnection notices the end of ctx
				continue
			}
			c.mu.Lock()
			flushed, c.flushed = connection, connection
			c.mu.Unlock()
		}
	}()
}

// Generation returns the generation for a new filehandle of ino.
func (fs *FS) Generation(ino fsapi.Ino) uint32 {
	fs.kernel.mu.Lock()
	defer fs.kernel.mu.Unlock()
	return uint32(len(fs.kernel.copies[ino]))
}

// Follow returns the inode to which a filehandle refers now. It returns fsapi.Stale if the server has refused the
// conflict copy.
func (fs *FS) Follow(ino fsapi.Ino, generation uint32) (fsapi.Ino, error) {
	fs.kernel.mu.Lock()
	defer fs.kernel.mu.Unlock()
	for int(generation) < len(fs.kernel.copies[ino]) {
		ino, generation = fs.kernel.copies[ino][generation], 0
	}
	if ino == 0 {
		return 0, fsapi.Errorf(fsapi.Stale, "the file lacks earlier writes: strake status says what became of them")
	}
	return ino, nil
}

// GuardWrite handles the kernel's write of p at off through a filehandle. If the file has changed since the pages
// were made, the spool puts p into a conflict copy first. GuardWrite then calls write, which must Follow the
// filehandle, and make its changes only in the given session (vfs.SessionFence).
func (fs *FS) GuardWrite(
	ctx context.Context, cred *fsapi.Cred, handle fsapi.Ino, generation uint32, p []byte, off int64, write func(fsapi.SessionID) error,
) error {
	w := &kernelWrite{fs: fs, ctx: ctx, cred: cred, handle: handle, generation: generation, data: p, off: off, write: write}
	for {
		var err error
		if w.ino, err = fs.Follow(handle, generation); err != nil {
			return err
		}
		w.file = fs.kernel.file(w.ino)
		done, err := w.attempt()
		if done || err != nil {
			fs.kernel.noteOutcome(w.file, off, err)
			return err
		}
	}
}

// kernelWrite is a call of GuardWrite.
type kernelWrite struct {
	fs         *FS
	ctx        context.Context
	cred       *fsapi.Cred
	handle     fsapi.Ino
	generation uint32
	data       []byte
	off        int64
	write      func(fsapi.SessionID) error

	ino     fsapi.Ino // to which the filehandle referred when the attempt began
	file    *cachedFile
	spooled fsapi.Ino // the inode for which the spool has had the write; 0: none
}

// attempt makes the write if the file may get it. Otherwise it brings the record or the filehandle up to date.
func (w *kernelWrite) attempt() (done bool, err error) {
	connection, session := w.fs.session.Presence.Link()
	if session == 0 || w.fs.session.Presence.Away() {
		return false, vfs.ErrAway
	}
	if err := w.fs.spool.Deliver(w.ctx, w.ino); err != nil || w.moved() { // earlier writes may end in a conflict copy
		return false, err
	}
	if w.fs.kernel.isCurrent(w.file, connection) {
		return true, w.writeInPlace(connection, session)
	}
	w.file.checking.Lock()
	defer w.file.checking.Unlock()
	if w.moved() || w.fs.kernel.isCurrent(w.file, connection) { // a concurrent write has decided
		return false, nil
	}
	if unchanged, err := w.confirmVersion(connection); unchanged || err != nil {
		return false, err
	}
	if w.spooled == w.ino { // the spool found the bytes in the file, so writing them again changes nothing
		return true, w.write(session)
	}
	w.spool()
	return false, w.fs.spool.Deliver(w.ctx, w.ino)
}

func (w *kernelWrite) moved() bool {
	now, _ := w.fs.Follow(w.handle, w.generation) // 0 after an error
	return now != w.ino
}

// writeInPlace makes the write, and records the version that results.
func (w *kernelWrite) writeInPlace(connection uint64, session fsapi.SessionID) error {
	c, f := &w.fs.kernel, w.file
	f.checking.RLock()
	defer f.checking.RUnlock()
	c.mu.Lock()
	f.writers++
	c.mu.Unlock()
	err := w.write(session)
	unknown := isOutage(err)
	if err == nil {
		_, attrErr := w.fs.observedAttr(w.ctx, w.ino)
		unknown = attrErr != nil || w.fs.session.Presence.Connections() != connection
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	f.writers--
	if unknown && f.connection <= connection {
		sent := sentWrite{span{w.off, w.off + int64(len(w.data))}, maphash.Bytes(c.seed, w.data)}
		if !slices.Contains(f.unconfirmed, sent) {
			f.unconfirmed = append(f.unconfirmed, sent)
		}
	}
	return err
}

// confirmVersion reports whether only this mount has changed the file since its record, and then updates that.
func (w *kernelWrite) confirmVersion(connection uint64) (unchanged bool, err error) {
	c, f := &w.fs.kernel, w.file
	a, err := w.fs.session.Getattr(w.ctx, w.ino)
	if gone(err) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	c.mu.Lock()
	base, sent := f.version, slices.Clone(f.unconfirmed)
	unchanged = a.Type != fsapi.TypeRegular || f.matches(&a)
	c.mu.Unlock()
	if !unchanged && a.Nlink > 0 && len(sent) > 0 {
		if unchanged, err = w.explains(sent, base, &a); err != nil && !isRefusal(err) && !gone(err) {
			return false, err
		}
	}
	if unchanged {
		c.mu.Lock()
		defer c.mu.Unlock()
		f.confirm(&a, connection)
	}
	return unchanged, nil
}

// spool hands the write over, with the version that it was made against.
func (w *kernelWrite) spool() {
	w.fs.kernel.mu.Lock()
	base, btime := w.file.version, w.file.btime
	w.fs.kernel.mu.Unlock()
	entries := w.fs.describe([]remote.UnsavedInode{{
		Ino: w.ino, Btime: btime, Cred: *w.cred, Writes: []remote.Write{{Off: w.off, Data: slices.Clone(w.data)}},
		Lineage: vfs.Lineage{Base: base, Written: []fsapi.ContentVersion{base.Content}}, // with none, only counters are compared
	}})
	// The kernel renames a file that is open instead of removing it, so a removal was another client's.
	entries[0].adopted, entries[0].Deleted = true, false
	w.fs.spool.add(&batch{At: time.Now(), Entries: entries})
	w.spooled = w.ino
}

// explains reports whether some of the sent writes, and nothing else, have made the server's file a of base.
func (w *kernelWrite) explains(sent []sentWrite, base vfs.FileVersion, a *fsapi.Attr) (bool, error) {
	file, err := w.fs.session.Open(w.ctx, w.cred, a.Ino, vfs.OpenRead)
	if err != nil {
		return false, err
	}
	defer func() { _ = file.Close() }()
	size, found := base.Size, uint64(0)
	for _, s := range sent {
		p := make([]byte, s.End-s.Off)
		n, err := file.ReadAt(w.ctx, p, s.Off)
		if err != nil {
			return false, err
		}
		if maphash.Bytes(w.fs.kernel.seed, p[:n]) == s.hash {
			size, found = max(size, s.End), found+1
		}
	}
	// Flushes and restarts advance the counter too, so it is consulted only where the size proves nothing.
	const step = vfs.ChangeCounterStep
	counted := a.Change > base.Change && a.Change/step <= (base.Change+step-1)/step+found
	return found > 0 && a.Size == size && (size > base.Size || counted), nil
}

// file returns the record of ino. A file without one has an unknown version, which matches none at the server.
func (c *pageCache) file(ino fsapi.Ino) *cachedFile {
	c.mu.Lock()
	defer c.mu.Unlock()
	f, ok := c.files.Get(ino)
	if !ok {
		f = &cachedFile{version: vfs.FileVersion{Size: math.MaxInt64}}
		c.files.Put(ino, f, 1)
	}
	return f
}

// isCurrentLocked reports whether no page of f can have outlasted an outage unchecked. REQUIRES c.mu.
func (c *pageCache) isCurrentLocked(f *cachedFile, connection uint64) bool {
	return f.connection >= connection || c.flushed >= connection && len(f.delayed) == 0
}

func (c *pageCache) isCurrent(f *cachedFile, connection uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.isCurrentLocked(f, connection)
}

func isOutage(err error) bool { return unreachable(err) || errors.Is(err, fsapi.Lost) }

// noteOutcome maintains f.delayed. With it, the check of a delayed write does not rely on the kernel's write-back, for
// which macOS may refuse to wait.
func (c *pageCache) noteOutcome(f *cachedFile, off int64, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f.delayed = slices.DeleteFunc(f.delayed, func(o int64) bool { return o == off }); isOutage(err) {
		f.delayed = append(f.delayed, off)
	}
}

// matches reports whether the server's file a has the version of f. REQUIRES pageCache.mu.
func (f *cachedFile) matches(a *fsapi.Attr) bool {
	return a.Nlink > 0 && a.Btime.Equal(f.btime) && a.Size == f.version.Size && a.ContentVersion() == f.version.Content
}

// confirm records that the kernel's pages belong to a, which the server had on a connection. REQUIRES pageCache.mu.
func (f *cachedFile) confirm(a *fsapi.Attr, connection uint64) {
	if connection > f.connection {
		f.connection, f.delayed, f.unconfirmed = connection, nil, nil
	}
	f.version, f.btime = vfs.VersionOf(a), a.Btime
}

// observed makes a call that only reads the attributes of an inode, and passes them to observe.
func (fs *FS) observed(call func() (fsapi.Attr, error)) (fsapi.Attr, error) {
	if !fs.kernel.enabled.Load() {
		return call()
	}
	for {
		connection := fs.session.Presence.Connections()
		a, err := call()
		if err != nil || fs.observe(&a, connection, false) {
			return a, err
		}
	}
}

func (fs *FS) observedAttr(ctx context.Context, ino fsapi.Ino) (fsapi.Attr, error) {
	return fs.observed(func() (fsapi.Attr, error) { return fs.session.Getattr(ctx, ino) })
}

// observe notes attributes that the kernel is about to get. own means that this mount's change has produced them. It
// returns false if the connection has changed since the call began, so that their age is unknown.
func (fs *FS) observe(a *fsapi.Attr, connection uint64, own bool) bool {
	c := &fs.kernel
	if !c.enabled.Load() || a.Type != fsapi.TypeRegular {
		return true
	}
	if fs.session.Presence.Connections() != connection {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	f, known := c.files.Get(a.Ino)
	if !known {
		f = &cachedFile{}
		c.files.Put(a.Ino, f, 1)
	}
	switch same := f.matches(a); {
	case f.connection > connection || f.connection == connection && a.Change < f.version.Change: // a concurrent call was faster
	case !known || same || c.isCurrentLocked(f, connection): // else the kernel keeps its dirty pages whatever it learns
		if !same && !own && f.writers == 0 {
			fs.shadows.drop(a.Ino)
		}
		f.confirm(a, connection)
	}
	return true
}

// hasNewer reports whether the kernel knows a later version of a file than the offline cache's a. Given a, it would
// append at the old size, and overwrite the end of the file.
func (c *pageCache) hasNewer(a *fsapi.Attr) bool {
	if !c.enabled.Load() {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	f, ok := c.files.Get(a.Ino)
	return ok && (len(f.unconfirmed) > 0 || a.Change < f.version.Change && !f.matches(a))
}

// rebase notes that the content of a is entirely this mount's work.
func (c *pageCache) rebase(a *fsapi.Attr) {
	if !c.enabled.Load() || a.Type != fsapi.TypeRegular {
		return
	}
	f := c.file(a.Ino)
	c.mu.Lock()
	defer c.mu.Unlock()
	f.version, f.btime, f.unconfirmed = vfs.VersionOf(a), a.Btime, nil
}

// followDelivery makes the kernel's further writes follow those that the spool has delivered.
func (fs *FS) followDelivery(d *delivery) {
	c := &fs.kernel
	if !c.enabled.Load() || !d.adopted {
		return
	}
	if d.holder != 0 {
		if a, err := d.session.Getattr(d.ctx, d.holder); err == nil { // else a further write makes a conflict copy
			c.rebase(&a)
		}
	}
	if d.lacksWrites && len(d.Ranges) > 0 {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.copies[d.Ino] = append(c.copies[d.Ino], d.holder)
		c.files.Remove(d.Ino)
		fs.shadows.drop(d.Ino)
	}
}
