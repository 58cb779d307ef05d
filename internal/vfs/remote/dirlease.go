package remote

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// dirLease is the client side of a directory lease: exclusive use of directories that this FS has created or asked
// for (olddir.go). The FS acknowledges changes in them locally (defer.go), and sends them in order (backlog.go). Three
// rules hide the delay:
//
//   - A call to the server waits for earlier deferred changes, unless it cannot depend on them: see bypassesBacklog.
//   - A change that is not deferred first removes its directories from the lease, so the remaining ones are known completely.
//   - Nothing is served locally without a valid cache lease, by a clock that runs while the machine sleeps.
//
// The lease is released when the server recalls it, when a connection is lost, and when it is idle. Safe for concurrent use.
type dirLease struct {
	fs *FS

	mu sync.Mutex // guards all below
	// held means that the server may have a lease for this FS; releasePending that the sender must release it.
	held, releasePending bool
	generation           uint64        // counts releases; a grant requested in an earlier generation is void
	lastUsed             time.Duration // by Options.SinceBoot
	lowestIno            fsapi.Ino     // no new inode of the lease has a lower number; 0: it has none

	dirs       map[fsapi.Ino]*leasedInode
	dirsByName map[message.DirName]fsapi.Ino
	files      map[fsapi.Ino]*leasedInode // all other inodes, for as long as they have changes in the backlog
	names      int                        // in dirs
	direct     []*directChange            // under way

	inoRange *message.InoRange // nil: none was granted
	nextIno  fsapi.Ino         // the first unused number of inoRange
	fetching bool              // fetchInosLocked is running
	clock    serverClock

	old oldInodes

	backlog backlog
}

// leasedInode is an inode as it will be once the server has applied the backlog.
type leasedInode struct {
	attr   fsapi.Attr
	xattrs *message.Xattrs // immutable
	grant  *dirGrant       // of the directory, or of that in which the inode was found
	// The fields below are for directories.
	names   map[string]leasedName // all
	entry   message.DirName
	depth   int // below grant.top
	changes int // of names, since it was leased
	// readOnly says that the session's user may not change its names. The kernel does not stop the local superuser.
	readOnly bool
}

// dirGrant is the server's answer for a directory, and holds for all that is created below it. It is immutable.
type dirGrant struct {
	vfs.LeaseTerms
	top      fsapi.Ino // the directory
	uid, gid uint32    // who asked
	old      bool      // top was there before
}

// hasSpaceFor reports whether space is reserved for what c creates.
func (g *dirGrant) hasSpaceFor(c *fsapi.Cred) bool {
	return !g.OwnerQuotas || c.Uid == g.uid && c.Gid == g.gid
}

// leasedName is an entry of a leased directory.
type leasedName struct {
	ino fsapi.Ino
	typ fsapi.FileType
	// foreign marks a file that is not under the lease, since it was in use. A subdirectory is under it if dirLease.dirs has it.
	foreign bool
}

func (e leasedName) isDir() bool { return e.typ == fsapi.TypeDirectory }

// Bounds of a lease.
const (
	// leaseIdle is the time without a change after which the lease is released, since a crashed holder would block others.
	leaseIdle = 2 * time.Second
	// maxLeasedNames bounds the memory: about 100 bytes each.
	maxLeasedNames = 1 << 19
	maxLeasedDepth = 1024
	// Inode numbers are asked for in growing amounts, since those that are left over are lost.
	minInoGrant, maxInoGrant = 64, 4096
	// inoGrantLifetime bounds the use of one grant, because grants also refresh serverClock.
	inoGrantLifetime = time.Minute
)

func (d *dirLease) init(fs *FS) {
	d.fs = fs
	d.backlog.init()
	d.releaseLocked()
}

// disabled reports whether this FS takes no leases. Nothing needs d.mu then.
func (d *dirLease) disabled() bool { return !d.fs.o.DirLeases }

// release stops deferring changes, and has the sender release the lease after the backlog. granted means that the
// server has a lease for this FS even if d.held is false.
func (d *dirLease) release(granted bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.held = d.held || granted
	d.releaseLocked()
}

func (d *dirLease) releaseLocked() {
	d.generation++
	d.releasePending, d.inoRange, d.nextIno, d.lowestIno, d.names = d.held, nil, 0, 0, 0
	d.old.leased = nil
	d.dirs, d.dirsByName, d.files = map[fsapi.Ino]*leasedInode{}, map[message.DirName]fsapi.Ino{}, map[fsapi.Ino]*leasedInode{}
	d.backlog.wake()
}

