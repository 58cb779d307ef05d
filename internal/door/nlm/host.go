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

// hostKey identifies a client host. It includes the caller name, because hosts behind NAT share an address.
type hostKey struct {
	addr netip.Addr
	name string
}

// fileKey identifies an inode across volumes.
type fileKey struct {
	volume fsapi.VolumeID
	ino    fsapi.Ino
}

// host is the lock state of one client machine. It exists from the first call until the host has had no locks
// and made no calls for hostIdleTime.
type host struct {
	hostKey
	d         *Door
	id        uint32
	recovered bool // the host was loaded from a record at startup

	mu       sync.Mutex        // guards the fields below
	removed  bool              // the host has expired, and a new one may have its key
	files    map[fileKey]*file // files on which it holds or waits for locks
	locks    int               // number of locked ranges
	waits    int               // number of blocked locks
	shares   int               // number of share reservations
	lastUsed time.Time         // time of its last call
	state    uint32            // its NSM state number; 0 if unknown
	peer     peer              // where to send callbacks, from its last call
	record   record            // copy of the stored record
	replies  replyCache
}

// lockHost returns the host with h.mu held, creating it if necessary. It returns nil if that would exceed
// maxHosts.
func (d *Door) lockHost(key hostKey) *host {
	key.name = strings.ToLower(key.name)
	for {
		d.mu.Lock()
		h := d.hosts[key]
		if h == nil {
			if len(d.hosts) >= maxHosts {
				d.mu.Unlock()
				d.o.Log.Warn("nlm: refused a client because too many hosts use locks", "limit", maxHosts)
				return nil
			}
			d.lastHostID++
			h = &host{hostKey: key, d: d, id: d.lastHostID, files: map[fileKey]*file{}}
			d.hosts[key] = h
		}
		d.mu.Unlock()
		h.mu.Lock()
		if !h.removed {
			h.lastUsed = d.o.Clock.Now()
			return h
		}
		h.mu.Unlock()
	}
}

func (d *Door) allHosts() (out []*host) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Collect(maps.Values(d.hosts))
}

// expireIfIdle deletes the record of a host without locks after recordIdleTime, and the host after
// hostIdleTime.
func (h *host) expireIfIdle() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	idle := h.d.o.Clock.Now().Sub(h.lastUsed)
	if h.removed || len(h.files) > 0 || h.shares > 0 || idle < recordIdleTime {
		return nil
	}
	if err := h.deleteRecord(); err != nil || idle < hostIdleTime {
		return err
	}
	h.removed = true
	h.d.mu.Lock()
	defer h.d.mu.Unlock()
	delete(h.d.hosts, h.hostKey)
	return nil
}

// owner returns the lock owner for an svid. The request's owner handle (oh) is ignored, because it may differ
// between calls of the same owner.
func (h *host) owner(svid uint32) vfs.LockOwner {
	return vfs.LockOwner{Door: door, Owner: uint64(h.id)<<32 | uint64(svid)}
}

// file is a file on which a host holds or waits for locks. It stays open while it has locks or references.
type file struct {
	vfs.File
	key   fileKey
	h     *host
	held  map[uint32]vfs.Spans // by svid; guarded by host.mu
	waits []*blockedLock       // guarded by host.mu
	refs  int                  // calls and goroutines that use it; guarded by host.mu
}

