package remote

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/message"
)

// dirLease is the directories that this FS has made, and that nobody else has seen. The FS answers changes in them itself
// (defer.go), and sends them in order (backlog.go). Three rules keep that from being noticed here:
//
//   - A call to the server waits for the changes before it, unless it cannot depend on them: see independent.
//   - A change that the server makes takes its directories out of the lease first. So what is known of the others is complete.
//   - Nothing is answered unless the server was heard within the term of the cache, by a clock that runs while the machine sleeps.
//
// The lease is given back when the server recalls it, when a connection is lost, and when it is idle. Safe for concurrent use.
type dirLease struct {
	fs *FS

	mu sync.Mutex // guards all below
	// held says that the server may hold a lease for this FS, and owed that it is to be given back.
	held, owed bool
	stops      uint64        // counts the times that the lease was given up: a grant that was asked for before one is void
	used       time.Duration // by Options.Awake: when the lease was used last
	lowest     fsapi.Ino     // no inode of the lease has a lower number

	dirs   map[fsapi.Ino]*draft
	places map[message.Place]fsapi.Ino // the names of dirs
	files  map[fsapi.Ino]*draft        // all other inodes that were made here, for as long as they have changes in the backlog
	names  int                         // in dirs
	direct []*directChange             // under way

	numbers  *message.InoRange // nil: none was granted
	next     fsapi.Ino         // the first unused one of numbers
	fetching bool              // somebody asks for numbers
	clock    serverClock

	backlog backlog
}

// draft is an inode as it will be when the server has the backlog.
type draft struct {
	attr fsapi.Attr
	// Those below are of directories.
	names map[string]leasedName // all
	place message.Place
	top   fsapi.Ino // the nearest directory at or above it that the server made
	depth int       // below top
}

// leasedName is what a name in a leased directory stands for.
type leasedName struct {
	ino fsapi.Ino
	dir bool
}

// Bounds of a lease.
const (
	// leaseIdle is after how long without a change it is given back. Others must wait for a holder that has gone silent.
	leaseIdle = 2 * time.Second
	// maxLeasedNames bounds the memory: about 100 bytes each.
	maxLeasedNames = 1 << 19
	maxLeasedDepth = 1024
	// Inode numbers are asked for in growing amounts, since those that are left over are lost.
	firstNumbers, mostNumbers = 64, 4096
	// numbersAge is for how long they are used: the server's time comes with them.
	numbersAge = time.Minute
)

func (d *dirLease) init(fs *FS) {
	d.fs = fs
	d.backlog.init()
	d.stopLocked()
}

// off reports whether this FS takes no leases. Nothing needs d.mu then.
func (d *dirLease) off() bool { return !d.fs.o.DirLeases }

// stop answers nothing more under the lease, and has it given back after the backlog. granted says that the server holds one
// even if this FS does not know of it.
func (d *dirLease) stop(granted bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.held = d.held || granted
	d.stopLocked()
}

// stopLocked is stop. REQUIRES d.mu.
func (d *dirLease) stopLocked() {
	d.stops++
	d.owed, d.numbers, d.next, d.names = d.held, nil, 0, 0
	d.dirs, d.places, d.files = map[fsapi.Ino]*draft{}, map[message.Place]fsapi.Ino{}, map[fsapi.Ino]*draft{}
	d.backlog.wake()
}

