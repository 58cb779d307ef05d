package plain

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

const (
	// copyStep is how many bytes are copied between checks for stale copies, which take priority.
	copyStep = 1 << 20
	// retryDelay is the pause after a failed update of a copy.
	retryDelay = time.Second
	// diskReserve is how many bytes a new copy must leave free on the disk for the server's own use.
	diskReserve = 1 << 30
)

// errChanged means that a file changed while it was being copied.
var errChanged = errors.New("the file changed")

// run is the cache's only goroutine. It creates new copies, but always updates stale ones first, because
// programs are reading those.
func (c *Cache) run() {
	defer close(c.done)
	for {
		select {
		case <-c.wake:
		case <-c.ctx.Done():
			return
		}
		for f := c.next(); f != nil; f = c.next() {
			if err := c.fill(f); err != nil && !errors.Is(err, errChanged) && c.ctx.Err() == nil {
				f.bytesRead.Store(0) // do not retry at every close of the file
				c.o.Log.Warn("a file that is read often got no unencrypted copy", "inode", f.ino, "err", err)
			}
		}
	}
}

// next updates all stale copies, and then returns the next candidate for a new one, or nil.
func (c *Cache) next() *file {
	c.refresh()
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.hot) == 0 || c.ctx.Err() != nil {
		return nil
	}
	f := c.hot[0]
	c.hot = c.hot[1:]
	f.hot = false
	return f
}

// open opens a file with root's permissions, and also returns its size.
func (c *Cache) open(f *file) (vfs.File, int64, error) {
	from, err := c.o.FS.Open(c.ctx, &fsapi.Cred{Door: fsapi.ParseDoor("plain")}, f.ino, vfs.OpenRead|vfs.OpenNoAtime|vfs.OpenDirect|vfs.OpenScan)
	if err != nil {
		return nil, 0, err
	}
	a, err := from.Attr(c.ctx)
	if err != nil {
		return nil, 0, errors.Join(err, from.Close())
	}
	return from, a.Size, nil
}

// fill creates the copy of a file if the file is large enough, was read often enough, and fits.
func (c *Cache) fill(f *file) error {
	c.mu.Lock()
	wanted, changes := f.copy == nil && c.files[f.ino] == f, f.changes
	c.mu.Unlock()
	if !wanted {
		return nil
	}
	from, size, err := c.open(f)
	if err != nil {
		return err
	}
	defer func() { _ = from.Close() }()
	if size < minSize || f.bytesRead.Load() < minReads*size || !c.evictFor(size) || !c.freeDescriptor() {
		return nil
	}
	p := &backingFile{size: size}
	if p.f, err = createUnlinked(c.o.Dir); err != nil {
		return err
	}
	err = c.copyRange(from, p, 0, size, func() error {
		c.refresh()
		return c.checkUnchanged(f, changes)
	})
	if err == nil {
		p.id, err = c.o.Kernel.RegisterBacking(p.f)
	}
	if err != nil {
		return errors.Join(err, p.f.Close())
	}
	return c.publish(f, p, changes)
}

// checkUnchanged returns errChanged if f.changes no longer equals changes.
func (c *Cache) checkUnchanged(f *file, changes int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.checkUnchangedLocked(f, changes)
}

// checkUnchangedLocked also fails if f is no longer tracked, because its changes are then not counted.
func (c *Cache) checkUnchangedLocked(f *file, changes int) error {
	if c.files[f.ino] != f || f.changes != changes {
		return errChanged
	}
	return nil
}

// publish makes a finished copy available to later opens, unless the file has changed in the meantime.
func (c *Cache) publish(f *file, p *backingFile, changes int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.checkUnchangedLocked(f, changes); err != nil {
		c.o.Kernel.UnregisterBacking(p.id)
		return errors.Join(err, p.f.Close())
	}
	f.copy = p
	c.copies++
	c.usedBytes += p.size
	return nil
}

