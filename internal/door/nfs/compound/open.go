package compound

import (
	"cmp"
	"errors"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
)

// openOp is the state of one OPEN operation (RFC 8881, 18.16).
type openOp struct {
	*compound
	a *nfs4.OpenArgs

	attrs   attrRequest // the attributes for a create
	file    object
	created bool // this request, or an earlier attempt at the same exclusive create, created the file
	res     nfs4.OpenRes
}

// run finds or creates the file, records the open, makes a new file durable, and then tries to delegate it.
func (o *openOp) run() error {
	a := o.a
	if err := o.check(); err != nil {
		return err
	}
	if err := o.findOrCreate(); err != nil {
		return err
	}
	t, err := o.openable()
	if err != nil {
		return err
	}
	if o.inDeadSession() {
		// Return a placeholder stateid. The client will find that its state is lost, and reclaim this open
		// along with the others.
		o.res.State = nfs4.StateID{Seq: 1, Other: [12]byte(o.sequence.Session[:])}
	} else {
		err = o.open(t)
	}
	if err == nil && o.created {
		err = o.syncMetadata(t)
	}
	if err != nil {
		return err
	}
	if !o.inDeadSession() {
		if err := o.delegate(t); err != nil {
			return err
		}
	}
	o.res.Flags = nfs4.OpenLockTypePOSIX | nfs4.OpenMayNotifyLock
	if a.Create && a.Mode >= nfs4.Exclusive {
		// The times hold the verifier, so the client must reset them.
		o.res.Set = o.res.Set.Or(nfs4.BitmapOf(nfs4.AttrTimeAccess, nfs4.AttrTimeModify))
	}
	o.reply(&o.res)
	o.current = o.file
	o.current.state = o.res.State
	return nil
}

// openable returns the file if it can be opened. The two special errors below make Linux look the name up
// again.
func (o *openOp) openable() (*fsal.Target, error) {
	t, err := o.file.regular()
	switch {
	case errors.Is(err, nfs4.ErrWrongType) && o.a.Named(): // Linux would report EIO for a FIFO or device
		return nil, nfs4.ErrSymlink
	case err == nil && o.a.Claim == nfs4.ClaimFH: // a file that a rename has replaced cannot be opened again
		err = t.CheckLinked()
	}
	return t, err
}

// check validates the arguments and the client's right to acquire state, and parses the attributes of a
// create.
func (o *openOp) check() (err error) {
	a := o.a
	switch {
	case o.current.unset():
		return nfs4.ErrNoFileHandle
	case a.Access == 0, a.Access > nfs4.ShareBoth, a.Deny > nfs4.ShareBoth,
		a.Create && a.Claim != nfs4.ClaimNull,
		a.Want&^(nfs4.WantMask|nfs4.WantSignal|nfs4.WantPush) != 0,
		a.Want&nfs4.WantMask > nfs4.WantCancel:
		return nfs4.ErrInval
	case a.Claim == nfs4.ClaimDelegatePrev || a.Claim == nfs4.ClaimDelegPrevFH: // delegations do not survive a client restart
		return nfs4.ErrNotSupp
	case o.inDeadSession() && o.exec != execUnconfirmed: // an OPEN is replayed only as the first change
		return nfs4.ErrDeadSession
	case !o.inDeadSession():
		err = o.slot.Client.MayAcquire(a.Claim == nfs4.ClaimPrevious)
	}
	if err != nil || !a.Create {
		return err
	}
	if o.attrs, err = parseAttrRequest(o.compound, &a.Attrs, false); err != nil || a.Mode < nfs4.Exclusive {
		return err
	}
	if o.attrs.mask.Without(exclusiveCreateAttrs()).Any() {
		return nfs4.ErrInval
	}
	o.attrs.Atime, o.attrs.Mtime = verifierTimes(a.Verifier)
	return nil
}

// verifierTimes encodes the verifier of an exclusive create as the file's times. It is stored there until the
// client sets the real times.
func verifierTimes(v uint64) (atime, mtime *time.Time) {
	return new(time.Unix(int64(v>>32), 0)), new(time.Unix(int64(uint32(v)), 0))
}

