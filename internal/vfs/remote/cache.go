package remote

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// cache is what the FS knows by heart. The server gives leases on it: it tells of every change before the change is
// answered, and waits until the FS has forgotten what was. So an answer from the cache is as good as one of the server. Where
// nothing was heard for the lease's term, the FS makes a call first, after whose answer everything that is still here holds.
//
// An answer may be overtaken by the news that it is outdated. So a caller marks the cache before it asks, and what changed
// after the mark is not learnt.
type cache struct {
	fs *FS
	// replacing counts this FS's calls under way that may replace a file. The server reports that as a removal
	// and a new name, and the name must not be missing between the two.
	replacing atomic.Int32

	mu       sync.Mutex
	term     time.Duration // of leases; 0: there are none; guarded by mu
	until    time.Duration // by Options.Awake: when the lease ends; guarded by mu
	partial  bool          // listings may lack names that can be looked up; guarded by mu
	renewing bool          // in the background; guarded by mu
	news     uint64        // counts what was heard; guarded by mu
	heard    [256]news     // the last of it, by number; guarded by mu
	reset    uint64        // the news after which nothing was known; guarded by mu
	nodes    map[fsapi.Ino]*known
	bytes    int64 // of nodes' data; guarded by mu
	names    int   // of nodes; guarded by mu
}

// news says that an inode changed.
type news struct {
	ino fsapi.Ino
	at  time.Duration // by Options.Awake, where another did it; 0: this FS
}

// known is what is known of an inode.
type known struct {
	attr    fsapi.Attr           // Ino is 0 where it is not known
	aged    bool                 // attr may have an old atime, or an old Used
	data    []byte               // all bytes of a file; nil: not known
	version fsapi.ContentVersion // of data
	names   map[string]fsapi.Ino
	all     bool           // a name that names does not have is not there
	place   *message.Place // what Parent answers; nil: not known
}

// Bounds of what is known. Options.Scale lowers the first three.
const (
	maxKnown      = 1 << 15 // inodes
	maxKnownNames = 1 << 17
	maxKnownBytes = 32 << 20
	// smallFile is how large a file may be that is read when it is opened, in bytes.
	smallFile = 64 << 10
)

// contested is for how long nothing is learnt of an inode that another changed: who writes often would wait each time.
const contested = time.Second

func (c *cache) init(fs *FS) { c.fs, c.nodes = fs, map[fsapi.Ino]*known{} }

// start begins anew with a server. Nothing is known then.
func (c *cache) start(term time.Duration, partial bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.term, c.until, c.partial = term, 0, partial
	c.forgetLocked()
}

// forgetLocked forgets everything. REQUIRES c.mu.
func (c *cache) forgetLocked() {
	c.news++
	c.reset = c.news
	clear(c.nodes)
	c.bytes, c.names = 0, 0
}

// mark is what learn needs to know of the time before a call. wanted says that the call is to ask for a lease.
func (c *cache) mark(inos ...fsapi.Ino) (mark uint64, wanted bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.term == 0 {
		return 0, false
	}
	if c.changedLocked(contested, inos) {
		return 0, false
	}
	return c.news, true
}

// changedLocked reports whether somebody else changed one of the inodes lately. REQUIRES c.mu.
func (c *cache) changedLocked(lately time.Duration, inos []fsapi.Ino) bool {
	now := c.fs.o.Awake()
	for n := c.news; n > 0 && n+uint64(len(c.heard)) > c.news; n-- {
		h := &c.heard[n%uint64(len(c.heard))]
		if h.at == 0 {
			continue
		}
		if now-h.at > lately {
			break
		}
		if slices.Contains(inos, h.ino) {
			return true
		}
	}
	return false
}

// Disputed reports whether somebody else may change an inode now without this FS being told before the change is answered: what
// is known of it must not be kept.
func (fs *FS) Disputed(ino fsapi.Ino) bool {
	c := &fs.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.term != 0 && c.changedLocked(2*contested, []fsapi.Ino{ino}) // also for who asked without a lease just before that was over
}

