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

// value is the value of an extended attribute that a client reads or writes by a fid.
type value struct {
	set  func(ctx context.Context, b []byte) error // nil: it is read
	size int                                       // bytes

	mu   sync.Mutex
	b    []byte // guarded by mu
	have int    // bytes of b that were written; guarded by mu
}

func (v *value) close() error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.set != nil && v.have < len(v.b) {
		return fsapi.Errorf(fsapi.Invalid, "%d of %d bytes of an extended attribute were written", v.have, len(v.b))
	}
	return nil
}

func (v *value) read(b []byte, off uint64) (int, error) {
	if v.set != nil {
		return 0, errNotOpen
	}
	return copy(b, v.b[min(off, uint64(len(v.b))):]), nil
}

// write takes bytes of a value in their order. With the last one it is set, so that the client
// hears of an error: many do not look at what becomes of a Tclunk.
func (v *value) write(ctx context.Context, b []byte, off uint64) (int, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.set == nil {
		return 0, errNotOpen
	}
	if off != uint64(v.have) || len(b) > len(v.b)-v.have {
		return 0, fsapi.Errorf(fsapi.Invalid, "%d bytes at %d, after %d of %d bytes of an extended attribute",
			len(b), off, v.have, len(v.b))
	}
	copy(v.b[v.have:], b)
	if v.have+len(b) == len(v.b) && len(b) > 0 {
		if err := v.set(ctx, v.b); err != nil {
			return 0, err
		}
	}
	v.have += len(b)
	return len(b), nil
}

func (r *request) xattrwalk(in *ninep.Txattrwalk) (ninep.Message, error) {
	p, err := r.enter(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.leave(p)
	v := &value{}
	err = p.as(r, noGroup, func(c *fsapi.Cred) (err error) {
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
	o, err := r.begin(&opened{value: v})
	if err != nil {
		return nil, err
	}
	if err = r.c.fids.add(in.NewFid, &fid{at: p.attached, ino: p.ino, open: o}, nil); err != nil {
		_ = o.close()
	}
	return &ninep.Rxattrwalk{Size: uint64(v.size)}, err
}

func (r *request) xattrcreate(in *ninep.Txattrcreate) (ninep.Message, error) {
	p, err := r.change(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.leave(p)
	if p.open != nil {
		return nil, errOpen
	}
	if in.Size > fsapi.MaxXattr {
		return nil, fsapi.Errorf(fsapi.TooBig, "an extended attribute of %d bytes: %d are the most", in.Size, fsapi.MaxXattr)
	}
	if err := export.MayChangeXattr(p.cred(r, noGroup, nil), in.Name); err != nil {
		return nil, err
	}
	flags := vfs.XattrFlags(in.Flags)
	v := &value{b: make([]byte, in.Size), size: int(in.Size)}
	v.set = func(ctx context.Context, b []byte) error {
		return p.as(ctx, noGroup, func(c *fsapi.Cred) error { return p.FS.Setxattr(ctx, c, p.ino, in.Name, b, flags) }, p.ino)
	}
	if in.Size == 0 { // nothing follows
		// Linux removes an attribute in this way, and replaces one by nothing alike.
		if flags&vfs.XattrReplace != 0 {
			err = p.as(r, noGroup, func(c *fsapi.Cred) error { return p.FS.Removexattr(r, c, p.ino, in.Name) }, p.ino)
		} else {
			err = v.set(r, nil)
		}
		if err != nil {
			return nil, err
		}
	}
	o, err := r.begin(&opened{value: v})
	if err != nil {
		return nil, err
	}
	return &ninep.Rxattrcreate{}, p.f.become(p.ino, o)
}
