package ninep

import (
	"context"
	"strings"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/transport/wire/ninep"
	"github.com/strakefs/strake/internal/vfs"
)

// xattrBuffer holds an extended attribute that a client reads (Txattrwalk) or writes (Txattrcreate) through a
// fid. A partly written value is never stored.
type xattrBuffer struct {
	set  func(ctx context.Context, b []byte) error // stores the value; nil if the fid is for reading
	size int                                       // bytes

	mu      sync.Mutex
	b       []byte // guarded by mu
	written int    // bytes of b that were written; guarded by mu
}

func (v *xattrBuffer) close() error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.set != nil && v.written < len(v.b) {
		return fsapi.Errorf(fsapi.Invalid, "%d of %d bytes of an extended attribute were written", v.written, len(v.b))
	}
	return nil
}

func (v *xattrBuffer) read(b []byte, off uint64) (int, error) {
	if v.set != nil {
		return 0, errNotOpen
	}
	return copy(b, v.b[min(off, uint64(len(v.b))):]), nil
}

// write appends to the value, which must be written sequentially. The last write stores it, so that the
// client sees any error: many clients ignore the result of Tclunk.
func (v *xattrBuffer) write(ctx context.Context, b []byte, off uint64) (int, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.set == nil {
		return 0, errNotOpen
	}
	if off != uint64(v.written) || len(b) > len(v.b)-v.written {
		return 0, fsapi.Errorf(fsapi.Invalid, "invalid write of %d bytes at offset %d, after %d of %d bytes of an extended attribute",
			len(b), off, v.written, len(v.b))
	}
	copy(v.b[v.written:], b)
	if v.written+len(b) == len(v.b) && len(b) > 0 {
		if err := v.set(ctx, v.b); err != nil {
			return 0, err
		}
	}
	v.written += len(b)
	return len(b), nil
}

func (r *request) xattrwalk(in *ninep.Txattrwalk) (ninep.Message, error) {
	p, err := r.refAuthorized(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.unref(p)
	v := &xattrBuffer{}
	err = p.asUser(r, noGroup, func(c *fsapi.Cred) (err error) {
		if in.Name != "" {
			v.b, err = p.FS.Getxattr(r, c, p.ino, in.Name)
			return err
		}
		names, err := p.FS.Listxattr(r, c, p.ino)
		if len(names) > 0 {
			v.b = []byte(strings.Join(names, "\x00") + "\x00")
		}
		return err
	}, p.ino)
	if err != nil {
		return nil, err
	}
	v.size = len(v.b)
	o, err := r.chargeOpen(&openState{xattr: v})
	if err != nil {
		return nil, err
	}
	if err = r.c.fids.add(in.NewFid, &fid{at: p.attachment, ino: p.ino, open: o}, nil); err != nil {
		_ = o.close()
	}
	return &ninep.Rxattrwalk{Size: uint64(v.size)}, err
}

func (r *request) xattrcreate(in *ninep.Txattrcreate) (ninep.Message, error) {
	p, err := r.refWritable(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.unref(p)
	if p.open != nil {
		return nil, errAlreadyOpen
	}
	if in.Size > fsapi.MaxXattr {
		return nil, fsapi.Errorf(fsapi.TooBig, "an extended attribute of %d bytes exceeds the limit of %d", in.Size, fsapi.MaxXattr)
	}
	if err := export.MayChangeXattr(p.cred(r, noGroup, nil), in.Name); err != nil {
		return nil, err
	}
	flags := vfs.XattrFlags(in.Flags)
	v := &xattrBuffer{b: make([]byte, in.Size), size: int(in.Size)}
	v.set = func(ctx context.Context, b []byte) error {
		return p.asUser(ctx, noGroup, func(c *fsapi.Cred) error { return p.FS.Setxattr(ctx, c, p.ino, in.Name, b, flags) }, p.ino)
	}
	if in.Size == 0 { // no Twrite follows
		// Linux sends removexattr(2) as XATTR_REPLACE with size 0. Replacing a value with an empty one looks
		// the same, and so also removes the attribute.
		if flags&vfs.XattrReplace != 0 {
			err = p.asUser(r, noGroup, func(c *fsapi.Cred) error { return p.FS.Removexattr(r, c, p.ino, in.Name) }, p.ino)
		} else {
			err = v.set(r, nil)
		}
		if err != nil {
			return nil, err
		}
	}
	o, err := r.chargeOpen(&openState{xattr: v})
	if err != nil {
		return nil, err
	}
	return &ninep.Rxattrcreate{}, p.f.setOpen(p.ino, o)
}
