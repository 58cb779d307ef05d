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
	// gatherDelay is the minimum delay before a pass, so that one pass covers a burst of changes.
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
		// Pause for as long as the pass took, so that continuous changes do not saturate the network.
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

// pass is one mark-and-sweep refresh of the cache. It walks the offline folders, fetches the entries that are
// dirty or missing, and then deletes all files that it did not mark as kept. If the server does not respond,
// the cached data is kept.
type pass struct {
	*cache
	ctx      context.Context
	fs       vfs.FS
	settings Settings
	stale    map[fsapi.Ino]bool
	allStale bool

	kept       map[string]bool    // names of the cache's files that the sweep must keep
	listed     map[fsapi.Ino]bool // directories whose stored listing is current
	keptBytes  int64
	keptNodes  int
	states     []api.OfflineFolder // indexed like settings.Folders
	seen       []bool              // whether the walk reached each of these folders
	incomplete bool                // some requests to the server failed
	needsSpace bool                // a download did not fit, and is retried after the sweep
}

func (c *cache) refresh(ctx context.Context, fs vfs.FS) {
	c.mu.Lock()
	p := &pass{cache: c, ctx: ctx, fs: fs, stale: c.dirty, allStale: c.allDirty, kept: map[string]bool{}}
	requested := c.requested
	c.passes++
	c.dirty, c.allDirty = map[fsapi.Ino]bool{}, false
	c.inPass = true
	c.requested = nil
	select {
	case <-c.wakeup:
	default:
	}
	c.mu.Unlock()
	c.saveMoved()
	var err error
	if p.settings, err = c.dir.Settings(); err == nil {
		if p.run(); p.needsSpace {
			p = &pass{cache: c, ctx: ctx, fs: fs, settings: p.settings, kept: map[string]bool{}, incomplete: p.incomplete}
			p.run()
		}
	} else {
		p.states = []api.OfflineFolder{{Path: "/", Missing: 1, Problem: err.Error()}}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.inPass = false
	c.allDirty = c.allDirty || p.incomplete
	c.folders, c.limit = p.states, p.settings.Limit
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
		if form, err := p.fs.Getxattr(p.ctx, fsapi.Root, fsapi.RootIno, vfs.NormalizationXattr); err == nil || errors.Is(err, fsapi.NoAttr) {
			root.Normalization = vfs.Normalization(form)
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
	formChanged := p.top.Root.Normalization != root.Normalization
	p.top.Root = *root
	if err == nil && !p.incomplete {
		p.top.StatFS, p.top.Refreshed = space, time.Now()
	}
	now := p.top
	p.mu.Unlock()
	if p.allStale && !p.incomplete || formChanged {
		_ = saveRecord(p.path(topName), &now) // on failure a mount that starts offline shows older values
	}
}

// marked returns the state of the outermost offline folder that contains the path at, or nil if none does.
// outer is the result for the parent directory.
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

// withdrawn reports whether err means that the user can no longer read an inode, which must then leave the cache.
func withdrawn(err error) bool {
	switch fsapi.KindOf(err) {
	case fsapi.Access, fsapi.NotPermitted, fsapi.Unauthorized, fsapi.NotExist, fsapi.Stale:
		return true
	}
	return false
}

// visit caches a directory and descends into it. folder is nil if the directory is only an ancestor of an
// offline folder.
func (p *pass) visit(ino, parent fsapi.Ino, at string, folder *api.OfflineFolder) {
	old := p.listing(ino)
	l, err := p.list(ino, parent, old)
	if err != nil && (old == nil || withdrawn(err)) || p.kept[listingName(ino)] || p.ctx.Err() != nil {
		p.incomplete = p.incomplete || unreachable(err)
		miss(folder, fmt.Errorf("%s: %w", at, cmp.Or(err, errors.New("it is being moved"))))
		return
	}
	p.listed[ino] = err == nil && (p.allStale || p.stale[ino])
	if err != nil { // keep the old listing
		l = &listing{Ino: ino, Parent: parent, Entries: slices.Clone(old.Entries)}
		p.incomplete = true
	}
	p.kept[listingName(ino)] = true
	p.keptNodes += len(l.Entries)
	for _, n := range l.Entries {
		child := path.Join(at, n.Name)
		switch in := p.marked(child, folder); {
		case n.Attr.Type == fsapi.TypeRegular && in != nil:
			p.keepFile(n, old.find(n.Name), child, in)
		case n.Attr.Type == fsapi.TypeDirectory && (in != nil || p.leadsToMarked(child)):
			defer p.visit(n.Attr.Ino, ino, child, in) // save this listing first, so that an interrupted pass makes progress
		}
	}
	if old != nil && old.Parent == parent && slices.Equal(old.Entries, l.Entries) {
		return
	}
	if err := saveRecord(p.path(listingName(ino)), l); err != nil {
		replaced := func(was *node) bool {
			n := l.find(was.Name)
			return n == nil || n.Attr.Ino != was.Attr.Ino
		}
		if old != nil && slices.ContainsFunc(old.Entries, replaced) {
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
			l.Entries = append(l.Entries, &node{Name: e.Name, Attr: e.Attr, Cookie: e.Cookie})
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
		if was := old.find(n.Name); was != nil && was.Attr.Ino == n.Attr.Ino && was.Attr.Change == n.Attr.Change &&
			was.Cookie == n.Cookie && was.Attr.Ctime.Equal(n.Attr.Ctime) && vfs.SameContent(&was.Attr, &n.Attr) {
			l.Entries[i] = was
			continue
		}
		if n.Attr.Type == fsapi.TypeSymlink {
			n.Target, err = p.fs.Readlink(p.ctx, n.Attr.Ino)
		} else if n.Attr.Uid != p.cred.Uid { // an ACL does not matter to the owner
			n.ACL, err = p.fs.Getxattr(p.ctx, p.cred, n.Attr.Ino, accessACL)
		}
		if unreachable(err) {
			return nil, err
		}
	}
	return l, nil
}

// R_OK and W_OK of access(2).
const mayRead, mayWrite = 4, 2

// keepFile caches the content of a file. was is the node that had its name before, or nil.
func (p *pass) keepFile(n, was *node, at string, folder *api.OfflineFolder) {
	var err error
	switch {
	case p.kept[contentName(&n.Attr)]: // already kept through another hard link
	case p.keptBytes+n.Attr.Size > p.settings.Limit:
		miss(folder, errCacheFull)
		return
	case !p.hasContent(&n.Attr):
		err = p.download(&n.Attr)
	case n != was: // its permissions may have changed
		if denied := p.fs.Access(p.ctx, p.cred, n.Attr.Ino, mayRead); withdrawn(denied) {
			err = denied
		}
	}
	if err != nil {
		p.incomplete = p.incomplete || unreachable(err)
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
	errCacheFull = errors.New("the limit is reached, which 'strake offline limit SIZE' raises")
	errChanging  = errors.New("it is being changed")
)

// download adds the version a of a file to the cache.
func (p *pass) download(a *fsapi.Attr) error {
	p.mu.Lock()
	full, changing := p.bytes+a.Size > p.settings.Limit, p.dirty[a.Ino]
	p.mu.Unlock()
	if full {
		p.needsSpace = true
		return errCacheFull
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
		p.markDirty(a.Ino)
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
	p.removeContentLocked(name) // an existing file of this name is damaged
	if err := os.Rename(to.Name(), p.path(name)); err != nil {
		return err
	}
	p.contents[name], p.nodes[a.Ino] = a.Size, &node{Attr: *a} // dropContent needs a node before the listing is saved
	p.bytes += a.Size
	return nil
}

// sweep deletes the contents and listings that the pass did not mark as kept.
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
		_ = os.Remove(p.path(listingName(ino))) // on failure the next mount removes it
		delete(p.listings, ino)
	}
}