// findOrCreate sets o.file. A create is tried first; if it fails, the modes other than GUARDED4 fall back to
// an existing file.
func (o *openOp) findOrCreate() error {
	if !o.a.Named() {
		o.file = o.current
		return nil
	}
	dir := &o.current
	name, err := o.resolveName(dir, o.a.Name)
	if err = cmp.Or(err, o.refresh(dir)); err != nil {
		return err
	}
	var createErr error
	if o.a.Create {
		createErr = o.create()
		switch {
		case createErr == nil:
			return nil
		case o.created, // the file is new, but its ACL or owner could not be set
			o.exec == execUnconfirmed, // the previous server did not create it
			o.a.Mode == nfs4.Guarded,
			o.isTransient(createErr):
			return createErr
		}
	}
	if dir.Target != nil {
		change := dir.Attrs.Change + changeOffset(o.compound, dir.Target)
		o.res.Dir = nfs4.ChangeInfo{Atomic: true, Before: change, After: change}
	}
	if o.file, err = child(o.compound, dir, name); err != nil {
		if errors.Is(createErr, fsapi.Exist) && statusOf(err) == nfs4.ErrNoEnt { // removed between the create and the lookup
			return nfs4.ErrDelay
		}
		return cmp.Or(createErr, err)
	}
	if createErr != nil && o.a.Mode >= nfs4.Exclusive {
		t := o.file.Target
		if t == nil || t.Attrs.Type != fsapi.TypeRegular || !t.Attrs.Atime.Equal(*o.attrs.Atime) || !t.Attrs.Mtime.Equal(*o.attrs.Mtime) {
			return nfs4.ErrExist
		}
		// The verifier matches, so this is a retry. Compare the owner too: another user must not gain the
		// creator's rights by copying the times.
		o.created = t.Attrs.Uid == t.Cred.Uid
	}
	return nil
}

func (o *openOp) create() error {
	name, err := beginDirChange(o.compound, &o.current, o.a.Name)
	if err != nil {
		return err
	}
	epoch := o.attrEpoch
	t, err := mknod(o.compound, name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600}, &o.attrs)
	o.created = t != nil
	if err == nil {
		o.file, o.res.Dir, o.res.Set = object{Target: t, attrEpoch: epoch}, o.changeInfo(&o.current), o.attrs.mask
	}
	return err
}

// checkPermission checks the user's access to t. The creator of a file may open it whatever its mode. So may
// its owner in a reclaim or under a delegation, because the mode may have changed since the original open(2).
func (o *openOp) checkPermission(t *fsal.Target) error {
	const read, write, execute = 4, 2, 1
	reopen := o.a.Claim == nfs4.ClaimPrevious || o.a.Delegated()
	if o.created || reopen && t.Attrs.Uid == t.Cred.Uid {
		return nil
	}
	if o.a.Access&nfs4.ShareWrite != 0 {
		if err := t.FS.Access(&o.call, t.Cred, t.Ino, write); err != nil {
			return err
		}
	}
	if o.a.Access&nfs4.ShareRead == 0 {
		return nil
	}
	err := t.FS.Access(&o.call, t.Cred, t.Ino, read)
	if errors.Is(err, fsapi.Access) { // the client must read a program to run it
		return t.FS.Access(&o.call, t.Cred, t.Ino, execute)
	}
	return err
}

// open records the open in the client's state, and applies the size attribute of a create.
func (o *openOp) open(t *fsal.Target) (err error) {
	a, client := o.a, o.slot.Client
	if a.Delegated() {
		if err := client.CheckDelegation(t.Inode(), a.Delegation); err != nil {
			return err
		}
	}
	var resize func(*fsal.File) error
	if o.setsSize(t) {
		if a.Access&nfs4.ShareWrite == 0 && !o.created {
			return nfs4.ErrInval
		}
		o.res.Set = o.res.Set.Or(nfs4.BitmapOf(nfs4.AttrSize))
		resize = func(f *fsal.File) error {
			_, err := o.call.Modify(f, true, func() error { return f.Truncate(&o.call, *o.attrs.Size) })
			return err
		}
	}
	if a.Access&nfs4.ShareWrite != 0 {
		err = o.beginChange(t)
	}
	if err = cmp.Or(err, fsal.Stale(o.checkPermission(t))); err != nil {
		return err
	}
	o.res.State, err = client.Open(&o.call, t, a, resize)
	return err
}