// learn notes what an answer said of an inode.
func (c *cache) learn(mark uint64, ino fsapi.Ino, note func(*known)) {
	if ino == 0 || ino >= fsapi.VirtualIno {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.term == 0 || c.heardLocked(mark, ino) {
		return
	}
	k := c.nodes[ino]
	if k == nil {
		k = &known{}
		c.nodes[ino] = k
	}
	c.bytes, c.names = c.bytes-int64(len(k.data)), c.names-len(k.names)
	if note(k); k.attr.Nlink == 0 { // nobody tells when it goes for good
		k.attr = fsapi.Attr{}
	}
	c.bytes, c.names = c.bytes+int64(len(k.data)), c.names+len(k.names)
	for other := range c.nodes { // any
		if part := max(float64(c.fs.o.Scale), 1.0/8); float64(len(c.nodes)) <= part*maxKnown && float64(c.bytes) <= part*maxKnownBytes && float64(c.names) <= part*maxKnownNames {
			return
		}
		c.dropLocked(other)
	}
}

// dropLocked forgets an inode. REQUIRES c.mu.
func (c *cache) dropLocked(ino fsapi.Ino) {
	if k := c.nodes[ino]; k != nil {
		c.bytes, c.names = c.bytes-int64(len(k.data)), c.names-len(k.names)
		delete(c.nodes, ino)
	}
}

// hearLocked notes that an inode changed. REQUIRES c.mu.
func (c *cache) hearLocked(ino fsapi.Ino, at time.Duration) {
	if ino != 0 {
		c.news++
		c.heard[c.news%uint64(len(c.heard))] = news{ino, at}
	}
}

// changed takes in what the server tells. own says that this FS did it.
func (c *cache) changed(m *fsapi.Change, own bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.term == 0:
	case m.Kind == fsapi.ChangeUnknown:
		c.forgetLocked()
	case own:
		c.didLocked(m)
	default:
		now := c.fs.o.Awake()
		for _, ino := range [...]fsapi.Ino{m.Ino, m.Dir, m.FromDir} {
			c.hearLocked(ino, now)
			c.dropLocked(ino)
		}
	}
}

// didLocked takes in what this FS did, in the order in which the server did it. So names of directories stay known. REQUIRES
// c.mu.
func (c *cache) didLocked(m *fsapi.Change) {
	for _, ino := range [...]fsapi.Ino{m.Ino, m.Dir, m.FromDir} {
		if ino == m.Ino && m.Kind == fsapi.ChangeCreate && m.Type == fsapi.TypeDirectory {
			continue // it is new: see made
		}
		c.hearLocked(ino, 0)
		if k := c.nodes[ino]; k != nil {
			k.attr = fsapi.Attr{}
			if ino == m.Ino {
				k.place = nil
			}
		}
	}
	switch m.Kind {
	case fsapi.ChangeCreate:
		c.nameLocked(m.Dir, m.Name, m.Ino)
	case fsapi.ChangeRemove:
		c.nameLocked(m.Dir, m.Name, 0)
	case fsapi.ChangeRename: // an exchange is told as two of them
		c.forgetNameLocked(m.FromDir, m.From)
		c.forgetNameLocked(m.Dir, m.Name)
	default:
		c.dropLocked(m.Ino)
	}
}

func (c *cache) nameLocked(dir fsapi.Ino, name string, ino fsapi.Ino) {
	k := c.nodes[dir]
	if k == nil || k.names == nil {
		return
	}
	if _, ok := k.names[name]; !ok {
		c.names++
	}
	k.names[name] = ino
}

func (c *cache) forgetNameLocked(dir fsapi.Ino, name string) {
	k := c.nodes[dir]
	if k == nil {
		return
	}
	if _, ok := k.names[name]; ok {
		c.names--
		delete(k.names, name)
	}
	k.all = false
}

// touch notes that this FS changes an inode: before the call, and after it. It gives a mark.
func (c *cache) touch(ino fsapi.Ino) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.touchLocked(ino)
}