// evictFor drops unused copies, least recently opened first, until size more bytes fit. If that cannot free
// enough, it drops none and returns false.
func (c *Cache) evictFor(size int64) bool {
	free, err := c.o.Free()
	if err != nil {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	lacks := max(c.usedBytes+size-c.o.Max, size+diskReserve-free)
	if lacks <= 0 {
		return true
	}
	idle := c.idleLocked()
	n := 0
	for ; n < len(idle) && lacks > 0; n++ {
		lacks -= idle[n].copy.size
	}
	if lacks > 0 {
		return false
	}
	for _, f := range idle[:n] {
		c.dropLocked(f)
	}
	return true
}

// freeDescriptor reports whether there may be one more copy. At the limit, it drops the unused one that was least recently opened.
func (c *Cache) freeDescriptor() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.copies >= c.o.MaxCopies {
		if idle := c.idleLocked(); len(idle) > 0 {
			c.dropLocked(idle[0])
		}
	}
	return c.copies < c.o.MaxCopies
}

// idleLocked returns the files whose copies are unused, least recently opened first.
func (c *Cache) idleLocked() (idle []*file) {
	for _, f := range c.files {
		if f.copy != nil && !c.inUseLocked(f) {
			idle = append(idle, f)
		}
	}
	slices.SortFunc(idle, func(a, b *file) int { return cmp.Compare(a.last, b.last) })
	return idle
}

// copyRange copies the bytes [off, end) of a file into p. It calls between before each step, and stops if that
// fails.
func (c *Cache) copyRange(from vfs.File, p *backingFile, off, end int64, between func() error) error {
	buf := make([]byte, copyStep)
	for off < end {
		if err := between(); err != nil {
			return err
		}
		n, err := from.ReadAt(c.ctx, buf[:min(copyStep, end-off)], off)
		if err != nil {
			return err
		}
		if n == 0 {
			return errChanged
		}
		if _, err := p.f.WriteAt(buf[:n], off); err != nil {
			return err
		}
		off += int64(n)
	}
	return nil
}

// refresh updates the stale copies, and retries until none is left or the cache is closed.
func (c *Cache) refresh() {
	for f, p, off, end := c.takeStale(); f != nil; f, p, off, end = c.takeStale() {
		err := c.update(f, p, off, end)
		if c.finishUpdate(f, p, off, end, err) || c.ctx.Err() != nil {
			continue
		}
		c.o.Log.Error("programs read an old state of a file: it changed, and cannot be read again yet", "inode", f.ino, "err", err)
		select {
		case <-time.After(retryDelay):
		case <-c.ctx.Done():
		}
	}
}

// takeStale returns a stale copy and its stale range, and resets the range. The file stays in c.stale until
// finishUpdate. f is nil if no copy is stale or the cache is closing.
func (c *Cache) takeStale() (f *file, p *backingFile, off, end int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return nil, nil, 0, 0
	}
	for f := range c.stale {
		p = f.copy
		off, end = p.from, p.to
		p.from, p.to = 0, 0
		return f, p, off, end
	}
	return nil, nil, 0, 0
}

// finishUpdate records the result of updating [off, end). It returns false if the update must be retried.
func (c *Cache) finishUpdate(f *file, p *backingFile, off, end int64, err error) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case f.copy != p: // the copy was dropped
		return true
	case err != nil:
		p.markStale(off, end-off)
		return false
	case p.to == 0:
		delete(c.stale, f)
		c.refreshed.Notify()
	}
	return true
}

// update copies [off, end) again, and adjusts the copy's size. A concurrent change marks its own range stale again.
func (c *Cache) update(f *file, p *backingFile, off, end int64) error {
	from, size, err := c.open(f)
	if err != nil {
		return err
	}
	defer func() { _ = from.Close() }()
	st, err := p.f.Stat()
	if err != nil {
		return err
	}
	switch had := st.Size(); {
	case size < had:
		err = p.f.Truncate(size)
	case size > had: // grow it by copying, not by Truncate: a reader at the end, such as tail -f, would see zeros
		off, end = min(off, had), size
		c.evictFor(size - had) // best effort: the readers of this copy need all of it, even beyond the limit
	}
	if err != nil {
		return err
	}
	c.resize(f, p, size)
	err = c.copyRange(from, p, off, min(end, size), func() error { return c.ctx.Err() })
	if errors.Is(err, errChanged) { // it has become shorter
		return nil
	}
	return err
}

// resize accounts for the new size of a copy.
func (c *Cache) resize(f *file, p *backingFile, size int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f.copy == p {
		c.usedBytes += size - p.size
		p.size = size
	}
}
