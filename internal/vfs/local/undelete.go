package local

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/vfs"
)

// Undelete selects what to restore from the trash.
type Undelete struct {
	// Ino is the inode to restore. If it is 0, the entry last deleted from Path is restored. If Path is a live
	// directory without such an entry, its most recently deleted contents are.
	Ino  fsapi.Ino
	Path string
	// IDs, unless empty, are restored instead, to where they were. Ino, Path, DeletedBefore, To and IncludeEarlier must be unset.
	IDs []DeletionID
	// KeepBoth gives an entry whose path is taken another name in its directory.
	KeepBoth bool
	// MayRename, if set, authorizes the path that KeepBoth has chosen. It may read the volume.
	MayRename func(e *TrashEntry, to string) error
	// DeletedBefore, unless zero, excludes entries deleted at or after this time.
	DeletedBefore time.Time
	// To is the destination; "" means the original path.
	To string
	// IncludeEarlier also restores the descendants that were deleted earlier than the directory's own deletion.
	IncludeEarlier bool
	// Authorize, if set, authorizes the restore. It gets the entry found, or nil if there is none, and may read the volume.
	Authorize func(*TrashEntry) error
	// StopAt, if set, is asked about the descendants, the newest first. The first one that it accepts stays in the trash,
	// with all older ones. It may read the volume.
	StopAt func(*TrashEntry) bool
	// Filter, if set, selects the trees of IDs or of a live directory, which Authorize is not asked about, and what is
	// reported as missing. It may read the volume.
	Filter func(*TrashEntry) bool

	notBefore int64 // no earlier descendant is restored; Unix nanoseconds
}

// Undeleted is the result of a restore from the trash.
type Undeleted struct {
	Path    string
	Entries int64 // inodes restored
	Skipped int64 // entries left in the trash because their name is taken, or their tree is among Failed
	Missing Missing
	Failed  []UndeleteFailure // the first of several trees that could not be restored
}

// maxDeletionGap is the longest pause between two removals that count as one deletion. rm -r removes a tree file by file,
// and may be stopped and restarted.
const maxDeletionGap = 10 * time.Minute

// trashRestorer restores directory trees from the trash, one at a time. It stores a plan before it changes anything, so
// that a restore is completed after a crash.
type trashRestorer struct {
	mu sync.Mutex // serializes restores with the expiry of the trash
}

// undeletePlan is the stored intent to restore one tree. The entries removed below Top between Since and Until are
// restored newest first. Directories therefore return before their contents, with their permissions, and a partial
// restore exposes nothing.
type undeletePlan struct {
	Top   fsapi.Ino `json:"top"`
	Since int64     `json:"since"` // the first and the last removal, Unix nanoseconds
	Until int64     `json:"until"`
	// Dir and Name are the destination of Top. Dir is 0 if Top is a live directory.
	Dir  fsapi.Ino `json:"dir,omitempty"`
	Name []byte    `json:"name,omitempty"`
	From []byte    `json:"from"` // the path it had
	Path []byte    `json:"path"` // the path it gets
	Door string    `json:"door,omitempty"`
	// WithCopies includes the earlier contents of truncated files, which are no part of a deletion.
	WithCopies bool `json:"copies,omitempty"`
	// Quotas are the directories that return with a quota, which does not limit this restore.
	Quotas []fsapi.Ino `json:"quotas,omitempty"`
	// Ended is when the janitor completed the plan, with no caller to report to.
	Ended   time.Time `json:"ended,omitzero"`
	Entries int64     `json:"entries,omitempty"`
	Skipped int64     `json:"left,omitempty"`
}

// completedPlanTTL is how long a completed plan is kept to answer a retried request.
const completedPlanTTL = time.Hour

// lostPlanTTL is how long the entries that a malformed plan may have covered stay in the trash, for a new restore.
const lostPlanTTL = 30 * 24 * time.Hour

// isLost reports whether p stands in for a malformed plan. It restores nothing, and covers all earlier deletions.
func (p *undeletePlan) isLost() bool { return !p.Ended.IsZero() && len(p.Path) == 0 }

