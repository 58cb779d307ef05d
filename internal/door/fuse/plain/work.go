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
	// piece is how many bytes are copied between two looks at what is more urgent.
	piece = 1 << 20
	// pause is between two tries to make a copy right.
	pause = time.Second
	// spare is how many bytes a new copy leaves free on the disk. The server needs them more.
	spare = 1 << 30
)

// errChanged says that a file changed while it was being copied.
var errChanged = errors.New("the file changed")

// run makes copies right that are read, and then new ones.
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
				f.asked.Store(0) // so that it is not tried again each time somebody closes the file
				c.o.Log.Warn("a file that is read often got no unencrypted copy", "inode", f.ino, "err", err)
			}
		}
	}
}

// next is a file that may be worth a copy, once all others are right.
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

// open opens a file as the server, who may read all.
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

// fill gives a file a copy, if it is worth one.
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
	if size < smallest || f.asked.Load() < often*size || !c.makeRoom(size) {
		return nil
	}
	p := &copied{size: size}
	if p.f, err = nameless(c.o.Dir); err != nil {
		return err
	}
	err = c.read(from, p, 0, size, func() error {
		c.refresh()
		return c.same(f, changes)
	})
	if err == nil {
		p.id, err = c.o.Kernel.RegisterBacking(p.f)
	}
	if err != nil {
		return errors.Join(err, p.f.Close())
	}
	return c.publish(f, p, changes)
}

// same fails where a file changed.
func (c *Cache) same(f *file, changes int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.sameLocked(f, changes)
}

// sameLocked also fails where a file was forgotten: it hears of no changes then.
func (c *Cache) sameLocked(f *file, changes int) error {
	if c.files[f.ino] != f || f.changes != changes {
		return errChanged
	}
	return nil
}

// publish has the next who opens the file read the copy.
func (c *Cache) publish(f *file, p *copied, changes int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.sameLocked(f, changes); err != nil {
		c.o.Kernel.UnregisterBacking(p.id)
		return errors.Join(err, p.f.Close())
	}
	f.copy = p
	c.room += p.size
	return nil
}

// makeRoom drops copies that nobody reads, the one first that was opened longest ago, until there is room for one more. It drops
// none if that is not enough.
func (c *Cache) makeRoom(size int64) bool {
	free, err := c.o.Free()
	if err != nil {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	lacks := max(c.room+size-c.o.Max, size+spare-free)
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

// idleLocked are the files with copies that nobody reads, the one first that was opened longest ago.
func (c *Cache) idleLocked() (idle []*file) {
	for _, f := range c.files {
		if f.copy != nil && !c.readLocked(f) {
			idle = append(idle, f)
		}
	}
	slices.SortFunc(idle, func(a, b *file) int { return cmp.Compare(a.last, b.last) })
	return idle
}

// read copies [off, end) of a file. between is called before each piece.
func (c *Cache) read(from vfs.File, p *copied, off, end int64, between func() error) error {
	buf := make([]byte, piece)
	for off < end {
		if err := between(); err != nil {
			return err
		}
		n, err := from.ReadAt(c.ctx, buf[:min(piece, end-off)], off)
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

// refresh makes right what programs read of files that changed.
func (c *Cache) refresh() {
	for f, p, off, end := c.takeStale(); f != nil; f, p, off, end = c.takeStale() {
		err := c.update(f, p, off, end)
		if c.updated(f, p, off, end, err) || c.ctx.Err() != nil {
			continue
		}
		c.o.Log.Error("programs read an old state of a file: it changed, and cannot be read again yet", "inode", f.ino, "err", err)
		select {
		case <-time.After(pause):
		case <-c.ctx.Done():
		}
	}
}

// takeStale is what is old of a copy; nil: nothing is, or the cache is to close.
func (c *Cache) takeStale() (f *file, p *copied, off, end int64) {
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

// updated takes in what became of [off, end), and reports whether there is no more to be done about it.
func (c *Cache) updated(f *file, p *copied, off, end int64, err error) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case f.copy != p: // nobody reads it any more
		return true
	case err != nil:
		p.outdate(off, end-off)
		return false
	case p.to == 0:
		delete(c.stale, f)
		c.right.Notify()
	}
	return true
}

// update copies [off, end) again. What changes meanwhile is told of again.
func (c *Cache) update(f *file, p *copied, off, end int64) error {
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
	case size > had: // only copying makes it longer: who follows the file would read zeros
		off, end = min(off, had), size
		c.makeRoom(size - had) // others go, if there are any: who reads this one must see all of it
	}
	if err != nil {
		return err
	}
	c.resize(f, p, size)
	err = c.read(from, p, off, min(end, size), func() error { return c.ctx.Err() })
	if errors.Is(err, errChanged) { // it has become shorter
		return nil
	}
	return err
}

// resize notes how much room a copy takes.
func (c *Cache) resize(f *file, p *copied, size int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f.copy == p {
		c.room += size - p.size
		p.size = size
	}
}
