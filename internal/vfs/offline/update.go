package offline

import (
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// An update applies an entry to the server's file in place. A rename would be simpler, but the file must keep its inode
// for its open handles and hard links.
//
// Bytes that replace old content are first made durable in a temporary file, and then cloned into the file, which takes
// one transaction for each range. So are those that take several writes, during which another client may save the file. If the
// quota or the directory allows no such file, they are written directly, after a check that they fit. updateplan.go recognizes
// what an interruption leaves.

// errNeedsTurn postpones an update until no other delivery can take the space that it relies on.
var errNeedsTurn = errors.New("the update must run alone")

// update carries out a plan, and makes the content durable.
func (d *delivery) update(p *updatePlan) error {
	d.onUpdate(d.entry, p.record, false)
	if !p.destroys() {
		return d.extend(p)
	}
	if err := d.updateFromTemp(p); !allowsNoTemp(err) || p.started {
		return err
	}
	if !d.alone {
		return errNeedsTurn
	}
	return d.applyPlan(p, nil)
}

func allowsNoTemp(err error) bool { return errors.Is(err, fsapi.Quota) || isRefusal(err) || gone(err) }

// extend is update for a plan that destroys nothing, and so may also be written directly after a clone has failed.
func (d *delivery) extend(p *updatePlan) error {
	bytes := totalBytes(p.missing)
	if bytes <= copyBuffer {
		return d.applyPlan(p, nil)
	}
	st, err := d.session.Statfs(d.ctx, d.Ino)
	if err != nil {
		return err
	}
	if st.Avail > 2*bytes { // the server admits a clone only if its bytes would fit again
		if err := d.updateFromTemp(p); !allowsNoTemp(err) && !errors.Is(err, fsapi.NoSpace) {
			return err
		}
	}
	return d.applyPlan(p, nil)
}

// checkApplied keeps the entry if another client has overwritten a part of it while it was sent.
func (d *delivery) checkApplied() error {
	a, err := d.session.Getattr(d.ctx, d.Ino)
	if err != nil {
		return err
	}
	same, err := d.agreesWith(&a)
	switch {
	case isRefusal(err): // the writer may not read the file
		return nil
	case err == nil && (!same || a.Size < d.Size || a.Nlink == 0):
		return d.errChanged()
	}
	return err
}

// isResumedAfterCrash reports whether the update is worth a save of the journal. A single write is all or nothing.
func (d *delivery) isResumedAfterCrash(p *updatePlan) bool {
	return p.destroys() || d.bytes() > copyBuffer || len(d.Ranges) > 1 || d.leavesHoles() || d.HasMode || d.HasUid || d.HasGid
}

func (d *delivery) updateFromTemp(p *updatePlan) error {
	if len(p.missing) == 0 { // a truncation needs no space
		return d.applyPlan(p, nil)
	}
	dir, _, err := d.session.Parent(d.ctx, d.Ino)
	if err != nil {
		return err
	}
	p.record.TempDir = dir
	d.onUpdate(d.entry, p.record, true)
	if err := d.beginStaging(dir); err != nil {
		return err
	}
	_, temp, err := d.createTemp(dir, vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600}, vfs.OpenRead|vfs.OpenWrite)
	if err != nil {
		d.endStaging(dir, 0)
		return err
	}
	defer func() {
		d.emptyTemp(temp)
		_ = temp.Close()
		changes := uint64(1)
		if d.removeTemp(dir) == nil { // on failure the next attempt removes it, or else the server
			changes++
		}
		d.endStaging(dir, changes)
	}()
	if err := d.checkQuota(temp, 0, totalBytes(p.missing)); err != nil { // the drives need the space in any case
		return err
	}
	if err := d.writeSpans(temp, p.missing); err != nil {
		return err
	}
	if err := temp.Sync(d.ctx, false); err != nil {
		return err
	}
	return d.applyPlan(p, temp)
}

// applyPlan changes the file. temp has the missing bytes at their offsets; if it is nil, they are sent.
func (d *delivery) applyPlan(p *updatePlan, temp vfs.File) error {
	f, err := d.openForUpdate()
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // the sync reports lost writes
	if !d.isUnchanged(new(openAttr(f))) {
		return d.errChanged()
	}
	if p.destroys() || temp != nil {
		if err := d.checkRoom(p, f, temp != nil); err != nil {
			return err
		}
	}
	if err := d.start(p, f); err != nil {
		return err
	}
	if p.shortens {
		err = d.shorten(p, temp, f)
	} else {
		overwrites, growth := p.splitMissing()
		err = d.fill(p, temp, f, slices.Concat(growth, overwrites)) // growth needs more space, and so may fail
	}
	if err != nil {
		return err
	}
	if d.Truncated {
		if err := f.Truncate(d.ctx, d.Size); err != nil {
			return err
		}
	}
	return d.finishPlan(p, f, temp != nil)
}

// finishPlan makes the update of f durable, and checks it if the bytes took several calls.
func (d *delivery) finishPlan(p *updatePlan, f vfs.File, cloned bool) (err error) {
	if d.existing.Size == 0 && !cloned {
		err = d.session.Unsaved.SyncInode(d.ctx, d.Ino)
	} else {
		err = f.Sync(d.ctx, false) // this also covers clones, and what an earlier session has written
	}
	if err == nil && (len(p.missing) > 1 || !cloned && totalBytes(p.missing) > copyBuffer) {
		return d.checkApplied()
	}
	return err
}

// shorten removes the old end of f only when f durably has the new bytes before it.
func (d *delivery) shorten(p *updatePlan, temp, f vfs.File) error {
	overwrites, growth := p.splitMissing()
	if err := d.fill(p, temp, f, overwrites); err != nil {
		return err
	}
	if err := d.session.Unsaved.SyncInode(d.ctx, d.Ino); err != nil {
		return err
	}
	if err := f.Truncate(d.ctx, p.kept); err != nil {
		return err
	}
	return d.fill(p, temp, f, growth)
}