func (p *undeletePlan) covers(e *TrashEntry) bool {
	at := e.Deleted.UnixNano()
	return p.Since <= at && at <= p.Until
}

// isBeingRestored reports whether one of the plans may still need an entry.
func isBeingRestored(plans []undeletePlan, e *TrashEntry) bool {
	return slices.ContainsFunc(plans, func(p undeletePlan) bool { return p.covers(e) })
}

// findMissing returns what has left the trash of the deletion that p restores. known says that p.Since is a removal.
func (p *undeletePlan) findMissing(ctx context.Context, fs *FS, q *Undelete, known bool) (Missing, error) {
	s := deletionSpan{dir: p.Top, until: p.Until, gap: maxDeletionGap}
	if known {
		s.since = p.Since
	}
	if q.IncludeEarlier {
		s.gap = noGap
	}
	return findMissing(ctx, fs, []deletionSpan{s}, q.Filter)
}

func (p *undeletePlan) cred() *fsapi.Cred { return &fsapi.Cred{Door: fsapi.ParseDoor(p.Door)} }

func (p *undeletePlan) result() Undeleted {
	return Undeleted{Path: string(p.Path), Entries: p.Entries, Skipped: p.Skipped}
}

// matches reports whether q asks for what the plan restores.
func (p *undeletePlan) matches(q *Undelete) bool {
	if q.Ino != 0 && q.Ino != p.Top || q.Ino == 0 && cleanPath(q.Path) != string(p.From) {
		return false
	}
	return q.To == "" && string(p.Path) == string(p.From) || q.To != "" && cleanPath(q.To) == string(p.Path)
}

func cleanPath(p string) string { return "/" + strings.Join(splitPath(p), "/") }

func (tr *trashRestorer) planPrefix(v *volume) string { return fmt.Sprintf("undelete/%d/", v.vol) }

func (tr *trashRestorer) planKey(fs *FS, top fsapi.Ino) string {
	return tr.planPrefix(&fs.volume) + strconv.FormatUint(uint64(top), 10)
}

func (tr *trashRestorer) savePlan(ctx context.Context, fs *FS, p *undeletePlan) error {
	b, err := json.Marshal(p)
	if err != nil {
		return err
	}
	return fs.o.Meta.PutSetting(ctx, tr.planKey(fs, p.Top), b)
}

func (tr *trashRestorer) deletePlan(ctx context.Context, fs *FS, p *undeletePlan) error {
	return fs.o.Meta.DeleteSetting(ctx, tr.planKey(fs, p.Top))
}

// loadPlans returns the stored plans, after replacing malformed ones: see isLost.
func (tr *trashRestorer) loadPlans(v *volume) (list []undeletePlan, err error) {
	lost := map[string]undeletePlan{}
	err = v.o.Meta.Settings(v.ctx, tr.planPrefix(v), func(name string, value []byte) bool {
		var p undeletePlan
		if e := json.Unmarshal(value, &p); e != nil {
			top, _ := strconv.ParseUint(strings.TrimPrefix(name, tr.planPrefix(v)), 10, 64) // only needed to delete it
			p = undeletePlan{Top: fsapi.Ino(top), Until: v.now().UnixNano(), Ended: v.now()}
			lost[name] = p
			v.o.Log.Error("the record of an interrupted trash restore is corrupt; repeat the restore before the trash expires",
				"ino", top, "until", p.Ended.Add(lostPlanTTL), "err", e)
		}
		list = append(list, p)
		return true
	})
	for name, p := range lost {
		putErr := v.o.Meta.PutSettingJSON(v.ctx, name, p)
		err = cmp.Or(err, putErr)
	}
	return list, err
}

// resumeAndExpire completes interrupted restores and expires the trash. It does nothing while a restore is running.
func (tr *trashRestorer) resumeAndExpire(fs *FS) {
	if !tr.mu.TryLock() {
		return
	}
	defer tr.mu.Unlock()
	plans, complete := tr.resumePlansLocked(fs)
	if !complete { // any entry may belong to an unfinished restore
		return
	}
	if err := fs.reclaimer.expireTrash(fs.ctx, plans); err != nil {
		fs.o.Log.Warn("the trash could not be expired; retrying", "err", err)
	}
}