// open returns a reference to the host's open file. The caller must call unref. Both REQUIRE h.mu.
func (h *host) open(ctx context.Context, fs vfs.FS, key fileKey) (*file, error) {
	f := h.files[key]
	if f == nil {
		// Open as root: the user's permissions were checked when the client opened the file.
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
	f.refs++
	return f, nil
}

func (f *file) unref() {
	f.refs--
	if f.refs == 0 && len(f.held) == 0 {
		delete(f.h.files, f.key)
		_ = f.Close() // nothing was written through it
	}
}

// setHeld records the ranges that svid holds, without changing the volume's lock table. REQUIRES h.mu.
func (f *file) setHeld(svid uint32, to vfs.Spans) {
	f.h.locks += len(to) - len(f.held[svid])
	f.held[svid] = to
	if len(to) == 0 {
		delete(f.held, svid)
	}
}

// applyHeld makes the volume's lock table match f.held for svid within r. It relocks the recorded ranges and
// unlocks the gaps between them. REQUIRES h.mu.
func (f *file) applyHeld(svid uint32, r vfs.Span) {
	o := f.h.owner(svid)
	unlock := func(start, end int64) {
		if start <= end {
			// Ignore the error: a closed volume has no locks.
			_ = f.SetLock(context.Background(), vfs.Lock{Owner: o, Start: start, End: end}, false)
		}
	}
	next := r.Start
	for _, s := range f.held[svid].Within(r) {
		unlock(next, s.Start-1)
		if err := f.SetLock(context.Background(), s.Lock(o), false); err != nil {
			f.h.d.o.Log.Warn("nlm: a client lost a lock that could not be restored after a cancelled request",
				"client", f.h.addr, "volume", f.key.volume, "inode", f.key.ino, "err", err)
			f.setHeld(svid, f.held[svid].Without(s))
			unlock(s.Start, s.End)
		}
		if s.End == r.End {
			return
		}
		next = s.End + 1
	}
	unlock(next, r.End)
}

// releaseAll drops the host's locks, blocked locks, share reservations and cached replies. REQUIRES h.mu.
func (h *host) releaseAll() {
	for _, f := range h.files {
		f.refs++
		for _, w := range f.waits {
			w.end()
		}
		for svid := range f.held {
			f.setHeld(svid, nil)
			f.applyHeld(svid, vfs.Span{End: 1<<63 - 1})
		}
		f.unref()
	}
	h.d.shares.dropHost(h)
	h.replies = replyCache{}
}

// sameHostName reports whether two host names match, ignoring case and a domain that only one of them has.
func sameHostName(a, b string) bool {
	a, b = strings.ToLower(a), strings.ToLower(b)
	return a == b || strings.HasPrefix(a, b+".") || strings.HasPrefix(b, a+".")
}

// hostRestarted releases the locks of a host that has announced a restart. state is its new NSM state number,
// or 0 if unknown. If the server already knows that number, the notification is late and is ignored: the
// host's current locks were taken after the restart.
func (d *Door) hostRestarted(addr netip.Addr, name string, state uint32) {
	for _, h := range d.allHosts() {
		if h.addr != addr || !sameHostName(h.name, name) {
			continue
		}
		h.mu.Lock()
		if state == 0 || state != h.state {
			h.restart(state)
		}
		h.mu.Unlock()
	}
}

// restart releases the state that the host had before it restarted. REQUIRES h.mu.
func (h *host) restart(state uint32) {
	if len(h.files) > 0 || h.shares > 0 {
		h.d.o.Log.Info("nlm: released the locks of a client that has restarted", "client", h.addr, "name", h.name)
	}
	h.releaseAll()
	h.state = state
	h.d.grace.resolveHost(h.hostKey)
}

// observeState records the NSM state number of a lock request. A changed number reveals a restart whose
// SM_NOTIFY has not arrived. REQUIRES h.mu.
func (h *host) observeState(state uint32) {
	if state != 0 && h.state != 0 && state != h.state {
		h.restart(state)
	}
	if state != 0 {
		h.state = state
	}
}

// maxCachedReplies is the size of each host's replyCache.
const maxCachedReplies = 256

// callKey identifies a call and its retransmissions.
type callKey struct {
	xid, procedure uint32
	sum            uint64
}

// replyCache is a host's duplicate request cache. Without it, a delayed retransmission could undo a later
// lock or unlock.
type replyCache struct {
	stats map[callKey]nlm.Stat
	order []callKey // the oldest first
}

// execOnce calls run with the calling host locked. For a retransmission it returns the cached status instead.
func (c *call) execOnce(name string, run func(h *host) nlm.Stat) nlm.Stat {
	h := c.d.lockHost(hostKey{c.r.Client.Addr(), name})
	if h == nil {
		return nlm.NoLocks
	}
	defer h.mu.Unlock()
	h.peer = peerOf(c.r)
	key := callKey{c.r.XID, c.r.Procedure, c.sum}
	if s, ok := h.replies.stats[key]; ok {
		return s
	}
	s := run(h)
	if h.replies.stats == nil {
		h.replies.stats = map[callKey]nlm.Stat{}
	}
	h.replies.stats[key] = s
	h.replies.order = append(h.replies.order, key)
	if len(h.replies.order) > maxCachedReplies {
		delete(h.replies.stats, h.replies.order[0])
		h.replies.order = h.replies.order[1:]
	}
	return s
}