// fill puts the written bytes of spans into f. temp is as for applyPlan.
func (d *delivery) fill(p *updatePlan, temp, f vfs.File, spans []span) (err error) {
	for _, s := range spans {
		if temp != nil {
			err = d.cloneSpan(temp, f, s)
		} else {
			err = d.sendSpan(f, s, p.kept)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// start records that the file f is about to change. Its version must have been checked after the plan was made.
func (d *delivery) start(p *updatePlan, f vfs.File) error {
	record, save := *d.Update, d.isResumedAfterCrash(p)
	record.Started, p.started = true, true
	d.onUpdate(d.entry, record, save)
	if !save {
		return nil
	}
	now, err := f.Attr(d.ctx) // the disk may have been slow
	if err == nil && !d.isUnchanged(&now) {
		return d.errChanged()
	}
	return err
}

// isUnchanged reports whether no other client has written or replaced the file since the plan was made.
func (d *delivery) isUnchanged(now *fsapi.Attr) bool {
	return now.Nlink > 0 && vfs.SameContent(now, d.existing)
}

// errChanged interrupts the replay, so that the next attempt looks at the file again.
func (d *delivery) errChanged() error {
	return fsapi.Errorf(fsapi.Lost, "%s has changed during its delivery", d.path())
}

func (d *delivery) cloneSpan(from, to vfs.File, s span) error {
	for s.Off < s.End {
		n, err := from.CopyRange(d.ctx, s.Off, to, s.Off, s.End-s.Off)
		if err != nil {
			return err
		}
		if n == 0 {
			return d.errChanged()
		}
		s.Off += n
	}
	return nil
}

func (d *delivery) sendSpan(f vfs.File, s span, kept int64) error {
	for _, piece := range s.pieces(kept) {
		if err := d.writeSpans(f, []span{piece}); err != nil {
			return err
		}
		// The server flushes a long stream in parts of its own choice. A crash would leave a piece neither old nor new.
		if piece.Off < kept && piece.End < s.End {
			if err := d.session.Unsaved.SyncInode(d.ctx, d.Ino); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkRoom returns fsapi.Quota or fsapi.NoSpace if the update of f would fail halfway. stored means that the drives
// already have the bytes.
func (d *delivery) checkRoom(p *updatePlan, f vfs.File, stored bool) error {
	size := d.existing.Size
	var total, growth int64
	for _, s := range p.missing {
		total += s.End - s.Off
		growth += max(s.End-max(s.Off, p.kept), 0)
	}
	holes := max(size-d.existing.Used, 0)
	filled := min(holes, total-growth) // at worst the other bytes all fill holes
	if p.shortens {
		growth = max(growth-max(size-p.kept-holes, 0), 0)
	}
	if err := d.checkQuota(f, size, filled+growth); err != nil || stored {
		return err
	}
	st, err := d.session.Statfs(d.ctx, d.Ino)
	if err != nil || st.Avail >= total {
		return err
	}
	// An overwrite needs space on the drives, but no quota. Avail is the smaller of the two.
	if st.Avail == st.Free && errors.Is(d.checkQuota(f, size, total), fsapi.Quota) {
		return nil
	}
	return fsapi.Errorf(fsapi.NoSpace, "the store has room for only %d of %d bytes: delete something, or add a drive", st.Avail, total)
}

// checkQuota returns fsapi.Quota if f, which has size bytes, may not grow by n.
func (d *delivery) checkQuota(f vfs.File, size, n int64) error {
	if n <= 0 {
		return nil
	}
	if err := f.Allocate(d.ctx, vfs.AllocCheckQuota, size, n); !errors.Is(err, fsapi.NotSupported) {
		return err
	}
	return nil
}

const ownerWrite = 0o200

// openForUpdate makes the file writable if necessary: a program may write to a read-only file that it has just created.
func (d *delivery) openForUpdate() (vfs.File, error) {
	a := d.existing
	f, err := d.session.OpenUntilOutage(d.ctx, d.cred, a.Ino)
	isOwnReadOnly := errors.Is(err, fsapi.Access) && a.Mode&ownerWrite == 0 && a.Uid == d.cred.Uid
	if !isOwnReadOnly {
		return f, err
	}
	record := *d.Update
	record.MadeWritable = true
	d.onUpdate(d.entry, record, true)
	if err := d.chmod(a.Mode | ownerWrite); err != nil {
		return nil, err
	}
	return d.session.OpenUntilOutage(d.ctx, d.cred, a.Ino)
}

// restoreMode undoes the openForUpdate of any attempt. It may begin the file's retention, so no write may follow.
func (d *delivery) restoreMode() error {
	if d.Update == nil || !d.Update.MadeWritable || d.existing.Mode&ownerWrite == 0 {
		return nil
	}
	err := d.chmod(d.existing.Mode &^ ownerWrite)
	if isRefusal(err) {
		d.drop("was not made read-only again: %v", err)
		return nil
	}
	return err
}

func (d *delivery) chmod(mode uint32) error {
	a, err := d.session.Setattr(d.ctx, d.cred, d.Ino, vfs.SetAttr{Mode: &mode})
	if err == nil {
		d.existing.Mode = a.Mode
	}
	return err
}

// splitMissing returns the missing ranges that end at or below kept, and the others.
func (p *updatePlan) splitMissing() (overwrites, growth []span) {
	if i := slices.IndexFunc(p.missing, func(s span) bool { return s.End > p.kept }); i >= 0 {
		return p.missing[:i], p.missing[i:]
	}
	return p.missing, nil
}