// resumePlans completes the restores that an earlier process began.
func (tr *trashRestorer) resumePlans(fs *FS) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.resumePlansLocked(fs)
}

// resumePlansLocked returns the plans that could not be completed yet, and whether all plans could be read.
func (tr *trashRestorer) resumePlansLocked(fs *FS) (left []undeletePlan, complete bool) {
	plans, err := tr.loadPlans(&fs.volume)
	if complete = err == nil; !complete {
		fs.o.Log.Warn("cannot read the record of an interrupted trash restore; the trash does not expire meanwhile", "err", err)
	}
	for i := range plans {
		p := &plans[i]
		if !p.Ended.IsZero() {
			if age := fs.o.Meta.Ages().Since(p.Ended); p.isLost() && age <= lostPlanTTL {
				left = append(left, *p)
			} else if age > completedPlanTTL {
				_ = tr.deletePlan(fs.ctx, fs, p) // retried on the janitor's next pass
			}
			continue
		}
		if err = tr.runPlan(fs, p); err == nil {
			p.Ended = fs.now()
			err = tr.savePlan(fs.ctx, fs, p)
			fs.o.Log.Info("a directory that was being restored from the trash is complete", "path", string(p.Path), "entries", p.Entries)
		}
		if err != nil && !fs.closed.Load() {
			fs.o.Log.Warn("a directory cannot be restored from the trash completely; retrying", "path", string(p.Path), "err", err)
		}
		if p.Ended.IsZero() {
			left = append(left, *p)
		}
	}
	return left, complete
}

// Undelete restores a file or a directory tree from the trash. It returns fsapi.Exist if the destination exists, and
// fsapi.NotExist if no entry matches. Once begun, a tree is completed even after cancellation or a restart, and a
// retried request gets the result.
func (fs *FS) Undelete(ctx context.Context, c *fsapi.Cred, q Undelete) (Undeleted, error) {
	if fs.readOnly() {
		return Undeleted{}, fs.errReadOnly()
	}
	if q.Ino == 0 && len(splitPath(q.Path)) == 0 && q.To != "" {
		return Undeleted{}, fsapi.Errorf(fsapi.Invalid, "the root can only be restored in place")
	}
	resume, err := fs.leases.suspend(ctx)
	if err != nil {
		return Undeleted{}, err
	}
	defer resume()
	u := &fs.trashRestorer
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(q.IDs) > 0 {
		return u.restoreDeletions(ctx, fs, c, &q)
	}
	r, err := u.restoreNamed(ctx, fs, c, &q)
	if errors.As(err, new(notInTrash)) {
		missing, errMissing := findEvictedPath(ctx, fs, &q)
		err = cmp.Or(errMissing, missing.explain(err))
	}
	return r, err
}

// notInTrash is an error of kind fsapi.NotExist that says that the trash has no entry for a path or inode.
type notInTrash struct{ error }

func (e notInTrash) Unwrap() error { return e.error }

// restoreNamed restores q.Ino or q.Path.
func (tr *trashRestorer) restoreNamed(ctx context.Context, fs *FS, c *fsapi.Cred, q *Undelete) (Undeleted, error) {
	if q.Authorize == nil { // else the plan may be another user's; the janitor completes it
		if r, ok, err := tr.resumeMatching(ctx, fs, q); ok || err != nil {
			return r, err
		}
	}
	e, err := fs.findTrash(ctx, q)
	if q.Authorize != nil && (err == nil || fsapi.KindOf(err) == fsapi.NotExist || fsapi.KindOf(err) == fsapi.Stale) {
		err = cmp.Or(q.Authorize(e), err)
	}
	if fsapi.KindOf(err) == fsapi.NotExist {
		if err = (notInTrash{err}); e == nil && q.Ino == 0 && q.Filter != nil {
			return tr.restoreOwnContents(ctx, fs, c, q, err)
		}
	}
	if err != nil {
		return Undeleted{}, err
	}
	if e == nil {
		return tr.restoreContents(ctx, fs, c, q)
	}
	r, p, err := tr.restoreEntry(ctx, fs, c, q, e)
	if err == nil && p != nil {
		r.Missing, err = p.findMissing(ctx, fs, q, true)
	}
	return r, err
}