func (c *cache) touchLocked(ino fsapi.Ino) uint64 {
	if c.term != 0 {
		c.hearLocked(ino, 0)
		c.dropLocked(ino)
	}
	return c.news
}

// wrote is touch after a change since mark that led to attributes. data are all bytes of the file; nil: not known.
func (c *cache) wrote(mark uint64, a *fsapi.Attr, data []byte) {
	c.mu.Lock()
	alone := c.term != 0 && !c.heardLocked(mark, a.Ino)
	now := c.touchLocked(a.Ino) // what is heard from here on counts
	c.mu.Unlock()
	if alone {
		c.learn(now, a.Ino, func(k *known) { k.attr, k.aged, k.data, k.version = *a, false, data, a.ContentVersion() })
	}
}

// stored notes how an inode is after it was made durable: it may use less space then. a is nil where that is not known.
func (c *cache) stored(mark uint64, ino fsapi.Ino, a *fsapi.Attr) {
	if a == nil || a.Ino == 0 {
		c.outdate(ino)
		return
	}
	c.learn(mark, ino, func(k *known) {
		if k.attr, k.aged = *a, false; int64(len(k.data)) != a.Size {
			k.data = nil
		}
	})
}

// outdate notes that an inode may use another amount of space.
func (c *cache) outdate(ino fsapi.Ino) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if k := c.nodes[ino]; k != nil {
		c.hearLocked(ino, 0)
		k.aged = true
	}
}

// heardLocked reports whether an inode may have changed after a mark. REQUIRES c.mu.
func (c *cache) heardLocked(mark uint64, ino fsapi.Ino) bool {
	if mark < c.reset || c.news-mark > uint64(len(c.heard)) {
		return true
	}
	for n := mark + 1; n <= c.news; n++ {
		if c.heard[n%uint64(len(c.heard))].ino == ino {
			return true
		}
	}
	return false
}

// on reports whether the server gives leases.
func (c *cache) on() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.term != 0
}

// dirs takes in how directories are after what was told before.
func (c *cache) dirs(list []fsapi.Attr) {
	for n := range list {
		c.mu.Lock()
		mark := c.news
		c.mu.Unlock()
		c.learn(mark, list[n].Ino, func(k *known) { k.attr, k.aged = list[n], false })
	}
}

// read notes that the server has seen somebody read an inode, which may change its atime.
func (c *cache) read(ino fsapi.Ino) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if k := c.nodes[ino]; k != nil && k.attr.Ino != 0 && !settledAtime(&k.attr, c.fs.o.Clock.Now()) {
		c.hearLocked(ino, 0)
		k.aged = true
	}
}

// settledAtime reports whether reading leaves the atime as it is (relatime in mount(8)).
func settledAtime(a *fsapi.Attr, now time.Time) bool {
	return a.Atime.After(a.Mtime) && a.Atime.After(a.Ctime) && now.Sub(a.Atime) < 23*time.Hour
}

// extend notes that a call was answered that was made at a time.
func (c *cache) extend(asked time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.term != 0 {
		c.until = max(c.until, asked+c.term)
	}
}

// find calls look, which reports whether it found what is asked for, and says whether that holds.
func (c *cache) find(ctx context.Context, look func() bool) bool {
	for range 2 {
		c.mu.Lock()
		if c.term == 0 || !look() {
			c.mu.Unlock()
			return false
		}
		left := c.until - c.fs.o.Awake()
		soon := left < c.term/2 && !c.renewing
		if soon && left > 0 {
			c.renewing = true
			c.fs.running.Go(func() {
				_ = c.renew(c.fs.ctx) // else the next caller does it
				c.mu.Lock()
				defer c.mu.Unlock()
				c.renewing = false
			})
		}
		c.mu.Unlock()
		if left > 0 {
			return true
		}
		if c.renew(ctx) != nil {
			return false
		}
	}
	return false
}

func (c *cache) renew(ctx context.Context) error {
	return c.fs.ask(ctx, message.OpRenew, &message.Empty{}, &message.Empty{})
}

