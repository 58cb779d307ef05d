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
	fs     vfs.FS
	volume fsapi.VolumeID
	root   fsapi.Ino
	export *export.Rule
	uid    uint32 // as the client says
}

func (r *request) attach(in *ninep.Tattach) (ninep.Message, error) {
	if in.Afid != ninep.NoFid {
		return nil, fsapi.Errorf(fsapi.Invalid, "the client has not authenticated")
	}
	x, path, err := r.c.d.find(r, r.c.Client, in.Aname)
	if err != nil {
		r.c.d.o.Log.Info("9p: a mount was refused", "client", r.c.Name(), "path", path, "err", err)
		return nil, err
	}
	fs, volume, a, err := x.Mount(r, r.c.d.o.Volumes, path)
	if err != nil {
		return nil, err
	}
	at := &attached{fs: fs, volume: volume, root: a.Ino, export: x, uid: in.NUname}
	if at.uid == ninep.NoUid {
		at.uid = r.c.d.user(in.Uname)
	}
	r.c.mounted(path)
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

// cred is the user as the export lets him be, as a member of some groups.
func (at *attached) cred(gid uint32, groups []uint32) *fsapi.Cred {
	c := at.export.As(fsapi.Cred{Uid: at.uid, Gid: gid, Groups: groups, Door: fsapi.ParseDoor(doorName)})
	return &c
}

// change refuses what a read-only export does not let clients do.
func (at *attached) change() error {
	if at.export.ReadOnly {
		return fsapi.Errorf(fsapi.ReadOnly, "export %s is read-only", at.export.Path)
	}
	return nil
}

// as lets the user do something to some inodes: first as a member of their groups, for that is
// what the client has checked; then as none, for a mode can give more to others than to the
// group; and then as a member of the groups that an ACL names. What is made gets the group gid.
func (at *attached) as(ctx context.Context, gid uint32, do func(*fsapi.Cred) error, inos ...fsapi.Ino) error {
	if at.uid == 0 || at.export.Squash == export.SquashAll {
		return do(at.cred(gid, nil))
	}
	err := do(at.cred(gid, at.groups(ctx, inos)))
	if !denied(err) {
		return err
	}
	if again := do(at.cred(gid, nil)); !denied(again) {
		return again
	}
	if named := at.named(ctx, inos); len(named) > 0 {
		return do(at.cred(gid, named))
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
		if a, err := at.fs.Getattr(ctx, ino); err == nil {
			list = append(list, a.Gid)
		}
	}
	return list
}

// named are the groups in the ACLs of inodes.
func (at *attached) named(ctx context.Context, inos []fsapi.Ino) (list []uint32) {
	for _, ino := range inos {
		b, err := at.fs.Getxattr(ctx, fsapi.Root, ino, "system.posix_acl_access")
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
