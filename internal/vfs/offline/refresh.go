package offline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/vfs"
)

// Pace and bounds of the refresh.
const (
	// gatherDelay is the least pause before a pass, in which changes gather.
	gatherDelay = 500 * time.Millisecond
	// fullPassInterval bounds the age of the cache if a notice was missed, or a pass has failed.
	fullPassInterval = 10 * time.Minute
	// maxNodes bounds the memory of the listings: about 300 bytes each.
	maxNodes = 250_000
	// diskReserve is the space, in bytes, that downloads leave on the local disk for the spool and for other programs.
	diskReserve = 1 << 30
	copyBuffer  = 1 << 20
)

// requestPass returns a channel that is closed after a full pass which begins after the call.
func (c *cache) requestPass() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.requested == nil {
		c.requested = make(chan struct{})
	}
	c.allDirty = true
	chans.Wake(c.wakeup)
	return c.requested
}

// run makes a pass after each change, until ctx ends.
func (c *cache) run(ctx context.Context, fs vfs.FS) {
	full := time.NewTicker(fullPassInterval)
	defer full.Stop()
	for {
		start := time.Now()
		c.refresh(ctx, fs)
		// Changes without end must not keep the link busy.
		rested := time.Now().Add(min(time.Since(start), time.Minute))
		select {
		case <-c.wakeup:
		case <-full.C:
			c.apply(&fsapi.Change{Kind: fsapi.ChangeUnknown})
		case <-ctx.Done():
			return
		}
		select {
		case <-time.After(max(gatherDelay, time.Until(rested))):
		case <-ctx.Done():
			return
		}
	}
}

// pass is one walk of what the cache should have. It asks the server only about what is dirty or missing, and keeps
// what it has if the server does not answer.
type pass struct {
	*cache
	ctx      context.Context
	fs       vfs.FS
	settings Settings
	stale    map[fsapi.Ino]bool
	allStale bool

	kept       map[string]bool    // names of the cache's files
	listed     map[fsapi.Ino]bool // directories whose stored listing is current
	keptBytes  int64
	keptNodes  int
	states     []api.OfflineFolder // of settings.Folders
	seen       []bool              // likewise
	incomplete bool                // the server did not answer everything
	needsRoom  bool                // a download waits for the sweep
}