// attr is what is known of an inode's attributes.
func (c *cache) attr(ctx context.Context, ino fsapi.Ino) (a fsapi.Attr, ok bool) {
	ok = c.find(ctx, func() bool {
		if k := c.nodes[ino]; k != nil {
			a = k.attr
			return a.Ino != 0 && !k.aged
		}
		return false
	})
	return a, ok
}

// place is what is known of an inode's directory and name.
func (c *cache) place(ctx context.Context, ino fsapi.Ino) (p *message.Place, ok bool) {
	ok = c.find(ctx, func() bool {
		if k := c.nodes[ino]; k != nil {
			p = k.place
			return p != nil
		}
		return false
	})
	return p, ok
}

// mayLook reports whether nobody needs to ask what a caller may look at.
func mayLook(c *fsapi.Cred) bool { return c.Checked || c.Uid == 0 }

// lookup finds a name for somebody who may look.
func (c *cache) lookup(ctx context.Context, dir fsapi.Ino, name string) (a fsapi.Attr, err error, ok bool) {
	if name == "" || name == "." || name == ".." || len(name) > fsapi.MaxName || strings.ContainsAny(name, "/\x00") || dir == fsapi.RootIno && name == vfs.VirtualName {
		return a, nil, false
	}
	ok = c.find(ctx, func() bool {
		d := c.nodes[dir]
		if d == nil {
			return false
		}
		ino, named := d.names[name]
		if ino == 0 {
			err = fsapi.Errorf(fsapi.NotExist, "directory %d has no %q", dir, name)
			return (named || d.all) && c.replacing.Load() == 0
		}
		if err = nil; c.nodes[ino] == nil {
			return false
		}
		a = c.nodes[ino].attr
		return a.Ino != 0 && !c.nodes[ino].aged
	})
	return a, err, ok
}

// named is the inode that has a name, where that is known; 0: none has it.
func (c *cache) named(dir fsapi.Ino, name string) (ino fsapi.Ino, known bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	d := c.nodes[dir]
	if d == nil {
		return 0, false
	}
	ino, known = d.names[name]
	return ino, known || d.all
}

// looked learns what the server said of a name.
func (c *cache) looked(mark uint64, dir fsapi.Ino, name string, a *fsapi.Attr, err error) {
	if name == "." || name == ".." || err != nil && fsapi.KindOf(err) != fsapi.NotExist || dir == fsapi.RootIno && name == vfs.VirtualName {
		return
	}
	c.learn(mark, dir, func(k *known) { k.name(name, a.Ino) })
	if err == nil {
		c.learn(mark, a.Ino, func(k *known) { k.attr, k.aged = *a, false })
	}
}

func (k *known) name(name string, ino fsapi.Ino) {
	if k.names == nil {
		k.names = map[string]fsapi.Ino{}
	}
	k.names[name] = ino
}

// made learns of what this FS has made. A new directory is empty.
func (c *cache) made(mark uint64, a *fsapi.Attr) {
	c.learn(mark, a.Ino, func(k *known) {
		if k.attr, k.aged = *a, false; a.Type == fsapi.TypeDirectory {
			k.names, k.all = map[string]fsapi.Ino{}, true
		}
	})
}

// listed learns the first entries of a directory. end says that there are no more.
func (c *cache) listed(mark uint64, dir fsapi.Ino, list []fsapi.Dirent, end bool) {
	names := make(map[string]fsapi.Ino, len(list))
	for i := range list {
		e := &list[i]
		if e.Name == "." || e.Name == ".." {
			continue
		}
		if names[e.Name] = e.Ino; e.Attr.Ino != 0 {
			c.learn(mark, e.Ino, func(k *known) { k.attr, k.aged = e.Attr, false })
		}
	}
	c.learn(mark, dir, func(k *known) {
		if end && !c.partial {
			k.names, k.all = names, true
			return
		}
		for name, ino := range names {
			k.name(name, ino)
		}
	})
}
