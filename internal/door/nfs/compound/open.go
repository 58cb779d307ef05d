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

// opening is an OPEN under way.
type opening struct {
	*compound
	a *nfs4.OpenArgs

	wish    wish
	file    object
	created bool // by this request
	res     nfs4.OpenRes
}

func (o *opening) run() error {
	a := o.a
	if err := o.check(); err != nil {
		return err
	}
	if err := o.find(); err != nil {
		return err
	}
	t, err := o.openable()
	if err != nil {
		return err
	}
	if o.inDeadSession() {
		// A replay. The client finds out that its state is lost, and reclaims this open with the others.
		o.res.State = nfs4.StateID{Seq: 1, Other: [12]byte(o.sequence.Session[:])}
	} else {
		err = o.open(t)
	}
	if err == nil && o.created {
		err = o.settle(t)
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
		o.res.Set = o.res.Set.Or(nfs4.BitmapOf(nfs4.AttrTimeAccess, nfs4.AttrTimeModify)) // the client is to set them
	}
	o.reply(&o.res)
	o.current = o.file
	o.current.state = o.res.State
	return nil
}

// openable is the file that was found, if it can be opened. Either error has Linux look the name up.
func (o *opening) openable() (*fsal.Target, error) {
	t, err := o.file.regular()
	switch {
	case errors.Is(err, nfs4.ErrWrongType) && o.a.Named(): // a FIFO or device, for which that error would be EIO
		return nil, nfs4.ErrSymlink
	case err == nil && o.a.Claim == nfs4.ClaimFH: // a file that a rename has replaced is only for those who have it open
		err = t.Named()
	}
	return t, err
}

// check refuses arguments that cannot be, and reads the attributes.
func (o *opening) check() (err error) {
	a := o.a
	switch {
	case o.current.none():
		return nfs4.ErrNoFileHandle
	case a.Access == 0, a.Access > nfs4.ShareBoth, a.Deny > nfs4.ShareBoth,
		a.Create && a.Claim != nfs4.ClaimNull,
		a.Want&^(nfs4.WantMask|nfs4.WantSignal|nfs4.WantPush) != 0,
		a.Want&nfs4.WantMask > nfs4.WantCancel:
		return nfs4.ErrInval
	case a.Claim == nfs4.ClaimDelegatePrev || a.Claim == nfs4.ClaimDelegPrevFH: // delegations do not outlast a client
		return nfs4.ErrNotSupp
	case o.inDeadSession() && o.exec != execUnconfirmed: // an OPEN is replayed only as the first change
		return nfs4.ErrDeadSession
	case !o.inDeadSession():
		err = o.turn.Client.MayAcquire(a.Claim == nfs4.ClaimPrevious)
	}
	if err != nil || !a.Create {
		return err
	}
	if o.wish, err = readWish(o.compound, &a.Attrs, false); err != nil || a.Mode < nfs4.Exclusive {
		return err
	}
	if o.wish.mask.Without(exclusive()).Any() {
		return nfs4.ErrInval
	}
	o.wish.Atime, o.wish.Mtime = verifierTimes(a.Verifier)
	return nil
}

// verifierTimes keep the verifier of an exclusive creation, until the client sets the times.
func verifierTimes(v uint64) (atime, mtime *time.Time) {
	return new(time.Unix(int64(v>>32), 0)), new(time.Unix(int64(uint32(v)), 0))
}

// find finds or makes the file.
func (o *opening) find() error {
	if !o.a.Named() {
		o.file = o.current
		return nil
	}
	dir := &o.current
	name, err := o.nameIn(dir, o.a.Name)
	if err = cmp.Or(err, o.refresh(dir)); err != nil {
		return err
	}
	var refused error
	if o.a.Create {
		refused = o.create()
		switch {
		case refused == nil:
			return nil
		case o.created, // the file is new, but its ACL or owner could not be set
			o.exec == execUnconfirmed, // the previous server did not create it
			o.a.Mode == nfs4.Guarded,
			o.delays(refused):
			return refused
		}
	}
	if dir.Target != nil {
		change := dir.Was.Change + changeOffset(o.compound, dir.Target)
		o.res.Dir = nfs4.ChangeInfo{Atomic: true, Before: change, After: change}
	}
	if o.file, err = child(o.compound, dir, name); err != nil {
		if errors.Is(refused, fsapi.Exist) && statusOf(err) == nfs4.ErrNoEnt { // it was deleted in between
			return nfs4.ErrDelay
		}
		return cmp.Or(refused, err)
	}
	if refused != nil && o.a.Mode >= nfs4.Exclusive {
		t := o.file.Target
		if t == nil || t.Was.Type != fsapi.TypeRegular || !t.Was.Atime.Equal(*o.wish.Atime) || !t.Was.Mtime.Equal(*o.wish.Mtime) {
			return nfs4.ErrExist
		}
		o.created = t.Was.Uid == t.Who.Uid // the client asks again. Others must not get the creator's rights by copying the times
	}
	return nil
}

