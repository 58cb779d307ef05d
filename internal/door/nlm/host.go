package nlm

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/nlm"
	"github.com/strakefs/strake/internal/vfs"
)

// hostKey tells hosts apart. Several can have one address, behind a router.
type hostKey struct {
	addr netip.Addr
	name string
}

// fileKey is a file of any volume.
type fileKey struct {
	volume fsapi.VolumeID
	ino    fsapi.Ino
}

// host is a client, for as long as it has locks and a while longer.
type host struct {
	hostKey
	d   *Door
	id  uint32
	had bool // it had locks when the server ended

	mu     sync.Mutex
	gone   bool              // it was forgotten: there may be another with this key; guarded by mu
	files  map[fileKey]*file // where it has or waits for locks; guarded by mu
	locks  int               // ranges; guarded by mu
	waits  int               // guarded by mu
	shares int               // guarded by mu
	used   time.Time         // guarded by mu
	state  uint32            // of its status monitor; 0: not known; guarded by mu
	peer   peer              // how it called last; guarded by mu
	record record            // as it is stored; guarded by mu
	seen   seen              // guarded by mu
}

// host is the one with a key, locked; nil where there are too many.
func (d *Door) host(key hostKey) *host {
	key.name = strings.ToLower(key.name)
	for {
		d.mu.Lock()
		h := d.hosts[key]
		if h == nil {
			if len(d.hosts) >= maxHosts {
				d.mu.Unlock()
				d.o.Log.Warn("nlm: there are as many clients with locks as there may be", "most", maxHosts)
				return nil
			}
			d.last++
			h = &host{hostKey: key, d: d, id: d.last, files: map[fileKey]*file{}}
			d.hosts[key] = h
		}
		d.mu.Unlock()
		h.mu.Lock()
		if !h.gone {
			h.used = d.o.Clock.Now()
			return h
		}
		h.mu.Unlock()
	}
}

func (d *Door) all() (out []*host) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Collect(maps.Values(d.hosts))
}

// forget removes the record of a host that has no locks any more, and after a while the host.
func (h *host) forget() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	idle := h.d.o.Clock.Now().Sub(h.used)
	if h.gone || len(h.files) > 0 || h.shares > 0 || idle < recordTime {
		return nil
	}
	if err := h.erase(); err != nil || idle < idleTime {
		return err
	}
	h.gone = true
	h.d.mu.Lock()
	defer h.d.mu.Unlock()
	delete(h.d.hosts, h.hostKey)
	return nil
}

// owner is an owner of locks as vfs has it. Clients number those of a host, and the number is
// all that tells them apart: what else they say of an owner may change between calls.
func (h *host) owner(svid uint32) vfs.LockOwner {
	return vfs.LockOwner{Door: door, Owner: uint64(h.id)<<32 | uint64(svid)}
}

// file is one in which a host has or waits for locks.
type file struct {
	vfs.File
	key   fileKey
	h     *host
	held  map[uint32]vfs.Spans // by the number of the owner; guarded by host.mu
	waits []*wait              // guarded by host.mu
	users int                  // calls and goroutines that use it; guarded by host.mu
}

// open is a file for the host; done gives it back. REQUIRES h.mu, for both.
func (h *host) open(ctx context.Context, fs vfs.FS, key fileKey) (*file, error) {
	f := h.files[key]
	if f == nil {
		// Whether the client's user may do this was asked when he opened the file.
		opened, err := fs.Open(ctx, fsapi.Root, key.ino, vfs.OpenRead|vfs.OpenWrite)
		switch fsapi.KindOf(err) {
		case fsapi.ReadOnly, fsapi.Immutable, fsapi.Access, fsapi.NotPermitted:
			opened, err = fs.Open(ctx, fsapi.Root, key.ino, vfs.OpenRead)
		}
		if err != nil {
			return nil, err
		}
		f = &file{File: opened, key: key, h: h, held: map[uint32]vfs.Spans{}}
		h.files[key] = f
	}
	f.users++
	return f, nil
}

func (f *file) done() {
	f.users--
	if f.users == 0 && len(f.held) == 0 {
		delete(f.h.files, f.key)
		_ = f.Close() // nothing was written through it
	}
}

