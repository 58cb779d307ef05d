package rest

import (
	"context"
	"path"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// asSambaUser returns the context in which a feed has the rights of a user's mount for Samba. It returns ctx if id is "".
func (d *Door) asSambaUser(ctx context.Context, id string) (context.Context, error) {
	if id == "" {
		return ctx, nil
	}
	if !IsAdmin(ctx) || VolumeLimited(ctx) || d.o.Users == nil {
		return nil, fsapi.Errorf(fsapi.Access, "only an administrator follows the changes that another user sees")
	}
	user, err := d.o.Users.ByOrigin(id)
	if err != nil {
		return nil, err
	}
	who := access.SambaPrincipal(d.o.Users, user)
	grant, err := who.Credential()
	if err != nil {
		return nil, err
	}
	// Nobody else watches a directory that a mount has leased, so its changes are not worth a recall.
	ctx = vfs.WithRecallMode(ctx, vfs.RecallNothing)
	return context.WithValue(ctx, callerKey{}, &caller{principal: who, grant: grant, user: user}), nil
}

// listableChange is access.View.FilterChange for the modes of directories, which bind a user who has a uid.
func (d *Door) listableChange(ctx context.Context, c fsapi.Change) (fsapi.Change, bool) {
	if UserOf(ctx).Cred.Uid == 0 {
		return c, true
	}
	view, err := d.openView(ctx, d.o.Feed.VolumeName(c.Volume))
	if err != nil {
		return c, false
	}
	listable := func(dir string) bool {
		const mayRead = 4 // as in access(2)
		a, err := vfs.Walk(ctx, view, cred, dir, false)
		return err == nil && view.Access(ctx, cred, a.Ino, mayRead) == nil
	}
	shows := func(ino fsapi.Ino, name string) bool {
		p := access.ShownPath(ctx, view, ino, name, c.Type)
		return p != "" && listable(path.Dir(p))
	}
	if c.Dir == 0 {
		return c, shows(c.Ino, "")
	}
	to := shows(c.Dir, c.Name)
	if c.Kind != fsapi.ChangeRename {
		return c, to
	}
	return access.VisibleRename(c, shows(c.FromDir, c.From), to)
}