// resumeMatching completes the stored plan that matches q and returns its result. It reports whether there was one.
func (tr *trashRestorer) resumeMatching(ctx context.Context, fs *FS, q *Undelete) (Undeleted, bool, error) {
	plans, err := tr.loadPlans(&fs.volume)
	if err != nil {
		return Undeleted{}, false, err
	}
	for i := range plans {
		p := &plans[i]
		if p.isLost() || !p.matches(q) {
			continue
		}
		if !p.Ended.IsZero() {
			a, err := vfs.Walk(ctx, fs, fsapi.Root, string(p.Path), false)
			if k := fsapi.KindOf(err); err != nil && k != fsapi.NotExist && k != fsapi.NotDir && k != fsapi.Stale && k != fsapi.Loop {
				return Undeleted{}, true, err
			}
			if err != nil || a.Ino != p.Top { // it was deleted again
				continue
			}
		} else if err := tr.runPlan(fs, p); err != nil {
			return Undeleted{}, true, err
		}
		r := p.result()
		if r.Missing, err = p.findMissing(ctx, fs, q, true); err != nil {
			return Undeleted{}, true, err
		}
		return r, true, tr.deletePlan(ctx, fs, p)
	}
	return Undeleted{}, false, nil
}

// restoreEntry restores one entry, and its contents if it is a directory. Then it returns the plan that it has run.
func (tr *trashRestorer) restoreEntry(ctx context.Context, fs *FS, c *fsapi.Cred, q *Undelete, e *TrashEntry) (Undeleted, *undeletePlan, error) {
	n, err := fs.names.pinNode(ctx, e.Ino)
	if err != nil {
		return Undeleted{}, nil, err
	}
	err = fs.checkOwner(c, n)
	n.unpin()
	if err != nil {
		return Undeleted{}, nil, err
	}
	target := restoreTarget{fs: fs, c: c, entry: e}
	dir, name, at, err := target.resolve(ctx, q.To)
	if err != nil {
		return Undeleted{}, nil, err
	}
	err = target.checkUnused(ctx, dir, name, at)
	for i := 1; q.KeepBoth && q.To == "" && fsapi.KindOf(err) == fsapi.Exist && i <= maxKeptBoth; i++ {
		name = restoredName(e, i)
		at = path.Join(path.Dir(at), name)
		if err = target.checkUnused(ctx, dir, name, at); err == nil && q.MayRename != nil {
			err = q.MayRename(e, at)
		}
	}
	if err != nil {
		return Undeleted{}, nil, err
	}
	if e.Attr.Type != fsapi.TypeDirectory {
		return Undeleted{Path: at, Entries: 1}, nil, fs.relinkEntry(ctx, c, e, dir, name, relinkOptions{restoredQuotas: target.quotas})
	}
	p := &undeletePlan{
		Top: e.Ino, Until: e.Deleted.UnixNano(), Dir: dir, Name: []byte(name), From: []byte(cleanPath(e.Path)), Path: []byte(at), Door: c.Door.Name,
		Quotas: target.quotas,
	}
	r, err := tr.startPlan(ctx, fs, p, q)
	return r, p, err
}

