package local

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/intent"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// An outage finds the files of a closeWindow in memory, where a crash would lose them (D33). Once they are overdue, their dirty
// data is copied to the intent log. That reads no metadata and needs no drive. The files stay dirty, so write-back and fsync go
// on as if there were no log. intentreplay.go makes them dirty again after a crash.

// Intents connects a volume to the store's intent log. The functions are called concurrently.
type Intents struct {
	Log *intent.Volume
	// Room returns how many bytes of closed files the log's disk can take. It must be fast.
	Room func() int64
	// Volatile means that a reboot empties the log, so no close relies on it.
	Volatile bool
	// SaveMetadata returns when the committed transactions survive a crash of this machine, even if their bucket is unreachable.
	SaveMetadata func(context.Context) error
	// Start is the meta.Start.Number of this start.
	Start uint64
	// Salvage says what to do with logged writes that cannot be replayed in place.
	Salvage Salvage
}

// intentLog keeps a volume's log equal to the dirty data of the files that it tracks. Safe for concurrent use.
type intentLog struct {
	*volume
	nodes *nodeCache

	mu       sync.Mutex           // held during I/O
	files    map[*node]loggedFile // guarded by mu
	outdated bool                 // the log on the disk differs from files; guarded by mu
	onDisk   map[fsapi.Ino]bool   // the files of the log on the disk; guarded by mu
	watched  bool                 // watch is running; guarded by mu
}

// loggedFile is tracked until its closedFile is stored.
type loggedFile struct {
	closedFile
	seq    kv.Seq // node.seq when it was last logged
	logged uint64 // its change counter then
}

// noteClosed records a close of the present content.
func (n *node) noteClosed() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.closedContent = n.in.ContentVersion()
}

// isClosedLocked reports whether a close has followed the last write. REQUIRES n.mu.
func (n *node) isClosedLocked() bool { return n.closedContent == n.in.ContentVersion() }

// allowLogging keeps n fit for the log until it is stored. It returns false if some of its bytes are on another machine.
func (n *node) allowLogging() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mayBeLogged = true
	return len(n.staged) == 0
}

// track adds files to the next update.
func (l *intentLog) track(files []closedFile) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range files {
		if c.isStored() || l.files[c.n].change >= c.change || !c.n.allowLogging() {
			continue
		}
		l.files[c.n], l.outdated = loggedFile{closedFile: c}, true
	}
	if l.outdated && !l.watched && !l.closed.Load() {
		l.watched = true
		l.tasks.Go(l.watch)
	}
}

// watch updates the log until it is empty, or the volume closes.
func (l *intentLog) watch() {
	for failing := false; ; {
		err := l.update(l.ctx)
		if err != nil && !failing {
			l.o.Log.Error("the intent log cannot be written: closed files are only in memory until their drives store them", "err", err)
		}
		if failing = err != nil; !l.keepWatching() {
			return
		}
		select {
		case <-l.o.Clock.After(closeSlack / 2):
		case <-l.stop:
			return
		}
	}
}

func (l *intentLog) keepWatching() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.watched = l.outdated || len(l.files) > 0
	return l.watched
}

// update rewrites the log if a file has been added, stored or deleted, or has changed in the metadata.
func (l *intentLog) update(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for n, f := range l.files {
		n.mu.RLock()
		seq, change, idle := n.seq, n.in.Change, n.writers == 0
		n.mu.RUnlock()
		switch {
		case f.isStored():
			delete(l.files, n)
			l.outdated = true
		case seq != f.seq, // a replay must recognize the stored inode
			change != f.logged && idle: // such as the times that rsync sets after the close
			l.files[n], l.outdated = loggedFile{f.closedFile, seq, change}, true
		}
	}
	if !l.outdated {
		return nil
	}
	err := l.rewriteLocked(ctx)
	l.outdated = err != nil
	return err
}

// saveMetadataTimeout bounds the wait for metadata whose disk hangs, or whose voters are gone.
const saveMetadataTimeout = 10 * time.Second