// set notes what an owner has. REQUIRES h.mu.
func (f *file) set(svid uint32, to vfs.Spans) {
	f.h.locks += len(to) - len(f.held[svid])
	f.held[svid] = to
	if len(to) == 0 {
		delete(f.held, svid)
	}
}

// settle makes an owner have in a range what is noted. REQUIRES h.mu.
func (f *file) settle(svid uint32, r vfs.Span) {
	o := f.h.owner(svid)
	give := func(start, end int64) {
		if start <= end {
			_ = f.SetLock(context.Background(), vfs.Lock{Owner: o, Start: start, End: end}, false) // a volume that is closed has no locks
		}
	}
	next := r.Start
	for _, s := range f.held[svid].Within(r) {
		give(next, s.Start-1)
		if err := f.SetLock(context.Background(), s.Lock(o), false); err != nil {
			f.h.d.o.Log.Warn("nlm: a client lost a lock, as it gave back another that took its place",
				"client", f.h.addr, "volume", f.key.volume, "inode", f.key.ino, "err", err)
			f.set(svid, f.held[svid].Without(s))
			give(s.Start, s.End)
		}
		if s.End == r.End {
			return
		}
		next = s.End + 1
	}
	give(next, r.End)
}

// free gives back everything that a host has and waits for. REQUIRES h.mu.
func (h *host) free() {
	for _, f := range h.files {
		f.users++
		for _, w := range f.waits {
			w.end()
		}
		for svid := range f.held {
			f.set(svid, nil)
			f.settle(svid, vfs.Span{End: 1<<63 - 1})
		}
		f.done()
	}
	h.d.shares.free(h)
	h.seen = seen{}
}

// same reports whether two names are of one host: one may have its domain, and the other not.
func same(a, b string) bool {
	a, b = strings.ToLower(a), strings.ToLower(b)
	return a == b || strings.HasPrefix(a, b+".") || strings.HasPrefix(b, a+".")
}

// restarted gives back the locks of a host that was restarted. The state is that of the host's
// status monitor. One that was heard of before says nothing new: the host has taken other locks
// since; 0: none is known.
func (d *Door) restarted(addr netip.Addr, name string, state uint32) {
	for _, h := range d.all() {
		if h.addr != addr || !same(h.name, name) {
			continue
		}
		h.mu.Lock()
		if state == 0 || state != h.state {
			h.restart(state)
		}
		h.mu.Unlock()
	}
}

// restart gives back what the host had before its restart. REQUIRES h.mu.
func (h *host) restart(state uint32) {
	if len(h.files) > 0 || h.shares > 0 {
		h.d.o.Log.Info("nlm: a client was restarted: its locks are free", "client", h.addr, "name", h.name)
	}
	h.free()
	h.state = state
	h.d.grace.absolve(h.hostKey)
}

// in learns from a call in which state the host is: it may have been restarted without a word.
// REQUIRES h.mu.
func (h *host) in(state uint32) {
	if state != 0 && h.state != 0 && state != h.state {
		h.restart(state)
	}
	if state != 0 {
		h.state = state
	}
}

// maxSeen is how many calls of a host are remembered.
const maxSeen = 256

// callKey tells calls apart.
type callKey struct {
	xid, procedure uint32
	sum            uint64
}

// seen is how calls ended that must not happen twice: a client that gets no answer sends a call
// again, and the second may arrive when it has done something else with the lock.
type seen struct {
	stats map[callKey]nlm.Stat
	order []callKey // the oldest first
}

// once carries out a call of a host, or says how it ended.
func (c *call) once(name string, run func(h *host) nlm.Stat) nlm.Stat {
	h := c.d.host(hostKey{c.r.Client.Addr(), name})
	if h == nil {
		return nlm.NoLocks
	}
	defer h.mu.Unlock()
	h.peer = peerOf(c.r)
	key := callKey{c.r.XID, c.r.Procedure, c.sum}
	if s, ok := h.seen.stats[key]; ok {
		return s
	}
	s := run(h)
	if h.seen.stats == nil {
		h.seen.stats = map[callKey]nlm.Stat{}
	}
	h.seen.stats[key] = s
	h.seen.order = append(h.seen.order, key)
	if len(h.seen.order) > maxSeen {
		delete(h.seen.stats, h.seen.order[0])
		h.seen.order = h.seen.order[1:]
	}
	return s
}