// restoreContents restores the deleted contents of a live directory.
func (tr *trashRestorer) restoreContents(ctx context.Context, fs *FS, c *fsapi.Cred, q *Undelete) (Undeleted, error) {
	at := cleanPath(q.Path)
	none := notInTrash{fsapi.Errorf(fsapi.NotExist, "nothing that was at %s is in the trash (strake trash list shows what is)", at)}
	top, err := vfs.Walk(ctx, fs, c, at, true)
	if fsapi.KindOf(err) == fsapi.NotExist || fsapi.KindOf(err) == fsapi.NotDir || err == nil && (top.Type != fsapi.TypeDirectory || q.To != "") {
		return Undeleted{}, none
	}
	if err != nil {
		return Undeleted{}, err
	}
	if top.Ino >= fsapi.FirstVirtualIno {
		return Undeleted{}, none
	}
	until := fs.now()
	if !q.DeletedBefore.IsZero() {
		until = q.DeletedBefore.Add(-1)
	}
	p := &undeletePlan{Top: top.Ino, Until: until.UnixNano(), From: []byte(at), Path: []byte(at), Door: c.Door.Name}
	if c.Uid != 0 && c.Uid != top.Uid {
		return Undeleted{}, fsapi.Errorf(fsapi.NotPermitted, "only the owner of %s may restore what was in it", at)
	}
	r, err := tr.startPlan(ctx, fs, p, q)
	if err == nil {
		r.Missing, err = p.findMissing(ctx, fs, q, r.Entries+r.Skipped > 0)
	}
	switch {
	case err != nil || r.Entries > 0:
		return r, err
	case r.Skipped > 0:
		return r, r.Missing.explain(fsapi.Errorf(fsapi.Exist,
			"nothing was restored: the names of the %d entries that were last deleted from %s are taken (strake trash list %s shows them)", r.Skipped, at, shell.Quote(at)))
	}
	return r, r.Missing.explain(none)
}

// startPlan stores a new plan, runs it and deletes it.
func (tr *trashRestorer) startPlan(ctx context.Context, fs *FS, p *undeletePlan, q *Undelete) (Undeleted, error) {
	p.WithCopies = q.IncludeEarlier
	if err := tr.findDeletionStart(ctx, fs, p, q); err != nil {
		return Undeleted{}, err
	}
	if err := tr.checkRoom(ctx, fs, p); err != nil {
		return Undeleted{}, err
	}
	if err := tr.savePlan(ctx, fs, p); err != nil {
		return Undeleted{}, err
	}
	err := tr.runPlan(fs, p)
	if untouched, _ := fs.isTrashed(p.Top); err != nil && (p.Dir == 0 || !untouched) { // if unknown, keep the plan
		return Undeleted{}, fsapi.Wrap(fsapi.KindOf(err), err, fmt.Sprintf("%s was partly restored; the rest follows when possible", p.Path))
	}
	deleteErr := tr.deletePlan(fs.ctx, fs, p) // it has finished, or has changed nothing
	return p.result(), cmp.Or(err, deleteErr)
}

// dirMtime returns a directory's modification time, or zero if it cannot be read.
func (fs *FS) dirMtime(dir fsapi.Ino) time.Time {
	n, err := fs.names.pinNode(fs.ctx, dir)
	if err != nil {
		return time.Time{}
	}
	defer n.unpin()
	return n.attr().Mtime
}

func (fs *FS) isTrashed(ino fsapi.Ino) (bool, error) {
	n, err := fs.names.pinNode(fs.ctx, ino)
	if errors.Is(err, fsapi.Stale) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer n.unpin()
	return n.flags()&meta.Trashed != 0, nil
}

// findDeletionStart sets p.Since to the first removal of the deletion or, with q.IncludeEarlier, to the first below p.Top. It
// also adds to p.Quotas.
func (tr *trashRestorer) findDeletionStart(ctx context.Context, fs *FS, p *undeletePlan, q *Undelete) error {
	last := int64(0)
	if p.Dir != 0 {
		last = p.Until
	}
	p.Since = p.Until
	return tr.forEachEntry(ctx, fs, p, func(e *TrashEntry, below bool) (bool, error) {
		at := e.Deleted.UnixNano()
		if !q.IncludeEarlier && last != 0 && exceedsGap(last, at) || at < q.notBefore {
			return false, nil
		}
		if last == 0 && e.CopyOf != 0 && !p.WithCopies { // a save must not hide the deletion before it
			return true, nil
		}
		if below && q.StopAt != nil {
			err := fs.view(ctx, func(tx *meta.Tx) (err error) {
				e.Path, err = tx.TrashPath(e)
				return err
			})
			if err != nil || q.StopAt(e) {
				p.Since = max(p.Since, at+1)
				return false, err
			}
		}
		if below {
			p.Since, last = at, at
		}
		if (below || e.Ino == p.Top) && e.Quota != (meta.Quota{}) {
			p.Quotas = append(p.Quotas, e.Ino)
		}
		return true, nil
	})
}

