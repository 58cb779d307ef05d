package ninep

import (
	"context"
	"errors"
	"strconv"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/transport/wire/ninep"
	"github.com/strakefs/strake/internal/vfs"
)

// attached is what a user of a client has: a directory and all below it.
type attached struct {
	export.Mount
	d   *Door
	uid uint32 // as the client says
}

func (r *request) attach(in *ninep.Tattach) (ninep.Message, error) {
	if in.Afid != ninep.NoFid {
		return nil, fsapi.Errorf(fsapi.Invalid, "the client has not authenticated")
	}
	d := r.c.d
	at := &attached{d: d, uid: in.NUname}
	if at.uid == ninep.NoUid {
		at.uid = d.user(in.Uname)
	}
	// Linux mounts with an attach that has no number of a user, and then attaches to the same path for each user.
	mounts := in.NUname == 0 || in.NUname == ninep.NoUid
	var a fsapi.Attr
	x, path, err := d.find(r, r.c.Client, in.Aname)
	if err == nil {
		var who fsapi.Cred // root
		mountedByRoot := x.Squash == export.SquashNone && r.c.hasMounted(path)
		if !mounts && !mountedByRoot {
			who = fsapi.Cred{Uid: at.uid, Gid: noGroup}
			if path != x.Path {
				who.Groups = d.o.Groups.Of(r, at.uid, nil)
			}
		}
		at.Mount, a, err = d.checker.Mount(r, d.rules(r.c.Client), x, r.c.Client, who, path)
	}
	if err != nil {
		d.o.Log.Info("9p: a mount was refused", "client", r.c.Name(), "path", path, "err", err)
		return nil, err
	}
	r.c.mounted(path, mounts)
	return &ninep.Rattach{Qid: qidOf(&a)}, r.c.fids.add(in.Fid, &fid{at: at, ino: a.Ino}, nil)
}

// user is the number of a user who is given by name; the anonymous one where nobody is called so.
func (d *Door) user(name string) uint32 {
	if n, err := strconv.ParseUint(name, 10, 32); err == nil {
		return uint32(n)
	}
	if d.o.User != nil {
		if uid, ok := d.o.User(name); ok {
			return uid
		}
	}
	return export.Nobody
}

// noGroup is the group of a user of whom none is known. No file is of it.
const noGroup uint32 = 1<<32 - 1

// enter finds the terms of a place, and checks that the user may use the mount. Calls on open files, and those that tell only
// attributes, go without it.
func (p *place) enter(ctx context.Context) (err error) {
	k := p.d.checker
	if p.terms, err = k.Terms(ctx, p.d.rules(p.Client), &p.Mount, p.ino); err != nil {
		return err
	}
	// The client has checked nothing above its mount, so only the groups count that the server knows.
	if err = k.MayUse(ctx, &p.Mount, p.terms, p.cred(ctx, noGroup, nil)); errors.Is(err, fsapi.Access) {
		err = k.MayUse(ctx, &p.Mount, p.terms, p.cred(ctx, noGroup, p.d.o.Groups.Of(ctx, p.uid, nil)))
	}
	return err
}

// cred is the user as the terms let him be, as a member of some groups. It REQUIRES enter.
func (p *place) cred(ctx context.Context, gid uint32, groups []uint32) *fsapi.Cred {
	return new(p.d.checker.As(ctx, p.terms, fsapi.Cred{Uid: p.uid, Gid: gid, Groups: groups, Door: fsapi.ParseDoor(doorName)}))
}

// as lets the user do something to some inodes: first as a member of their groups, for that is
// what the client has checked; then as none, for a mode can give more to others than to the
// group; and then as a member of the groups that an ACL names. What is made gets the group gid.
// It REQUIRES enter.
func (p *place) as(ctx context.Context, gid uint32, do func(*fsapi.Cred) error, inos ...fsapi.Ino) error {
	if p.uid == 0 || p.Rule.Squash == export.SquashAll {
		return do(p.cred(ctx, gid, nil))
	}
	err := do(p.cred(ctx, gid, p.groups(ctx, inos)))
	if !denied(err) {
		return err
	}
	if again := do(p.cred(ctx, gid, nil)); !denied(again) {
		return again
	}
	if named := p.named(ctx, inos); len(named) > 0 {
		return do(p.cred(ctx, gid, named))
	}
	return err
}

func denied(err error) bool {
	return err != nil && (errors.Is(err, fsapi.Access) || errors.Is(err, fsapi.NotPermitted))
}

// groups are those of inodes.
func (at *attached) groups(ctx context.Context, inos []fsapi.Ino) []uint32 {
	list := make([]uint32, 0, 2)
	for _, ino := range inos {
		if a, err := at.FS.Getattr(ctx, ino); err == nil {
			list = append(list, a.Gid)
		}
	}
	return list
}

// named are the groups in the ACLs of inodes.
func (at *attached) named(ctx context.Context, inos []fsapi.Ino) (list []uint32) {
	for _, ino := range inos {
		b, err := at.FS.Getxattr(ctx, fsapi.Root, ino, "system.posix_acl_access")
		if err != nil {
			continue
		}
		acl, _ := vfs.ParseACL(b)
		for _, e := range acl {
			if e.Tag == vfs.ACLGroup {
				list = append(list, e.ID)
			}
		}
	}
	return list
}