// releaseIfCovers gives the lease back if an inode may be under it. A program that syncs or locks a file gains little from the lease, and
// others must be able to read the file at once if this machine fails.
func (d *dirLease) releaseIfCovers(ino fsapi.Ino) {
	if d.disabled() {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.old.misses = 0
	if _, isOld := d.old.leased[ino]; isOld || d.lowestIno != 0 && ino >= d.lowestIno {
		d.releaseLocked()
	}
}

// noteNewLocked follows the grant of new inode numbers from ino on. REQUIRES d.mu.
func (d *dirLease) noteNewLocked(ino fsapi.Ino) { d.lowestIno = min(cmp.Or(d.lowestIno, ino), ino) }

// addDirLocked takes a directory into the lease, without entries. REQUIRES d.mu.
func (d *dirLease) addDirLocked(a *fsapi.Attr, at message.DirName, grant *dirGrant) *leasedInode {
	dir := &leasedInode{attr: *a, xattrs: noXattrs, names: map[string]leasedName{}, entry: at, grant: grant}
	d.dirs[a.Ino], d.dirsByName[at] = dir, a.Ino
	d.names++
	return dir
}

// dropDirLocked takes a directory out of the lease, if it is in it. REQUIRES d.mu.
func (d *dirLease) dropDirLocked(ino fsapi.Ino) {
	if dir := d.dirs[ino]; dir != nil {
		d.names -= len(dir.names) + 1
		delete(d.dirsByName, dir.entry)
		delete(d.dirs, ino)
	}
}

// inodeLocked returns a leased inode, or nil. REQUIRES d.mu.
func (d *dirLease) inodeLocked(ino fsapi.Ino) *leasedInode {
	if dir := d.dirs[ino]; dir != nil {
		return dir
	}
	return d.files[ino]
}

// underLease calls hit with d.mu held, and reports whether it returned true under a valid cache lease.
func (d *dirLease) underLease(ctx context.Context, hit func() bool) bool {
	if d.disabled() {
		return false
	}
	found := func() bool {
		d.mu.Lock()
		defer d.mu.Unlock()
		return hit()
	}
	return found() && d.fs.cache.underLease(ctx, func() bool { return true }) && found()
}

// attr returns the attributes of a leased inode.
func (d *dirLease) attr(ctx context.Context, ino fsapi.Ino) (a fsapi.Attr, ok bool) {
	ok = d.underLease(ctx, func() bool {
		n := d.inodeLocked(ino)
		if n != nil {
			a = n.attr
		}
		return n != nil
	})
	return a, ok
}

// xattrs returns the extended attributes of a leased inode, or nil.
func (d *dirLease) xattrs(ctx context.Context, ino fsapi.Ino) (x *message.Xattrs) {
	if !d.underLease(ctx, func() bool {
		n := d.inodeLocked(ino)
		if n != nil {
			x = n.xattrs
		}
		return n != nil
	}) {
		return nil
	}
	return x
}

// lookup finds a name in a leased directory. ino is 0 if there is none.
func (d *dirLease) lookup(ctx context.Context, dir fsapi.Ino, name string) (ino fsapi.Ino, ok bool) {
	ok = d.underLease(ctx, func() bool {
		n := d.dirs[dir]
		if n != nil {
			ino = n.names[name].ino
		}
		return n != nil && validName(name)
	})
	return ino, ok
}

func validName(name string) bool {
	return name != "" && name != "." && name != ".." && len(name) <= fsapi.MaxName && !strings.ContainsAny(name, "/\x00")
}

// refreshAtime fetches the access time of a leased directory that was listed at the server.
func (d *dirLease) refreshAtime(ctx context.Context, ino fsapi.Ino) {
	before, ok := d.attr(ctx, ino)
	var a message.Attr
	if !ok || atimeIsCurrent(&before, d.fs.o.Clock.Now()) || d.fs.call(ctx, message.OpGetattr, &message.Inode{Ino: ino}, &a) != nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if dir := d.dirs[ino]; dir != nil && dir.attr.Atime.Equal(before.Atime) {
		dir.attr.Atime = a.Attr.Atime
	}
}

// directChange is an in-flight change of names or attributes that was not deferred.
type directChange struct {
	inos    []fsapi.Ino
	entries []message.DirName
	all     bool // it may change anything
	moves   bool // it may give a file a name in another directory
	// The fields below are for a call that requests the lease.
	wantsLease bool
	generation uint64
	concurrent []*directChange
}

// directChangeOf describes a call. It returns nil if that changes neither names nor attributes.
func directChangeOf(q request) *directChange {
	switch q := q.(type) {
	case *message.Make:
		return &directChange{inos: []fsapi.Ino{q.Dir}, entries: []message.DirName{{Dir: q.Dir, Name: q.Name}}}
	case *message.Named:
		return &directChange{inos: []fsapi.Ino{q.Dir}, entries: []message.DirName{{Dir: q.Dir, Name: q.Name}}}
	case *message.Link:
		return &directChange{inos: []fsapi.Ino{q.Dir}, moves: true}
	case *message.Rename:
		return &directChange{inos: []fsapi.Ino{q.FromDir, q.ToDir}, entries: []message.DirName{{Dir: q.FromDir, Name: q.From}, {Dir: q.ToDir, Name: q.To}}, moves: true}
	case *message.Setattr:
		return &directChange{inos: []fsapi.Ino{q.Ino}}
	case *message.Xattr: // retention may forbid what the lease would allow
		return &directChange{inos: []fsapi.Ino{q.Ino}, all: strings.HasPrefix(q.Name, "user.strake.") || strings.HasPrefix(q.Name, "trusted.strake.")}
	case *message.Batch:
		return &directChange{all: true}
	}
	return nil
}

// beginDirect removes the directories that a call changes from the lease, and makes a mkdir request the lease. Pass the
// result, which may be nil, to endDirect.
func (d *dirLease) beginDirect(q request) *directChange {
	if d.disabled() {
		return nil
	}
	c := directChangeOf(q)
	if c == nil {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if c.all || d.names >= maxLeasedNames {
		d.releaseLocked()
	}
	clear(d.files) // it may change their link counts and times
	if c.moves {
		d.old.moves++
	}
	for _, ino := range c.inos {
		d.dropDirLocked(ino)
	}
	for _, at := range c.entries {
		d.dropDirLocked(d.dirsByName[at])
	}
	if m, ok := q.(*message.Make); ok && m.Node.Type == fsapi.TypeDirectory && m.Handle == 0 && skipsPermissionCheck(&m.Cred) && !d.releasePending {
		m.WantDirLease, c.wantsLease = true, true
	}
	d.registerLocked(c)
	return c
}

// registerLocked adds a call to those under way, until endDirect. REQUIRES d.mu.
func (d *dirLease) registerLocked(c *directChange) {
	if c.wantsLease {
		c.generation, c.concurrent = d.generation, slices.Clone(d.direct)
	}
	for _, other := range d.direct {
		if other.wantsLease {
			other.concurrent = append(other.concurrent, c)
		}
	}
	d.direct = append(d.direct, c)
}

// overlapsWith reports whether a concurrent call may have changed a directory or its name. REQUIRES dirLease.mu.
func (c *directChange) overlapsWith(dir fsapi.Ino, at message.DirName) bool {
	return slices.ContainsFunc(c.concurrent, func(o *directChange) bool {
		return o.all || slices.Contains(o.inos, dir) || slices.Contains(o.entries, at)
	})
}

func (d *dirLease) endDirect(c *directChange) {
	if c == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.direct = slices.DeleteFunc(d.direct, func(o *directChange) bool { return o == c })
	c.concurrent = nil
}

// onGranted adds the directory that the server created and leased for c, unless a concurrent call may have changed it.
func (d *dirLease) onGranted(c *directChange, cred *fsapi.Cred, m *message.MknodReply) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if a := &m.Attr; d.acceptLocked(c) {
		if d.noteNewLocked(a.Ino); !c.overlapsWith(a.Ino, c.entries[0]) {
			d.addDirLocked(a, c.entries[0], &dirGrant{m.Terms, a.Ino, cred.Uid, cred.Gid, false})
		}
	}
}

// acceptLocked notes that the server may have granted a lease for c. It returns false if that was given up meanwhile. REQUIRES d.mu.
func (d *dirLease) acceptLocked(c *directChange) bool {
	d.held, d.lastUsed = true, d.fs.o.SinceBoot()
	if c == nil || !c.wantsLease || c.generation != d.generation {
		d.releaseLocked()
		return false
	}
	d.backlog.wake() // to give it back when it is idle
	return true
}

// fetchInosLocked asks for inode numbers for a leased directory. The lease is given up if there are none. REQUIRES d.mu, which is released meanwhile.
func (d *dirLease) fetchInosLocked(ctx context.Context, dir fsapi.Ino) {
	q := message.InoRequest{Dir: d.dirs[dir].grant.top, Count: minInoGrant}
	if r := d.inoRange; r != nil && d.nextIno == r.End {
		q.Count = uint32(min(4*(r.End-r.First), maxInoGrant))
	}
	generation, sentAt := d.generation, d.fs.o.SinceBoot()
	d.fetching = true
	d.mu.Unlock()
	var a message.InoGrant
	err := d.fs.call(ctx, message.OpGrantInos, &q, &a)
	d.mu.Lock()
	d.fetching = false
	d.backlog.wakeWaiters()
	if err != nil || a.Range.First >= a.Range.End || generation != d.generation {
		d.held = true
		d.releaseLocked()
		return
	}
	d.inoRange, d.nextIno = &a.Range, a.Range.First
	d.noteNewLocked(d.nextIno)
	d.clock.sample, d.clock.sentAt, d.clock.receivedAt = a.Now, sentAt, d.fs.o.SinceBoot()
}

// serverClock estimates the server's time, for the time stamps of deferred changes.
type serverClock struct {
	sample             time.Time     // the server's time
	sentAt, receivedAt time.Duration // by Options.SinceBoot: sample was taken between these
	last               time.Time     // the newest stamp
}

// stamp returns an increasing time stamp: the local time, clamped to the range that the server's clock can show.
func (c *serverClock) stamp(local time.Time, sinceBoot time.Duration) time.Time {
	earliest, latest := c.sample.Add(sinceBoot-c.receivedAt), c.sample.Add(sinceBoot-c.sentAt)
	now := time.Unix(0, min(max(local.UnixNano(), earliest.UnixNano()), latest.UnixNano()))
	if !now.After(c.last) && c.last.Sub(now) < time.Second { // else the server's clock was set back
		now = c.last.Add(time.Nanosecond)
	}
	c.last = now
	return now
}
