package state

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
)

// open is the state behind an open stateid: the union of one open-owner's OPENs of one file. The volume sees
// only the union of the deny bits of all the client's owners, so conflicts between them are checked here.
type open struct {
	stateID
	owner        ownerKey
	access, deny nfs4.Share
	io           *fsal.File // opened in the mode that access specifies
}

func flagsOf(s nfs4.Share) (flags vfs.OpenFlags) {
	if s&nfs4.ShareRead != 0 {
		flags |= vfs.OpenRead
	}
	if s&nfs4.ShareWrite != 0 {
		flags |= vfs.OpenWrite
	}
	return flags
}

// sharesExcept returns the combined access and deny bits of all opens other than but, which may be nil.
func (f *file) sharesExcept(but *open) (access, deny nfs4.Share) {
	for _, o := range f.opens {
		if o != but {
			access, deny = access|o.access, deny|o.deny
		}
	}
	return access, deny
}

// reserve updates the claim in the volume as if the deny bits of o were deny. REQUIRES f.change.
func (f *file) reserve(ctx context.Context, o *open, deny nfs4.Share, reclaim bool) error {
	_, theirs := f.sharesExcept(o)
	return f.setClaim(ctx, vfs.Claim{Deny: flagsOf(deny | theirs), Delegation: f.claim.Delegation}, reclaim)
}

// Open opens a regular file for an open-owner, or upgrades its existing open. The caller must have checked
// the user's permissions. If prepare is not nil, it is called once the share reservation is in place; if it
// fails, the open is rolled back.
func (c *Client) Open(call *fsal.Call, t *fsal.Target, a *nfs4.OpenArgs, prepare func(*fsal.File) error) (nfs4.StateID, error) {
	if a.Claim == nfs4.ClaimPrevious && len(c.formerHosts) > 0 {
		// Enroll first, which evicts the client from a previous node that is still running. Otherwise the
		// reclaim would wait for the client's own delegation there, until that node expires the client with
		// all its locks.
		e, err := c.refEnrollment(call, t.Volume)
		if err == nil {
			defer c.unrefEnrollment(e)
		} else if !errors.Is(err, fsapi.NotSupported) {
			return nfs4.StateID{}, err
		}
	}
	id, err := c.open(call, t, a, prepare)
	if errors.Is(err, vfs.ErrShareDenied) { // the cause may be just an expired client, or an idle file in the open-file cache
		c.t.expireHolders(call, t.Inode())
		call.CloseIdle(t)
		id, err = c.open(call, t, a, prepare)
	}
	return id, err
}

func (c *Client) open(call *fsal.Call, t *fsal.Target, a *nfs4.OpenArgs, prepare func(*fsal.File) error) (id nfs4.StateID, err error) {
	f := c.lockFile(t.Inode())
	defer f.unlock()
	key := c.keyOf(a.Owner)
	o := &open{owner: key}
	i := slices.IndexFunc(f.opens, func(o *open) bool { return o.owner == key })
	if i >= 0 {
		o = f.opens[i]
	} else if err := c.checkStateLimit(); err != nil {
		return id, err
	}
	if access, deny := f.sharesExcept(o); a.Access&deny != 0 || a.Deny&access != 0 {
		return id, nfs4.ErrShareDenied
	}
	io, err := call.OpenChecked(t, flagsOf(o.access|a.Access))
	if err != nil {
		return id, fsal.Stale(err)
	}
	if err = f.reserve(call, o, o.deny|a.Deny, a.Claim == nfs4.ClaimPrevious); err == nil && prepare != nil {
		if err = prepare(io); err != nil {
			_ = f.reserve(call, o, o.deny, false) // if that fails, the next change of the file's state corrects it
		}
	}
	if err != nil {
		io.Release(call)
		return id, err
	}
	if i < 0 {
		c.mu.Lock()
		c.addLocked(f, o)
		o.io, f.opens = io.Ref(), append(f.opens, o)
		c.mu.Unlock()
	}
	return o.update(call, io, o.access|a.Access, o.deny|a.Deny), nil
}

// update sets the file and the share bits of o, and returns its next stateid. It takes over the caller's
// reference to io. REQUIRES o.file.change.
func (o *open) update(ctx context.Context, io *fsal.File, access, deny nfs4.Share) nfs4.StateID {
	c := o.file.client
	c.mu.Lock()
	old := o.io
	o.io, o.access, o.deny = io, access, deny
	id := o.advance()
	c.mu.Unlock()
	if old == io {
		old.Unref()
	} else {
		old.Release(ctx)
	}
	return id
}