// forEachEntry calls fn for the trash entries up to p.Until, newest first. below is set for descendants of p.Top.
func (tr *trashRestorer) forEachEntry(ctx context.Context, fs *FS, p *undeletePlan, fn func(e *TrashEntry, below bool) (bool, error)) error {
	var cursor meta.TrashIterator
	cursor.StartAt(time.Unix(0, p.Until))
	for {
		var page []TrashEntry
		var below []bool
		err := fs.view(ctx, func(tx *meta.Tx) (err error) {
			if page, err = cursor.Next(tx, trashEntriesPerTx); err != nil {
				return err
			}
			below = make([]bool, len(page))
			for i := range page {
				e := &page[i]
				below[i], err = tx.IsAncestor(p.Top, e.Parent)
				if err != nil && fsapi.KindOf(err) != fsapi.Stale {
					return err
				}
			}
			return nil
		})
		if err != nil || len(page) == 0 {
			return err
		}
		for i := range page {
			if more, err := fn(&page[i], below[i]); err != nil || !more {
				return err
			}
		}
	}
}

// runPlan restores the plan's remaining entries. It is idempotent.
func (tr *trashRestorer) runPlan(fs *FS, p *undeletePlan) error {
	p.Entries, p.Skipped = 0, 0
	if p.Dir != 0 {
		p.Entries++
		trashed, err := fs.isTrashed(p.Top)
		if err != nil {
			return err
		}
		if trashed {
			top, err := fs.TrashEntry(fs.ctx, p.Top)
			if err == nil {
				err = fs.relinkEntry(fs.ctx, p.cred(), top, p.Dir, string(p.Name), relinkOptions{restoredQuotas: p.Quotas})
			}
			if err != nil {
				return err
			}
		}
	}
	return tr.forEachEntry(fs.ctx, fs, p, func(e *TrashEntry, below bool) (bool, error) {
		if e.Deleted.UnixNano() < p.Since {
			return false, nil
		}
		if !below || e.CopyOf != 0 && !p.WithCopies {
			return true, nil
		}
		restored, err := tr.restoreInPlace(fs, p, e)
		if restored {
			p.Entries++
		} else if err == nil {
			p.Skipped++
		}
		return true, err
	})
}

// restoreInPlace gives an entry its old name in its old directory, unless that is
// still in the trash itself or something else has the name.
func (tr *trashRestorer) restoreInPlace(fs *FS, p *undeletePlan, e *TrashEntry) (bool, error) {
	if trashed, err := fs.isTrashed(e.Parent); err != nil || trashed {
		return false, err
	}
	// Restore the parent's former times too, unless it is a live directory that has changed since the removal.
	restoreDirTimes := p.Dir != 0 || e.Parent != p.Top || fs.dirMtime(e.Parent).Equal(e.Deleted)
	err := fs.relinkEntry(fs.ctx, p.cred(), e, e.Parent, e.Name, relinkOptions{restoreDirTimes, p.Quotas})
	switch fsapi.KindOf(err) {
	case fsapi.Exist, fsapi.NotExist, fsapi.Stale:
		return false, nil
	}
	return err == nil, err
}

// findTrash returns the entry that q selects. It returns nil if a path has none; the path may then be a live directory.
func (fs *FS) findTrash(ctx context.Context, q *Undelete) (*TrashEntry, error) {
	if q.Ino != 0 {
		e, err := fs.TrashEntry(ctx, q.Ino)
		if fsapi.KindOf(err) != fsapi.NotExist {
			return e, err
		}
		found, err2 := fs.searchTrash(ctx, q.DeletedBefore, func(_ *meta.Tx, e *TrashEntry) (bool, error) { return e.Ino == q.Ino, nil })
		if found == nil {
			return nil, cmp.Or(err2, err)
		}
		return found, nil
	}
	names := splitPath(q.Path)
	if len(names) == 0 {
		return nil, nil
	}
	want := strings.Join(names, "/")
	return fs.searchTrash(ctx, q.DeletedBefore, func(tx *meta.Tx, e *TrashEntry) (bool, error) {
		if e.Name != names[len(names)-1] {
			return false, nil
		}
		p, err := tx.TrashPath(e)
		return p == want, err
	})
}