// rewriteLocked replaces the log. What has left memory is in the metadata, so until that is saved, the old log only
// gains the files that it lacks. Even without their metadata, they can go to lost+found. REQUIRES l.mu.
func (l *intentLog) rewriteLocked(ctx context.Context) error {
	o := l.o.Intents
	saveMetadata := func() error {
		ctx, cancel := context.WithTimeout(ctx, saveMetadataTimeout)
		defer cancel()
		return o.SaveMetadata(ctx)
	}
	if len(l.files) == 0 {
		if err := saveMetadata(); err != nil {
			return err
		}
		l.onDisk = nil
		return o.Log.Clear()
	}
	var saveErr error
	written := map[fsapi.Ino]bool{}
	err := o.Log.Replace(func(add func(*intent.File) error) error {
		if err := l.logOthersLocked(written, add); err != nil {
			return err
		}
		if saveErr = saveMetadata(); len(l.onDisk) > 0 {
			return saveErr
		}
		return nil
	})
	isNew := func(ino fsapi.Ino) bool { return !l.onDisk[ino] }
	if saveErr != nil && len(l.onDisk) > 0 && slices.ContainsFunc(slices.Collect(maps.Keys(written)), isNew) {
		written = maps.Clone(l.onDisk)
		err = o.Log.Append(func(add func(*intent.File) error) error { return l.logOthersLocked(written, add) })
	}
	if err == nil {
		l.onDisk = written
	}
	return cmp.Or(err, saveErr)
}

// logOthersLocked passes add the tracked files that are not in written, and enters them there. REQUIRES l.mu.
func (l *intentLog) logOthersLocked(written map[fsapi.Ino]bool, add func(*intent.File) error) error {
	for n := range l.files {
		if written[n.ino] {
			continue
		}
		if err := l.logDirty(n, func(f *intent.File) error { written[f.Ino] = true; return add(f) }); err != nil {
			return err
		}
	}
	return nil
}

// cachedPath returns intent.File.Path from the inode cache alone.
func (l *intentLog) cachedPath(n *node) (names [][]byte) {
	const maxDepth = 100 // concurrent renames can make a cycle appear
	for ino := n.ino; ino != fsapi.RootIno && len(names) < maxDepth; {
		at := l.nodes.pinCached(ino)
		if at == nil {
			names = append(names, fmt.Append(nil, "#", uint64(ino)))
			break
		}
		at.mu.RLock()
		names, ino = append(names, []byte(at.in.Name)), at.in.Parent
		at.mu.RUnlock()
		at.unpin()
	}
	slices.Reverse(names)
	return names
}

// logDirty passes the uncommitted state of n to add, if there is any. It holds n.mu meanwhile, which saves a copy of the data.
func (l *intentLog) logDirty(n *node, add func(*intent.File) error) error {
	path := l.cachedPath(n)
	n.mu.RLock()
	defer n.mu.RUnlock()
	in := &n.in
	stored := !n.isModifiedLocked() || len(n.staged) > 0 // staging has begun only on a clean file
	if stored || n.gone || in.Flags&meta.Orphan != 0 {
		return nil
	}
	f := intent.File{
		Ino: n.ino, Btime: in.Btime.UnixNano(), Mode: in.Mode, Uid: in.Uid, Gid: in.Gid,
		Start: l.o.Intents.Start, Unclosed: !n.isClosedLocked(),
		Base:  intent.Version{Change: n.committedChange, Content: n.committedContent, Size: n.committedSize},
		Dirty: intent.Version{Change: in.Change, Content: in.ContentVersion(), Size: in.Size},
		Atime: intent.TimeOf(in.Atime), Mtime: intent.TimeOf(in.Mtime), TruncateAt: n.truncatedAt(),
	}
	if in.Flags&meta.Trashed == 0 {
		f.Path = path
	}
	if n.data != nil {
		f.Writes = n.data.writes()
	}
	if u := n.replayable; u != nil && u.applied.AppendSeq != 0 && u.applied.AppendOff < f.Dirty.Size {
		f.Append = intent.Append{Session: u.session, Seq: u.applied.AppendSeq, Off: u.applied.AppendOff}
	}
	return add(&f)
}