func (c *cache) refresh(ctx context.Context, fs vfs.FS) {
	c.mu.Lock()
	p := &pass{cache: c, ctx: ctx, fs: fs, stale: c.dirty, allStale: c.allDirty, kept: map[string]bool{}}
	requested := c.requested
	c.passes++
	c.dirty, c.allDirty, c.inPass, c.requested = map[fsapi.Ino]bool{}, false, true, nil
	select {
	case <-c.wakeup:
	default:
	}
	c.mu.Unlock()
	c.saveMoved()
	var err error
	if p.settings, err = c.dir.Settings(); err == nil {
		if p.run(); p.needsRoom {
			p = &pass{cache: c, ctx: ctx, fs: fs, settings: p.settings, kept: map[string]bool{}, incomplete: p.incomplete}
			p.run()
		}
	} else {
		p.states = []api.OfflineFolder{{Path: "/", Missing: 1, Problem: err.Error()}}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.inPass, c.allDirty, c.folders, c.limit = false, c.allDirty || p.incomplete, p.states, p.settings.Limit
	if requested != nil {
		close(requested)
	}
}

func (p *pass) run() {
	p.listed = map[fsapi.Ino]bool{}
	for _, folder := range p.settings.Folders {
		p.states, p.seen = append(p.states, api.OfflineFolder{Path: folder}), append(p.seen, false)
	}
	root := p.node(fsapi.RootIno)
	if p.allStale || p.stale[fsapi.RootIno] {
		if a, err := p.fs.Getattr(p.ctx, fsapi.RootIno); err == nil {
			root.Attr = a
		}
	}
	p.visit(fsapi.RootIno, fsapi.RootIno, "/", p.marked("/", nil))
	for i := range p.states {
		if !p.seen[i] {
			miss(&p.states[i], errors.New("it was not found on the server"))
		}
	}
	if p.ctx.Err() != nil {
		return
	}
	p.sweep()
	p.forgetMoved()
	p.saveMoved()
	space, err := p.fs.Statfs(p.ctx, fsapi.RootIno)
	p.mu.Lock()
	if p.top.Root = *root; err == nil && !p.incomplete {
		p.top.StatFS, p.top.Refreshed = space, time.Now()
	}
	now := p.top
	p.mu.Unlock()
	if p.allStale && !p.incomplete {
		_ = saveRecord(p.path(topName), &now) // else a mount that starts while away shows older figures
	}
}

// marked returns the state of the outermost marked folder that has a path: outer, if the path's directory is in one.
func (p *pass) marked(at string, outer *api.OfflineFolder) *api.OfflineFolder {
	i := slices.Index(p.settings.Folders, at)
	if i < 0 {
		return outer
	}
	p.seen[i] = true
	return cmp.Or(outer, &p.states[i])
}

func (p *pass) leadsToMarked(at string) bool {
	return slices.ContainsFunc(p.settings.Folders, func(f string) bool { return strings.HasPrefix(f, at+"/") })
}

// miss counts a file or directory that is not cached. f may be nil.
func miss(f *api.OfflineFolder, why error) {
	if f != nil {
		f.Missing++
		f.Problem = cmp.Or(f.Problem, why.Error())
	}
}

// withdrawn reports whether the server says that this user can no longer read something, so that it must leave the cache.
func withdrawn(err error) bool {
	switch fsapi.KindOf(err) {
	case fsapi.Access, fsapi.NotPermitted, fsapi.Unauthorized, fsapi.NotExist, fsapi.Stale:
		return true
	}
	return false
}

// visit caches a directory. folder is nil if that only leads to a marked one.
func (p *pass) visit(ino, parent fsapi.Ino, at string, folder *api.OfflineFolder) {
	old := p.listing(ino)
	l, err := p.list(ino, parent, old)
	if err != nil && (old == nil || withdrawn(err)) || p.kept[listingName(ino)] || p.ctx.Err() != nil {
		p.incomplete = p.incomplete || away(err)
		miss(folder, fmt.Errorf("%s: %w", at, cmp.Or(err, errors.New("it is being moved"))))
		return
	}
	if p.listed[ino] = err == nil && (p.allStale || p.stale[ino]); err != nil {
		l, p.incomplete = &listing{Ino: ino, Parent: parent, Entries: slices.Clone(old.Entries)}, true
	}
	p.kept[listingName(ino)], p.keptNodes = true, p.keptNodes+len(l.Entries)
	for _, n := range l.Entries {
		child := path.Join(at, n.Name)
		switch in := p.marked(child, folder); {
		case n.Attr.Type == fsapi.TypeRegular && in != nil:
			p.keepFile(n, old.find(n.Name), child, in)
		case n.Attr.Type == fsapi.TypeDirectory && (in != nil || p.leadsToMarked(child)):
			defer p.visit(n.Attr.Ino, ino, child, in) // after this listing is saved, so that an interrupted pass is of use
		}
	}
	if old != nil && old.Parent == parent && slices.Equal(old.Entries, l.Entries) {
		return
	}
	if err := saveRecord(p.path(listingName(ino)), l); err != nil {
		if old != nil && slices.ContainsFunc(old.Entries, func(was *node) bool { n := l.find(was.Name); return n == nil || n.Attr.Ino != was.Attr.Ino }) {
			_ = os.Remove(p.path(listingName(ino))) // or the next mount would serve another file under that name
		}
		miss(folder, err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.setListingLocked(l)
}

// list returns a directory as it is now, in a listing that the caller may change. It shares unchanged nodes with old.
func (p *pass) list(ino, parent fsapi.Ino, old *listing) (*listing, error) {
	l := &listing{Ino: ino, Parent: parent}
	if old != nil && !p.allStale && !p.stale[ino] && !slices.ContainsFunc(old.Entries, func(n *node) bool { return p.stale[n.Attr.Ino] }) {
		l.Entries = slices.Clone(old.Entries)
		return l, nil
	}
	quiet := *p.cred
	quiet.NoAtime = true
	d, err := p.fs.OpenDir(p.ctx, &quiet, ino)
	if err != nil {
		return nil, err
	}
	err = d.Read(p.ctx, 0, true, func(e fsapi.Dirent) bool {
		if e.Name != "." && e.Name != ".." && e.Attr.Ino != 0 && e.Ino < fsapi.FirstVirtualIno {
			p.observe(&e.Attr)
			l.Entries = append(l.Entries, &node{Name: e.Name, Attr: e.Attr})
		}
		return p.keptNodes+len(l.Entries) <= maxNodes
	})
	if err = errors.Join(err, d.Close()); err != nil {
		return nil, err
	}
	if p.keptNodes+len(l.Entries) > maxNodes {
		return nil, fmt.Errorf("the offline folders have more than %d files", maxNodes)
	}
	slices.SortFunc(l.Entries, func(a, b *node) int { return strings.Compare(a.Name, b.Name) })
	for i, n := range l.Entries {
		if was := old.find(n.Name); was != nil && was.Attr.Ino == n.Attr.Ino && was.Attr.Change == n.Attr.Change && was.Attr.Ctime.Equal(n.Attr.Ctime) && vfs.SameContent(&was.Attr, &n.Attr) {
			l.Entries[i] = was
			continue
		}
		if n.Attr.Type == fsapi.TypeSymlink {
			n.Target, err = p.fs.Readlink(p.ctx, n.Attr.Ino)
		} else if n.Attr.Uid != p.cred.Uid { // an ACL does not matter to the owner
			n.ACL, err = p.fs.Getxattr(p.ctx, p.cred, n.Attr.Ino, accessACL)
		}
		if away(err) {
			return nil, err
		}
	}
	return l, nil
}

// mayRead is R_OK of access(2).
const mayRead = 4

// keepFile caches the content of a file. was is the node that had its name before, or nil.
func (p *pass) keepFile(n, was *node, at string, folder *api.OfflineFolder) {
	var err error
	switch {
	case p.kept[contentName(&n.Attr)]: // by another name
	case p.keptBytes+n.Attr.Size > p.settings.Limit:
		miss(folder, errNoRoom)
		return
	case !p.hasContent(&n.Attr):
		err = p.download(&n.Attr)
	case n != was: // its permissions may have changed
		if denied := p.fs.Access(p.ctx, p.cred, n.Attr.Ino, mayRead); withdrawn(denied) {
			err = denied
		}
	}
	if err != nil {
		p.incomplete = p.incomplete || away(err)
		miss(folder, fmt.Errorf("%s: %w", at, err))
		return
	}
	folder.Files++
	folder.Bytes += n.Attr.Size
	if name := contentName(&n.Attr); !p.kept[name] {
		p.kept[name], p.keptBytes = true, p.keptBytes+n.Attr.Size
	}
}

var (
	errNoRoom   = errors.New("the limit is reached, which 'strake offline limit SIZE' raises")
	errChanging = errors.New("it is being changed")
)

// download adds the version a of a file to the cache.
func (p *pass) download(a *fsapi.Attr) error {
	p.mu.Lock()
	full, changing := p.bytes+a.Size > p.settings.Limit, p.dirty[a.Ino]
	p.mu.Unlock()
	if full {
		p.needsRoom = true
		return errNoRoom
	}
	if changing {
		return errChanging
	}
	if disk, err := (osfs.OS{}).StatFS(p.path("")); err == nil && disk.Avail-a.Size < diskReserve {
		return errors.New("this computer's disk is nearly full")
	}
	from, err := p.fs.Open(p.ctx, p.cred, a.Ino, vfs.OpenRead|vfs.OpenStable)
	if err != nil {
		return err
	}
	defer func() { _ = from.Close() }()
	if now, err := from.Attr(p.ctx); err != nil || !vfs.SameContent(&now, a) {
		p.outdate(a.Ino)
		return cmp.Or(err, errChanging)
	}
	to, err := os.OpenFile(p.path("tmp"), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(to.Name()) }() // unless it was renamed
	buf := make([]byte, min(a.Size, copyBuffer))
	for off := int64(0); err == nil && off < a.Size; off += copyBuffer {
		part := buf[:min(a.Size-off, copyBuffer)]
		var n int
		if n, err = from.ReadAt(p.ctx, part, off); err == nil && n < len(part) {
			err = errChanging
		} else if err == nil {
			_, err = to.Write(part)
		}
	}
	if err = errors.Join(err, to.Sync(), to.Close()); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.dirty[a.Ino] {
		return errChanging
	}
	name := contentName(a)
	p.removeContentLocked(name) // a damaged one
	if err := os.Rename(to.Name(), p.path(name)); err != nil {
		return err
	}
	p.contents[name], p.nodes[a.Ino] = a.Size, &node{Attr: *a} // for dropContent, until the listing is there
	p.bytes += a.Size
	return nil
}

// sweep deletes what the pass has not kept.
func (p *pass) sweep() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name := range p.contents {
		if !p.kept[name] {
			p.removeContentLocked(name)
		}
	}
	clear(p.nodes)
	for ino, l := range p.listings {
		if p.kept[listingName(ino)] {
			p.setListingLocked(l)
			continue
		}
		_ = os.Remove(p.path(listingName(ino))) // else the next mount does
		delete(p.listings, ino)
	}
}
