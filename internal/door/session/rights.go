package session

import (
	"context"
	"errors"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// localOwner is record.Owner of a session that the administrator began on the local socket.
const localOwner = "local"

// rights are those of a session, as its newest connection brought them. They are not changed.
type rights struct {
	client    Client
	owner     string            // see record.Owner
	who       *access.Principal // nil: the administrator, or another node
	grant     *access.Grant     // of who, when the rights were made
	delegated bool              // who is of message.Hello.Delegation
	confined  bool              // access.Grant.Confined
	limited   bool              // it does not administer the server
	volume    string            // as policies name it

	view   *access.View       // nil without who
	fs     vfs.FS             // view, or else the volume
	unhold context.CancelFunc // ends the hold; nil: there is none
}

// identify finds out who has connected. The rights are for no volume yet.
func identify(hello *message.Hello, client Client) (r rights, err error) {
	r = rights{client: client, who: client.Principal}
	if r.who == nil && hello.Delegation != nil {
		if r.who, r.volume, err = access.Delegated(hello.Delegation); err != nil {
			return r, err
		}
		r.delegated = true
	}
	if r.who != nil {
		err = r.refresh()
		return r, err
	}
	if hello.Direct {
		r.owner = localOwner
	}
	return r, nil
}

// refresh asks the credential again.
func (r *rights) refresh() (err error) {
	if r.grant, err = r.who.Credential(); err != nil {
		return err
	}
	r.owner, r.confined, r.limited = r.grant.Origin, r.grant.Confined(), !r.grant.Administers()
	if u := r.grant.User; u != nil {
		r.owner += "/" + u.Key
	}
	return nil
}

// key is Info.Key.
func (r *rights) key() string {
	if r.grant == nil || r.grant.User == nil {
		return ""
	}
	return r.grant.User.Key
}

// mayResume refuses a session that another credential began. Servers and clients of older versions
// name no owner, and know no confined credentials.
func (r *rights) mayResume(owner string, confined, readOnly bool) error {
	unknown := (owner == "" || r.owner == "") && !confined && !r.confined
	if readOnly != r.client.ReadOnly || owner != r.owner && !unknown {
		return fsapi.Errorf(fsapi.Access, "the session was begun with other rights: unmount, and mount again")
	}
	return nil
}

// nameOf is what a volume is called now.
func (srv *Server) nameOf(vol *Volume) string {
	if srv.o.Called != nil {
		if name := srv.o.Called(vol.ID); name != "" {
			return name
		}
	}
	return vol.Name
}

// grantTo completes rights for a volume: fsapi.Access if they are not for it.
func (srv *Server) grantTo(r rights, vol *Volume) (*rights, error) {
	r.fs, r.unhold = vol.FS, nil
	switch {
	case r.who == nil:
		return &r, nil
	case r.delegated:
		r.view = access.Alone(r.who, vol.FS, r.volume)
	case r.grant.Within != nil:
		if err := r.grant.Within(srv.nameOf(vol)); err != nil {
			return nil, err
		}
		r.view = srv.o.Access.SessionView(anyName(r.who), vol.FS, srv.nameOf(vol))
	default:
		r.volume = srv.nameOf(vol)
		r.view = srv.o.Access.SessionView(r.who, vol.FS, r.volume)
	}
	r.fs = r.view
	return &r, nil
}

// anyName is a token without its list of volumes. That list never changes, but the name of a volume
// may while it is mounted.
func anyName(who *access.Principal) *access.Principal {
	return &access.Principal{Conditions: who.Conditions, Credential: func() (*access.Grant, error) {
		g, err := who.Credential()
		if err != nil {
			return nil, err
		}
		all := *g
		all.Within = nil
		return &all, nil
	}}
}

// fs is the volume as the client may use it.
func (s *session) fs() vfs.FS { return s.rights.Load().fs }

// bind gives the session new rights, also over what it has open, and holds it under their
// credential. Unless old is nil, it does so only while those are the session's rights.
func (s *session) bind(r, old *rights) {
	var held context.Context
	var done func()
	if r.who != nil && !r.delegated {
		held, r.unhold = context.WithCancel(s.ctx)
		held, done = s.srv.o.Access.HoldAsIs(held, r.who, r.grant, r.volume, func() string { return s.srv.nameOf(&s.vol) })
	}
	s.mu.Lock()
	if old == nil || s.rights.Load() == old {
		old = s.rights.Swap(r)
		for handle, f := range s.files {
			s.files[handle] = f.checkedBy(r.view)
		}
		for handle, d := range s.dirs {
			s.dirs[handle] = dir{access.AdoptDir(r.view, d.Dir, d.ino), d.ino}
		}
	} else {
		old = r
	}
	s.mu.Unlock()
	if held != nil {
		context.AfterFunc(held, func() {
			defer done()
			s.lost(r, access.Revoked(held))
		})
	}
	if old.unhold != nil {
		old.unhold()
	}
}

// renewRights makes the session's rights again, after the credential or the volume's name changed.
func (s *session) renewRights(old *rights) error {
	again := *old
	if err := again.refresh(); err != nil {
		return err
	}
	r, err := s.srv.grantTo(again, &s.vol)
	if err == nil {
		s.bind(r, old)
	}
	return err
}

// admit refuses every call once the credential has ended, also those that no view sees.
func (s *session) admit() error {
	r := s.rights.Load()
	if r.who == nil || r.delegated {
		return nil
	}
	g, err := r.who.Credential()
	if err == nil && g.User != nil && s.srv.nameOf(&s.vol) != r.volume {
		return s.renewRights(r)
	}
	return err
}

// lost acts on the end of a hold. why is nil if the session or a newer connection ended it.
func (s *session) lost(r *rights, why error) {
	if errors.Is(why, access.ErrChanged) {
		if why = s.renewRights(r); why == nil {
			s.recall("")
			s.hangUp() // the next Welcome says who the user is now
			return
		}
	}
	switch {
	case why == nil:
	case errors.Is(why, fsapi.Unauthorized):
		s.recall(why.Error())
		s.srv.end(s, 0)
		s.srv.o.Log.Info("a mount was ended: its credential was revoked", "host", s.rec.Host, "dir", s.rec.Dir, "err", why)
	default: // this server cannot tell: the client asks again, perhaps another one
		s.hangUp()
	}
}

// noticeWait is how long a client without leases has to confirm a recall.
const noticeWait = time.Second

// recall returns when the client has dropped its caches, or its leases have expired. revoked is
// message.Changes.Revoked.
func (s *session) recall(revoked string) {
	var until time.Time
	if s.silent() == 0 {
		until = s.srv.o.Clock.Now().Add(noticeWait)
	}
	s.events.dropAll(revoked, until)
	s.srv.Settle(s.ctx)
}

// reopen is Keeper.Reopen within the session's rights. path is access.LastPath of the file.
func (s *session) reopen(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags, path string) (vfs.File, error) {
	if v := s.rights.Load().view; v != nil {
		return v.Reopen(ctx, s.vol.Local.Reopen, c, ino, flags, path)
	}
	return s.vol.Local.Reopen(ctx, c, ino, flags)
}

// censor takes the names out of changes that a confined client may not know of. It still hears which
// inodes changed, since it may have cached them.
func (s *session) censor(r *rights, m *message.Changes) {
	list, own := m.List, m.Own
	m.List, m.Own = nil, nil
	for n, c := range list {
		told := []fsapi.Change{c}
		if !own[n] {
			told = s.visible(r, c)
		}
		for _, c := range told {
			m.List, m.Own = append(m.List, c), append(m.Own, own[n])
		}
	}
}

// visible is what a confined client is told of somebody else's change.
func (s *session) visible(r *rights, c fsapi.Change) (told []fsapi.Change) {
	everything := []fsapi.Change{{Kind: fsapi.ChangeUnknown, Volume: c.Volume}}
	if c.Dir == 0 {
		if c.Type == fsapi.TypeDirectory && r.grant.User != nil && s.nearRoot(c.Ino) { // perhaps a bucket's policy
			return everything
		}
		return []fsapi.Change{c}
	}
	to := r.view.Sees(s.ctx, c.Dir, c.Name, c.Type)
	from := c.Kind == fsapi.ChangeRename && r.view.Sees(s.ctx, c.FromDir, c.From, c.Type)
	switch {
	case to && (from || c.Kind != fsapi.ChangeRename):
		return []fsapi.Change{c}
	case from && c.Type == fsapi.TypeDirectory: // with all that the client knows below it
		return everything
	case from:
		told = append(told, fsapi.Change{Kind: fsapi.ChangeRemove, Volume: c.Volume, Ino: c.Ino, Dir: c.FromDir, Name: c.From, Type: c.Type, Door: c.Door})
	case to:
		told = append(told, fsapi.Change{Kind: fsapi.ChangeCreate, Volume: c.Volume, Ino: c.Ino, Dir: c.Dir, Name: c.Name, Type: c.Type, Door: c.Door})
	}
	for _, ino := range [...]fsapi.Ino{c.Ino, c.Dir, c.FromDir} {
		if ino != 0 {
			told = append(told, fsapi.Change{Kind: fsapi.ChangeAttr, Volume: c.Volume, Ino: ino, Door: c.Door})
		}
	}
	return told
}

// nearRoot reports whether a directory is the root or in it, where buckets are.
func (s *session) nearRoot(ino fsapi.Ino) bool {
	up, _, err := s.vol.FS.Parent(s.ctx, ino)
	return err == nil && (up == 0 || up == fsapi.RootIno)
}