// writes returns all buffered bytes in ascending order. They are valid while node.mu is held.
func (d *dirtyData) writes() (list []intent.Write) {
	for _, idx := range slices.Sorted(maps.Keys(d.blocks)) {
		b := d.blocks[idx]
		for _, s := range b.spans {
			list = append(list, intent.Write{Off: idx<<blockShift + int64(s.lo), Len: int64(s.hi - s.lo), Data: b.bytes(s.lo, s.hi)})
		}
	}
	return list
}

// logOverdueFiles has a window's files logged whenever the oldest is overdue, until done is closed. Those that lack only their
// times are committed instead, unless that hangs too: they need no drive, but all flushers may be waiting for one.
func (wb *writeback) logOverdueFiles(w *closeWindow, done <-chan struct{}) {
	var committing atomic.Bool
	for tried := (time.Time{}); ; {
		select {
		case <-wb.o.Clock.After(closeSlack / 2):
		case <-done:
			return
		}
		var toCommit, toLog []closedFile
		for _, c := range w.overdue() {
			if committing.Load() || c.at.Before(tried) || c.n.hasUncommittedData() {
				toLog = append(toLog, c)
			} else {
				toCommit = append(toCommit, c)
			}
		}
		if len(toCommit) > 0 {
			tried = wb.now()
			committing.Store(true)
			wb.tasks.Go(func() {
				defer committing.Store(false)
				for group := range slices.Chunk(toCommit, maxFlushGroup) {
					wb.flushClosedFiles(group, false)
				}
			})
		}
		wb.intents.track(toLog)
	}
}

// logIfSyncIsLate protects the file of a 9P client. That door syncs at a close, but Linux tells the program of no failure, not
// even of a server that dies while it waits. The caller passes the result of its sync to synced.
func (f *file) logIfSyncIsLate() (synced func(error)) {
	if f.cred.Door.Name != "9p" || f.fs.o.Intents == nil {
		return func(error) {}
	}
	wb := &f.fs.writeback
	f.n.noteClosed()
	c, _ := wb.stateAtClose(f.n)
	timer := time.AfterFunc(wb.o.FlushAge+closeSlack, func() {
		if c.bytes < wb.o.Intents.Room() { // else it would keep the other files out of the log
			wb.intents.track([]closedFile{c})
		}
	})
	return func(err error) {
		if err == nil {
			timer.Stop()
		}
	}
}

// LogDirtyFiles copies dirty data to the intent log, for a process that may have to end without its drives. It leaves out the
// files that only a session has changed, since that sends them again. It returns fsapi.NotSupported without Options.Intents.
// Safe for concurrent use.
func (fs *FS) LogDirtyFiles(ctx context.Context) error {
	if fs.o.Intents == nil {
		return fsapi.Errorf(fsapi.NotSupported, "volume %d has no intent log", fs.vol)
	}
	var closed, open []closedFile
	var bytes int64
	for _, n := range fs.names.nodes.pinReferenced() {
		n.mu.RLock()
		switch c := (closedFile{n: n, change: n.in.Change}); {
		case len(n.staged) > 0, !n.isModifiedLocked():
		case n.mayBeLogged:
			closed, bytes = append(closed, c), bytes+n.dirtyBytesLocked()
		case n.replayable == nil:
			open, bytes = append(open, c), bytes+n.dirtyBytesLocked()
		}
		n.mu.RUnlock()
		n.unpin()
	}
	l := &fs.writeback.intents
	fits := len(open) == 0 || bytes < fs.o.Intents.Room() // the others must not crowd out the closed files
	if fits {
		closed = append(closed, open...)
	}
	l.track(closed)
	if err := l.update(ctx); err != nil || fits {
		return err
	}
	return fsapi.Errorf(fsapi.NoSpace, "the data directory has no room for %d files that were not closed", len(open))
}