func (o *opening) create() error {
	name, err := changeIn(o.compound, &o.current, o.a.Name)
	if err != nil {
		return err
	}
	seen := o.changes
	t, err := mknod(o.compound, name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600}, &o.wish)
	o.created = t != nil
	if err == nil {
		o.file, o.res.Dir, o.res.Set = object{Target: t, seen: seen}, o.changed(&o.current), o.wish.mask
	}
	return err
}

// permit checks the user's rights. Whoever has made a file may use it. A client that opens again what it has had open may
// use the liberties of version 3.
func (o *opening) permit(t *fsal.Target) error {
	const read, write, execute = 4, 2, 1
	again := o.a.Claim == nfs4.ClaimPrevious || o.a.Delegated()
	if o.created || again && t.Was.Uid == t.Who.Uid {
		return nil
	}
	if o.a.Access&nfs4.ShareWrite != 0 {
		if err := t.FS.Access(&o.call, t.Who, t.Ino, write); err != nil {
			return err
		}
	}
	if o.a.Access&nfs4.ShareRead == 0 {
		return nil
	}
	err := t.FS.Access(&o.call, t.Who, t.Ino, read)
	if errors.Is(err, fsapi.Access) { // the client must read a program to run it
		return t.FS.Access(&o.call, t.Who, t.Ino, execute)
	}
	return err
}

func (o *opening) open(t *fsal.Target) (err error) {
	a, client := o.a, o.turn.Client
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
			_, err := o.call.Modify(f, true, func() error { return f.Truncate(&o.call, *o.wish.Size) })
			return err
		}
	}
	if a.Access&nfs4.ShareWrite != 0 {
		err = o.change(t)
	}
	if err = cmp.Or(err, fsal.Stale(o.permit(t))); err != nil {
		return err
	}
	o.res.State, err = client.Open(&o.call, t, a, resize)
	return err
}

// setsSize reports whether the size attribute of a create applies to t.
func (o *opening) setsSize(t *fsal.Target) bool {
	size := o.wish.Size
	switch {
	case size == nil:
		return false
	case o.created: // only grow: a retransmission must not cut off data that was written since
		return *size > t.Was.Size
	}
	return *size == 0 && o.a.Mode == nfs4.Unchecked // O_TRUNC
}

// wanted is the delegation that would suit the open. A file that is made is seldom opened again soon, and its delegation
// would only cost a call to return it.
func (o *opening) wanted() nfs4.DelegationType {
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

// delegate adds a delegation to the result, or why there is none. Only a reclaim fails, and that closes the file again.
func (o *opening) delegate(t *fsal.Target) error {
	if o.a.Claim == nfs4.ClaimPrevious {
		return o.reclaimDelegation(t)
	}
	why := nfs4.WhyResource
	if kind := o.wanted(); kind != nfs4.DelegateNone {
		d, err := o.turn.Client.Delegate(&o.call, t, kind, false)
		if err == nil {
			o.changes++ // the client will cache the next attributes, so they must be read after the grant
			if o.unmoved() {
				o.res.Delegation = d
				return nil
			}
			_ = o.turn.Client.ReturnDelegation(&o.call, t.Inode(), d.State) // otherwise it is revoked when it is wanted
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

// unmoved reports whether the file still has the name by which it was found. The holder of a delegation never asks again, and
// a rename from before the grant has recalled nothing.
func (o *opening) unmoved() bool {
	if !o.a.Named() {
		return o.refresh(&o.file) == nil && o.file.Named() == nil
	}
	name, err := o.nameIn(&o.current, o.a.Name)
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

// reclaimDelegation gives a delegation back, or refuses the whole reclaim. The client may have locks and cached data that rest
// on it, and must not take those for valid.
func (o *opening) reclaimDelegation(t *fsal.Target) (err error) {
	if had := o.a.Had; had == nfs4.DelegateRead || had == nfs4.DelegateWrite {
		if had == nfs4.DelegateWrite && t.Writable() != nil {
			err = nfs4.ErrReclaimConflict
		} else {
			o.res.Delegation, err = o.turn.Client.Delegate(&o.call, t, had, true)
		}
	}
	if err == nil {
		return nil
	}
	if o.res.State.Seq == 1 {
		_ = o.turn.Client.Close(&o.call, t.Inode(), o.res.State) // otherwise it ends with the client
	}
	if errors.Is(err, fsapi.WouldBlock) && !errors.Is(err, vfs.ErrNoGrace) {
		return nfs4.ErrReclaimConflict
	}
	return err
}