// Downgrade implements OPEN_DOWNGRADE.
func (c *Client) Downgrade(call *fsal.Call, t *fsal.Target, a *nfs4.OpenDowngradeArgs) (id nfs4.StateID, err error) {
	f := c.lockFile(t.Inode())
	defer f.unlock()
	o, err := find[*open](c, a.State, f.inode)
	if err != nil {
		return id, err
	}
	if a.Access == 0 || a.Access&^o.access != 0 || a.Deny&^o.deny != 0 {
		return id, nfs4.ErrInval
	}
	io, err := call.OpenChecked(t, flagsOf(a.Access))
	if err != nil {
		return id, fsal.Stale(err)
	}
	if err := f.reserve(call, o, a.Deny, false); err != nil {
		io.Release(call)
		return id, err
	}
	return o.update(call, io, a.Access, a.Deny), nil
}

// Close implements CLOSE. It also releases the locks that were taken through the open.
func (c *Client) Close(ctx context.Context, n fsal.Inode, id nfs4.StateID) error {
	f := c.lockFile(n)
	defer f.unlock()
	o, err := find[*open](c, id, n)
	if err != nil {
		return err
	}
	for _, l := range slices.Clone(f.locks) {
		if l.open != o {
			continue
		}
		if err := l.drop(ctx); err != nil {
			return err
		}
	}
	if err := f.reserve(ctx, o, 0, false); err != nil {
		return err
	}
	c.mu.Lock()
	f.opens = slices.DeleteFunc(f.opens, func(x *open) bool { return x == o })
	delete(c.states, serialOf(id))
	c.mu.Unlock()
	o.io.Release(ctx)
	return nil
}

// File validates a stateid for I/O on t and returns the open file to use. access is ShareRead or ShareWrite.
// The caller must call Unref on the file.
func (c *Client) File(call *fsal.Call, t *fsal.Target, id nfs4.StateID, access nfs4.Share) (*fsal.File, error) {
	o, io, err := c.checkIOStateID(t, id, access)
	switch {
	case err != nil || io != nil:
		return io, err
	case o != nil:
		f := c.lockFile(t.Inode())
		defer f.unlock()
		if !slices.Contains(f.opens, o) {
			return nil, nfs4.ErrBadStateID
		}
		io, err = o.validFile(call, t)
	default:
		io, err = call.Open(t, flagsOf(access))
	}
	if errors.Is(err, vfs.ErrShareDenied) {
		return nil, nfs4.ErrLocked
	}
	return io, fsal.Stale(err)
}

// checkIOStateID validates the stateid of a read or write. On success it returns one of:
//
//   - a referenced file that is ready for use;
//   - an open whose file must be reopened first;
//   - neither, if no open covers the I/O, so that the user's permissions must be checked as in NFSv3.
func (c *Client) checkIOStateID(t *fsal.Target, id nfs4.StateID, access nfs4.Share) (*open, *fsal.File, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if id == (nfs4.StateID{}) || id == nfs4.Bypass() {
		if f := c.files[t.Inode()]; f != nil {
			if _, deny := f.sharesExcept(nil); deny&access != 0 {
				return nil, nil, nfs4.ErrLocked
			}
		}
		return nil, nil, nil
	}
	s, err := c.findLocked(id)
	if err != nil {
		return nil, nil, err
	}
	if s.header().file.inode != t.Inode() {
		return nil, nil, nfs4.ErrBadStateID
	}
	o, _ := s.(*open)
	switch s := s.(type) {
	case *lockOwner:
		o = s.open
	case *delegation:
		if access == nfs4.ShareWrite && s.kind != nfs4.DelegateWrite {
			return nil, nil, nfs4.ErrOpenMode
		}
		// Prefer an open of the same user, who may have opened the file before its mode changed.
		i := slices.IndexFunc(s.file.opens, func(o *open) bool { return o.access&access != 0 && o.io.OpenedBy(t.Cred) })
		if i < 0 {
			return nil, nil, nil
		}
		o = s.file.opens[i]
	}
	switch {
	case o.access&access == 0 && access == nfs4.ShareWrite:
		return nil, nil, nfs4.ErrOpenMode
	case o.access&access == 0: // a write-only open may read to fill partial pages (RFC 8881, 9.1.2)
		return nil, nil, nil
	case !o.io.ValidFor(t):
		return o, nil, nil
	}
	return nil, o.io.Ref(), nil
}

// validFile returns the file of o, reopening it if necessary. The caller must call Unref on it. REQUIRES
// o.file.change.
func (o *open) validFile(call *fsal.Call, t *fsal.Target) (*fsal.File, error) {
	c := o.file.client
	if old := o.io; !old.ValidFor(t) {
		io, err := call.OpenChecked(t, flagsOf(o.access))
		if err != nil {
			return nil, fsal.Stale(err)
		}
		c.mu.Lock()
		o.io = io
		c.mu.Unlock()
		old.Unref()
	}
	return o.io.Ref(), nil
}