// searchTrash returns the newest matching entry, or nil.
func (fs *FS) searchTrash(ctx context.Context, before time.Time, match func(tx *meta.Tx, e *TrashEntry) (bool, error)) (found *TrashEntry, err error) {
	var cursor meta.TrashIterator
	if !before.IsZero() {
		cursor.StartAt(before.Add(-1))
	}
	for more := true; more && found == nil && err == nil; {
		err = fs.view(ctx, func(tx *meta.Tx) error {
			page, err := cursor.Next(tx, trashEntriesPerTx)
			more = len(page) > 0
			for i := range page {
				e := &page[i]
				ok, err := match(tx, e)
				if err != nil {
					return err
				}
				if ok {
					found = e
					e.Path, err = tx.TrashPath(e)
					return err
				}
			}
			return err
		})
	}
	return found, err
}

// TrashEntry returns the entry of a trashed inode, or fsapi.NotExist.
func (fs *FS) TrashEntry(ctx context.Context, ino fsapi.Ino) (*TrashEntry, error) {
	var e *TrashEntry
	err := fs.view(ctx, func(tx *meta.Tx) (err error) {
		e, err = tx.TrashEntry(ino)
		return err
	})
	return e, err
}

// relinkOptions are for an entry that returns as part of a tree.
type relinkOptions struct {
	restoreDirTimes bool
	restoredQuotas  []fsapi.Ino // see meta.SkipRestoredQuotas
}

// relinkEntry links a trash entry into dir.
func (fs *FS) relinkEntry(ctx context.Context, c *fsapi.Cred, e *TrashEntry, dir fsapi.Ino, name string, o relinkOptions) error {
	n, err := fs.names.pinNode(ctx, e.Ino)
	if err != nil {
		return err
	}
	defer n.unpin()
	return fs.relink(ctx, c, n, dir, name, func(tx *meta.Tx, dirIn *meta.Inode) (*meta.Inode, error) {
		meta.SkipRestoredQuotas(tx, o.restoredQuotas)
		return tx.RestoreEntry(e, dirIn, name, o.restoreDirTimes)
	})
}

// relinkInode links a trashed inode into dir.
func (fs *FS) relinkInode(ctx context.Context, c *fsapi.Cred, n *node, dir fsapi.Ino, name string) error {
	return fs.relink(ctx, c, n, dir, name, func(tx *meta.Tx, dirIn *meta.Inode) (*meta.Inode, error) {
		return tx.RestoreTrash(n.ino, dirIn, name)
	})
}

// relink checks permissions and commits attach, which links n into dir.
func (fs *FS) relink(ctx context.Context, c *fsapi.Cred, n *node, dir fsapi.Ino, name string, attach func(*meta.Tx, *meta.Inode) (*meta.Inode, error)) error {
	d, err := fs.dirForChange(ctx, c, dir, name)
	if err != nil {
		return err
	}
	defer d.unpin()
	m := fs.newMutation(ctx, c, vfs.OpLink)
	defer m.close()
	m.willChange(d, n)
	m.exclusiveGate = n.isDir()
	return m.run(func(x *txOp) error {
		parent, errDir := x.loadDir(dir)
		in, err := x.loadInode(n.ino)
		if err := cmp.Or(errDir, err); err != nil {
			return err
		}
		overDeleted, err := x.mayAddEntry(parent, name)
		if err != nil {
			return err
		}
		if x.notifyCreate(parent, name, in); overDeleted && n.isDir() {
			_, err = x.versions.takeOverName(parent, name, n.typ, func() (*meta.Inode, error) { return attach(x.tx, parent) })
		} else {
			_, err = attach(x.tx, parent)
		}
		// A file leaves the retention queue if its grace period ends in the trash.
		if err != nil {
			return err
		}
		if err := x.scheduleRetention(parent, in); err != nil {
			return err
		}
		return x.versions.scheduleRetention(parent, name, in)
	})
}