// share gives the lease back if an inode may be under it. A program that syncs or locks a file gains little from the lease, and
// others must be able to read the file at once if this machine fails.
func (d *dirLease) share(ino fsapi.Ino) {
	if d.off() {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.held && !d.owed && ino >= d.lowest {
		d.stopLocked()
	}
}

// addDirLocked takes an empty directory into the lease. parent is nil if the server has made it. REQUIRES d.mu.
func (d *dirLease) addDirLocked(a *fsapi.Attr, at message.Place, parent *draft) {
	dir := &draft{attr: *a, names: map[string]leasedName{}, place: at, top: a.Ino}
	if parent != nil {
		dir.top, dir.depth = parent.top, parent.depth+1
	}
	d.dirs[a.Ino], d.places[at] = dir, a.Ino
	d.names++
}

// dropDirLocked takes a directory out of the lease, if it is in it. REQUIRES d.mu.
func (d *dirLease) dropDirLocked(ino fsapi.Ino) {
	if dir := d.dirs[ino]; dir != nil {
		d.names -= len(dir.names) + 1
		delete(d.places, dir.place)
		delete(d.dirs, ino)
	}
}

// draftLocked is the draft of an inode, or nil. REQUIRES d.mu.
func (d *dirLease) draftLocked(ino fsapi.Ino) *draft {
	if dir := d.dirs[ino]; dir != nil {
		return dir
	}
	return d.files[ino]
}

// find calls look with d.mu held, and reports whether it has found something that may be believed.
func (d *dirLease) find(ctx context.Context, look func() bool) bool {
	if d.off() {
		return false
	}
	found := func() bool {
		d.mu.Lock()
		defer d.mu.Unlock()
		return look()
	}
	return found() && d.fs.cache.find(ctx, func() bool { return true }) && found()
}

// attr is the attributes of an inode that has a draft.
func (d *dirLease) attr(ctx context.Context, ino fsapi.Ino) (a fsapi.Attr, ok bool) {
	ok = d.find(ctx, func() bool {
		n := d.draftLocked(ino)
		if n != nil {
			a = n.attr
		}
		return n != nil
	})
	return a, ok
}

// lookup finds a name in a leased directory. ino is 0 if there is none.
func (d *dirLease) lookup(ctx context.Context, dir fsapi.Ino, name string) (ino fsapi.Ino, ok bool) {
	ok = d.find(ctx, func() bool {
		n := d.dirs[dir]
		if n != nil {
			ino = n.names[name].ino
		}
		return n != nil && plainName(name)
	})
	return ino, ok
}

// plainName reports whether an entry of a directory can have a name.
func plainName(name string) bool {
	return name != "" && name != "." && name != ".." && len(name) <= fsapi.MaxName && !strings.ContainsAny(name, "/\x00")
}

// listed takes over the access time of a directory that was read at the server.
func (d *dirLease) listed(ctx context.Context, ino fsapi.Ino) {
	before, ok := d.attr(ctx, ino)
	var a message.Attr
	if !ok || d.fs.ask(ctx, message.OpGetattr, &message.Node{Ino: ino}, &a) != nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if dir := d.dirs[ino]; dir != nil && dir.attr.Atime.Equal(before.Atime) {
		dir.attr.Atime = a.Attr.Atime
	}
}

// directChange is a change of names or attributes that the server makes, for as long as it is under way.
type directChange struct {
	inos   []fsapi.Ino
	places []message.Place
	all    bool // it may change anything
	// Those below are of a mkdir that asks for the lease.
	asks   bool
	stops  uint64
	rivals []*directChange // that were under way at the same time
}

// directChangeOf is what a call changes; nil: neither names nor attributes.
func directChangeOf(q request) *directChange {
	switch q := q.(type) {
	case *message.Make:
		return &directChange{inos: []fsapi.Ino{q.Dir}, places: []message.Place{{Dir: q.Dir, Name: q.Name}}}
	case *message.Named:
		return &directChange{inos: []fsapi.Ino{q.Dir}, places: []message.Place{{Dir: q.Dir, Name: q.Name}}}
	case *message.Link:
		return &directChange{inos: []fsapi.Ino{q.Dir}}
	case *message.Rename:
		return &directChange{inos: []fsapi.Ino{q.FromDir, q.ToDir}, places: []message.Place{{Dir: q.FromDir, Name: q.From}, {Dir: q.ToDir, Name: q.To}}}
	case *message.Setattr:
		return &directChange{inos: []fsapi.Ino{q.Ino}}
	case *message.Xattr: // retention may forbid what the lease would allow
		return &directChange{inos: []fsapi.Ino{q.Ino}, all: strings.HasPrefix(q.Name, "user.strake.")}
	case *message.Batch:
		return &directChange{all: true}
	}
	return nil
}

// begin notes a call that goes to the server, until end is called with the result, which may be nil. It has a mkdir ask for the lease.
func (d *dirLease) begin(q request) *directChange {
	if d.off() {
		return nil
	}
	c := directChangeOf(q)
	if c == nil {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if c.all || d.names >= maxLeasedNames {
		d.stopLocked()
	}
	clear(d.files) // it may change their link counts and times
	for _, ino := range c.inos {
		d.dropDirLocked(ino)
	}
	for _, at := range c.places {
		d.dropDirLocked(d.places[at])
	}
	if m, ok := q.(*message.Make); ok && m.Node.Type == fsapi.TypeDirectory && m.Handle == 0 && mayLook(&m.Cred) && !d.owed {
		m.DirLease, c.asks, c.stops, c.rivals = true, true, d.stops, slices.Clone(d.direct)
	}
	for _, other := range d.direct {
		if other.asks {
			other.rivals = append(other.rivals, c)
		}
	}
	d.direct = append(d.direct, c)
	return c
}

func (d *dirLease) end(c *directChange) {
	if c == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.direct = slices.DeleteFunc(d.direct, func(o *directChange) bool { return o == c })
	c.rivals = nil
}

// granted takes in a directory that the server has made for c, and has put under the lease.
func (d *dirLease) granted(c *directChange, a *fsapi.Attr) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.held || a.Ino < d.lowest {
		d.lowest = a.Ino
	}
	d.held, d.used = true, d.fs.o.Awake()
	if c == nil || !c.asks || c.stops != d.stops {
		d.stopLocked()
		return
	}
	d.backlog.wake() // to give it back when it is idle
	at := c.places[0]
	if !slices.ContainsFunc(c.rivals, func(o *directChange) bool {
		return o.all || slices.Contains(o.inos, a.Ino) || slices.Contains(o.places, at)
	}) {
		d.addDirLocked(a, at, nil)
	}
}

// fetchLocked asks for inode numbers for a leased directory. The lease is given up if there are none. REQUIRES d.mu, which is released meanwhile.
func (d *dirLease) fetchLocked(ctx context.Context, dir fsapi.Ino) {
	q := message.WantNumbers{Dir: d.dirs[dir].top, Count: firstNumbers}
	if r := d.numbers; r != nil && d.next == r.End {
		q.Count = uint32(min(4*(r.End-r.First), mostNumbers))
	}
	stops, asked := d.stops, d.fs.o.Awake()
	d.fetching = true
	d.mu.Unlock()
	var a message.Numbers
	err := d.fs.ask(ctx, message.OpNumbers, &q, &a)
	d.mu.Lock()
	d.fetching = false
	d.backlog.advance()
	if err != nil || a.Range.First >= a.Range.End || stops != d.stops {
		d.held = true
		d.stopLocked()
		return
	}
	d.numbers, d.next = &a.Range, a.Range.First
	d.clock.read, d.clock.asked, d.clock.answered = a.Now, asked, d.fs.o.Awake()
}

// serverClock tells the server's time, for the time stamps of deferred changes.
type serverClock struct {
	read            time.Time     // what it showed
	asked, answered time.Duration // by Options.Awake: it was read between these
	last            time.Time     // the newest stamp
}

// stamp is a time after the last one: that of this machine, as far as the server's can be the same.
func (c *serverClock) stamp(here time.Time, awake time.Duration) time.Time {
	least, most := c.read.Add(awake-c.answered), c.read.Add(awake-c.asked)
	now := time.Unix(0, min(max(here.UnixNano(), least.UnixNano()), most.UnixNano()))
	if !now.After(c.last) && c.last.Sub(now) < time.Second { // else the server's clock was set back
		now = c.last.Add(time.Nanosecond)
	}
	c.last = now
	return now
}
