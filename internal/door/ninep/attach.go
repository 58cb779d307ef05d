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

// attachment is the result of a Tattach: one user's access to a directory tree. All fids walked from it share
// it.
type attachment struct {
	export.Mount
	d   *Door
	uid uint32 // as sent by the client, before squashing
}

func (r *request) attach(in *ninep.Tattach) (ninep.Message, error) {
	if in.Afid != ninep.NoFid {
		return nil, fsapi.Errorf(fsapi.Invalid, "afid must be NOFID: the server does not use Tauth")
	}
	d := r.c.d
	at := &attachment{d: d, uid: in.NUname}
	if at.uid == ninep.NoUid {
		at.uid = d.lookupUser(in.Uname)
	}
	// Linux mounts with a Tattach without n_uname, and then attaches to the same path again for each user. As
	// with a bind mount, a path that an unsquashed root has mounted is open to all users of that connection.
	// Otherwise the user must be able to reach the path.
	isMount := in.NUname == 0 || in.NUname == ninep.NoUid
	var a fsapi.Attr
	x, path, err := d.findExport(r, r.c.Client, in.Aname)
	if err == nil {
		var cred fsapi.Cred // root
		mountedByRoot := x.Squash == export.SquashNone && r.c.hasMounted(path)
		if !isMount && !mountedByRoot {
			cred = fsapi.Cred{Uid: at.uid, Gid: noGroup}
			if path != x.Path {
				cred.Groups = d.o.Groups.Of(r, at.uid, nil)
			}
		}
		at.Mount, a, err = d.checker.Mount(r, d.rules(r.c.Client), x, r.c.Client, cred, path)
	}
	if err != nil {
		d.o.Log.Info("9p: a mount was refused", "client", r.c.Name(), "path", path, "err", err)
		return nil, err
	}
	r.c.recordAttach(path, isMount)
	return &ninep.Rattach{Qid: qidOf(&a)}, r.c.fids.add(in.Fid, &fid{at: at, ino: a.Ino}, nil)
}

// lookupUser resolves a uname, which may be numeric. An unknown name maps to the anonymous user.
func (d *Door) lookupUser(name string) uint32 {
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

// noGroup is the gid of a user whose primary group is unknown. No file has it.
const noGroup uint32 = 1<<32 - 1

// authorize sets p.terms, and checks that the user may use the mount. Requests on open files and those that
// only read attributes skip it.
func (p *fidRef) authorize(ctx context.Context) (err error) {
	k := p.d.checker
	if p.terms, err = k.Terms(ctx, p.d.rules(p.Client), &p.Mount, p.ino); err != nil {
		return err
	}
	// The client has checked nothing above its mount, so only the groups that the server knows count.
	if err = k.MayUse(ctx, &p.Mount, p.terms, p.cred(ctx, noGroup, nil)); errors.Is(err, fsapi.Access) {
		err = k.MayUse(ctx, &p.Mount, p.terms, p.cred(ctx, noGroup, p.d.o.Groups.Of(ctx, p.uid, nil)))
	}
	return err
}

// cred returns the user's credentials with the given groups, after squashing. It REQUIRES authorize.
func (p *fidRef) cred(ctx context.Context, gid uint32, groups []uint32) *fsapi.Cred {
	return new(p.d.checker.As(ctx, p.terms, fsapi.Cred{Uid: p.uid, Gid: gid, Groups: groups, Door: fsapi.ParseDoor(doorName)}))
}

// asUser calls do with the user's credentials, for an operation on inos. New inodes get the group gid. It
// REQUIRES authorize.
//
// 9P does not transmit the user's groups, but the client has already checked them. So asUser tries these
// memberships in turn, until do is no longer denied:
//
//  1. the groups that own inos;
//  2. no groups, because a mode can grant more to others than to the group;
//  3. the groups that the ACLs of inos name.
func (p *fidRef) asUser(ctx context.Context, gid uint32, do func(*fsapi.Cred) error, inos ...fsapi.Ino) error {
	if p.uid == 0 || p.Rule.Squash == export.SquashAll {
		return do(p.cred(ctx, gid, nil))
	}
	err := do(p.cred(ctx, gid, p.owningGroups(ctx, inos)))
	if !denied(err) {
		return err
	}
	if again := do(p.cred(ctx, gid, nil)); !denied(again) {
		return again
	}
	if named := p.aclGroups(ctx, inos); len(named) > 0 {
		return do(p.cred(ctx, gid, named))
	}
	return err
}

func denied(err error) bool {
	return err != nil && (errors.Is(err, fsapi.Access) || errors.Is(err, fsapi.NotPermitted))
}

// owningGroups returns the gids of the inodes.
func (at *attachment) owningGroups(ctx context.Context, inos []fsapi.Ino) []uint32 {
	list := make([]uint32, 0, 2)
	for _, ino := range inos {
		if a, err := at.FS.Getattr(ctx, ino); err == nil {
			list = append(list, a.Gid)
		}
	}
	return list
}

// aclGroups returns the named groups in the access ACLs of the inodes.
func (at *attachment) aclGroups(ctx context.Context, inos []fsapi.Ino) (list []uint32) {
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