// setsSize reports whether the size attribute of a create applies to t.
func (o *openOp) setsSize(t *fsal.Target) bool {
	size := o.attrs.Size
	switch {
	case size == nil:
		return false
	case o.created: // only grow: a retransmission must not cut off data that was written since
		return *size > t.Attrs.Size
	}
	return *size == 0 && o.a.Mode == nfs4.Unchecked // O_TRUNC
}

// delegationType chooses the delegation to offer. A new file gets one only on request: it is seldom reopened
// soon, so the delegation would just cost a DELEGRETURN.
func (o *openOp) delegationType() nfs4.DelegationType {
	a, want := o.a, o.a.Want&nfs4.WantMask
	switch {
	case !o.s.o.Delegations || a.Delegated() || want >= nfs4.WantNone || o.created && want == nfs4.WantNoPreference:
	case a.Access == nfs4.ShareRead && want != nfs4.WantWrite:
		return nfs4.DelegateRead
	case a.Access == nfs4.ShareBoth && want != nfs4.WantRead, a.Access == nfs4.ShareWrite && want == nfs4.WantWrite:
		return nfs4.DelegateWrite
	}
	return nfs4.DelegateNone
}

// delegate adds a delegation to the result, or the reason for granting none. It fails only for a reclaim.
func (o *openOp) delegate(t *fsal.Target) error {
	if o.a.Claim == nfs4.ClaimPrevious {
		return o.reclaimDelegation(t)
	}
	why := nfs4.WhyResource
	if kind := o.delegationType(); kind != nfs4.DelegateNone {
		d, err := o.slot.Client.Delegate(&o.call, t, kind, false)
		if err == nil {
			o.attrEpoch++ // the client will cache the next attributes, so they must be read after the grant
			if o.stillLinked() {
				o.res.Delegation = d
				return nil
			}
			_ = o.slot.Client.ReturnDelegation(&o.call, t.Inode(), d.State) // on failure, a conflict revokes it later
			err = fsapi.WouldBlock
		}
		if errors.Is(err, fsapi.WouldBlock) {
			why = nfs4.WhyContention
		}
	}
	switch o.a.Want & nfs4.WantMask {
	case nfs4.WantNoPreference:
		return nil
	case nfs4.WantNone:
		why = nfs4.WhyNotWanted
	case nfs4.WantCancel:
		why = nfs4.WhyCancelled
	}
	o.res.Delegation = nfs4.Delegation{Type: nfs4.DelegateNoneExt, Why: why}
	return nil
}

// stillLinked reports whether the file still has the name by which it was opened. A rename between the lookup
// and the grant recalls nothing, and a client with a delegation never revalidates the name.
func (o *openOp) stillLinked() bool {
	if !o.a.Named() {
		return o.refresh(&o.file) == nil && o.file.CheckLinked() == nil
	}
	name, err := o.resolveName(&o.current, o.a.Name)
	if err != nil {
		return false
	}
	now, err := child(o.compound, &o.current, name)
	if err != nil || now.Target == nil || now.Inode() != o.file.Inode() {
		return false
	}
	o.file = now
	return true
}

// reclaimDelegation restores the delegation of a CLAIM_PREVIOUS open. If it cannot, the whole reclaim fails:
// the client may have locks and cached data that depend on the delegation, and must not treat them as valid.
func (o *openOp) reclaimDelegation(t *fsal.Target) (err error) {
	if had := o.a.Had; had == nfs4.DelegateRead || had == nfs4.DelegateWrite {
		if had == nfs4.DelegateWrite && t.Writable() != nil {
			err = nfs4.ErrReclaimConflict
		} else {
			o.res.Delegation, err = o.slot.Client.Delegate(&o.call, t, had, true)
		}
	}
	if err == nil {
		return nil
	}
	if o.res.State.Seq == 1 { // this OPEN created the stateid
		_ = o.slot.Client.Close(&o.call, t.Inode(), o.res.State) // on failure, it is released with the client
	}
	if errors.Is(err, fsapi.WouldBlock) && !errors.Is(err, vfs.ErrNoGrace) {
		return nfs4.ErrReclaimConflict
	}
	return err
}
