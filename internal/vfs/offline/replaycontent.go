package offline

import (
	"bytes"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// verdict says how the server's file relates to an entry's writes.
type verdict int

const (
	outdated    verdict = iota // it lacks them, and may be updated in place
	applied                    // it durably has them
	continued                  // it durably has them, and later changes too
	barred                     // it lacks them and must not get them, although no other client has changed it
	conflicting                // it lacks them, and another client has changed it
)

// applyContent delivers the writes and attributes of a regular file that the server has. Written data that the file
// cannot get goes into a conflict copy.
func (d *delivery) applyContent() error {
	a := d.existing
	if !d.changesContent() {
		return d.applyAttributes()
	}
	v, err := d.updateIfAllowed()
	if err != nil {
		return err
	}
	if err := d.restoreMode(); err != nil {
		return err
	}
	switch v {
	case applied:
		d.holder = a.Ino
		return d.setAttributes(a)
	case continued:
		d.dropMode(a)
		return nil
	}
	d.lacksWrites, d.keepsName = true, v == barred // a file that lacks its own writes is not published by a rename
	if len(d.Ranges) == 0 {
		d.drop("was not truncated to %d bytes: %s", d.Size, changedOrRefused)
		d.dropMode(a)
		return nil
	}
	return d.copyBeside(v == barred)
}

// updateIfAllowed resumes or begins an update in place. Its verdict is never outdated.
func (d *delivery) updateIfAllowed() (v verdict, err error) {
	var plan *updatePlan
	if d.Update != nil && !d.Damaged {
		if plan, err = d.planResumption(); err != nil {
			return v, err
		}
	}
	if plan == nil {
		if v, err = d.judge(d.existing); err != nil || v != outdated {
			return v, err
		}
		if plan, err = d.planUpdate(); err != nil {
			return v, err
		}
	}
	if err = d.update(plan); isRefusal(err) {
		return barred, nil
	}
	return applied, err
}

// judge compares the server's file a with the versions that the entry's own session has seen.
func (d *delivery) judge(a *fsapi.Attr) (verdict, error) {
	same, err := d.isAppliedTo(a)
	isWritten := slices.Contains(d.Lineage.Written, a.ContentVersion())
	ours := d.appliesTo(a) || isWritten && (same || d.begun)
	switch {
	case err != nil || ours:
	case d.Update != nil && d.Update.Started: // planResumption has looked more closely than the cases below
		same = same && !d.leavesHoles()
	case same:
		ours = d.begun && a.Size == d.Size
	case d.mayBeContinuedIn(a):
		same, err = d.agreesWith(a) // later writes, such as one whose reply was lost, have continued the file
	case d.begun || d.Unfinished || d.Lineage.Base.Change < a.Change && a.Change <= d.Lineage.Change:
		// The apparent conflict may be a part of this entry's own writes, left by an interrupted reclaim or a
		// partial flush whose version Lineage cannot know.
		ours, err = d.isPartlyAppliedTo(a)
	}
	isBase := a.ContentVersion() == d.Lineage.Base.Content
	isNewest := isWritten && a.ContentVersion() == d.Lineage.Written[len(d.Lineage.Written)-1]
	if d.Shared && !isBase && !same && a.Size > 0 { // a version of ours may include what the other has written
		ours = false
	}
	mayWrite := !d.Locked && !d.Damaged
	switch {
	// Other errors may last: a server fails to read or sync content that it has lost, or that is damaged.
	case err != nil && (unreachable(err) || !ours && d.isInterruption(err)):
		return conflicting, err
	case same && !ours:
		return continued, nil
	case same && (!d.leavesHoles() || isNewest || (d.Shared || !mayWrite) && !isBase):
		return applied, nil
	case ours && mayWrite:
		return outdated, nil
	case ours:
		return barred, nil
	}
	return conflicting, nil
}

// mayBeContinuedIn reports whether the server's file a can be the entry's version with more appended. If the entry only
// shortens the file, the old content would look like that too.
func (d *delivery) mayBeContinuedIn(a *fsapi.Attr) bool {
	shortens := d.Size < d.Lineage.Base.Size || len(d.Ranges) == 0
	return d.Truncated && a.Size > d.Size && !d.leavesHoles() && !d.Lineage.WentBack(a) && (d.Unfinished || !shortens)
}

// leavesHoles reports whether a truncation has cleared bytes that no write has filled, which isAppliedTo does not compare.
func (d *delivery) leavesHoles() bool {
	return d.Truncated && d.Floor < d.Size && !slices.ContainsFunc(d.Ranges, func(s span) bool { return s.Off <= d.Floor && s.End == d.Size })
}

// eachPart calls fn for the written bytes in spans, a buffer at a time.
func (d *delivery) eachPart(spans []span, fn func(p []byte, off int64) error) error {
	for _, s := range spans {
		buf := make([]byte, min(s.End-s.Off, copyBuffer))
		for off := s.Off; off < s.End; off += copyBuffer {
			p := buf[:min(s.End-off, copyBuffer)]
			d.writes.read(p, off)
			if err := fn(p, off); err != nil {
				return err
			}
		}
	}
	return nil
}

// isAppliedTo reports whether the server's file a durably contains all written bytes, and has the resulting size.
func (d *delivery) isAppliedTo(a *fsapi.Attr) (bool, error) {
	if a.Type != fsapi.TypeRegular || a.Size < d.Size || d.Truncated && a.Size != d.Size {
		return false, nil
	}
	return d.agreesWith(a)
}

// isPartlyAppliedTo reports whether the server's file a looks like the result of a part of the writes: it ends
// inside a written range, and matches all written bytes up to there.
func (d *delivery) isPartlyAppliedTo(a *fsapi.Attr) (bool, error) {
	if d.Truncated && a.Size == d.Floor && (a.Size == 0 || d.begun && a.Size < d.Lineage.Base.Size) {
		return true, nil
	}
	if a.Size >= d.Size || !slices.ContainsFunc(d.Ranges, func(s span) bool { return s.Off < a.Size && a.Size <= s.End }) {
		return false, nil
	}
	return d.agreesWith(a)
}

// agreesWith reports whether the server's file a matches all written bytes that lie below its size. If so, it
// also syncs the file.
func (d *delivery) agreesWith(a *fsapi.Attr) (bool, error) {
	f, err := d.session.Open(d.ctx, d.cred, a.Ino, vfs.OpenRead)
	if err != nil {
		return false, err
	}
	defer func() { _ = f.Close() }()
	differs := errors.New("differs")
	theirs := make([]byte, min(d.bytes(), copyBuffer))
	err = d.eachPart(d.Ranges, func(p []byte, off int64) error {
		if p = p[:min(int64(len(p)), max(a.Size-off, 0))]; len(p) == 0 {
			return nil
		}
		n, err := f.ReadAt(d.ctx, theirs[:len(p)], off)
		if err == nil && !bytes.Equal(p, theirs[:n]) {
			return differs
		}
		return err
	})
	if errors.Is(err, differs) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	err = f.Sync(d.ctx, false) // the server may have them only in memory, from the old session
	return err == nil, err
}

// write applies the entry to a new file.
func (d *delivery) write(f vfs.File) error {
	if d.Truncated {
		if err := f.Truncate(d.ctx, d.Floor); err != nil {
			return err
		}
	}
	if err := d.writeSpans(f, d.Ranges); err != nil || !d.Truncated {
		return err
	}
	return f.Truncate(d.ctx, d.Size)
}

func (d *delivery) writeSpans(f vfs.File, spans []span) error {
	return d.eachPart(spans, func(p []byte, off int64) error {
		_, err := f.WriteAt(d.ctx, p, off)
		return err
	})
}

func (d *delivery) modeOr(mode uint32) uint32 {
	if d.HasMode {
		return d.Mode
	}
	return mode
}

// applyAttributes delivers the attributes of an inode that the server has, and whose content the entry leaves alone.
func (d *delivery) applyAttributes() error {
	a := d.existing
	sameContent := a.Type == fsapi.TypeRegular && d.Lineage.Includes(a)
	if a.Type == fsapi.TypeDirectory || sameContent || d.appliesTo(a) { // a directory's change counter also advances with its entries
		return d.setAttributes(a)
	}
	d.dropMode(a)
	return nil
}

// setAttributes sets the entry's mode, owner and times on the inode a, and makes that durable with its content. A
// refusal by the server is not an error.
func (d *delivery) setAttributes(a *fsapi.Attr) error {
	var s vfs.SetAttr
	if d.modeOr(a.Mode) != a.Mode {
		s.Mode = &d.Mode
	}
	if d.HasUid && d.Uid != a.Uid {
		s.Uid = &d.Uid
	}
	if d.HasGid && d.Gid != a.Gid {
		s.Gid = &d.Gid
	}
	if !d.Atime.IsZero() {
		s.Atime = &d.Atime
	}
	if !d.Mtime.IsZero() {
		s.Mtime = &d.Mtime
	}
	if s != (vfs.SetAttr{}) {
		if _, err := d.session.Setattr(d.ctx, d.cred, a.Ino, s); isRefusal(err) {
			d.dropMode(a)
		} else if err != nil {
			return err
		}
	}
	return d.session.Unsaved.SyncInode(d.ctx, a.Ino)
}

// dropMode notes that the server's inode a keeps its mode and owner, if the entry has others.
func (d *delivery) dropMode(a *fsapi.Attr) {
	if d.modeOr(a.Mode) != a.Mode {
		d.drop("did not get mode %04o: %s", d.Mode, changedOrRefused)
	}
	if d.HasUid && d.Uid != a.Uid || d.HasGid && d.Gid != a.Gid {
		d.drop("did not get its new owner or group: %s", changedOrRefused)
	}
}
