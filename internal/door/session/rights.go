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

// localCredentialID is record.CredentialID of a session that the administrator began on the local socket.
const localCredentialID = "local"

// rights are a session's permissions, from the credential of its newest connection. They are immutable, and are
// replaced as a whole. All access with a credential, also through open handles, goes through view.
type rights struct {
	client       Client
	credentialID string            // see record.CredentialID
	principal    *access.Principal // nil: the administrator, or another node
	grant        *access.Grant     // of principal, when the rights were made
	forwarded    bool              // principal is from message.Hello.ForwardedRights
	confined     bool              // limited to a user's rights, or to a directory
	unprivileged bool              // it does not administer the server
	volume       string            // as policies name it

	view      *access.View       // nil without a principal
	fs        vfs.FS             // view, or else the volume
	stopWatch context.CancelFunc // stops watching for revocation; nil: not watched
}

// identifyClient returns the rights of a connection, not yet bound to a volume.
func identifyClient(hello *message.Hello, client Client) (r rights, err error) {
	r = rights{client: client, principal: client.Principal}
	if r.principal == nil && hello.ForwardedRights != nil {
		if r.principal, r.volume, err = access.Delegated(hello.ForwardedRights); err != nil {
			return r, err
		}
		r.forwarded = true
	}
	if r.principal != nil {
		err = r.refresh()
		return r, err
	}
	if hello.RightsPreserved {
		r.credentialID = localCredentialID
	}
	return r, nil
}

// refresh reloads the credential's grant.
func (r *rights) refresh() (err error) {
	if r.grant, err = r.principal.Credential(); err != nil {
		return err
	}
	r.credentialID, r.confined, r.unprivileged = r.grant.Origin, r.grant.Confined(), !r.grant.Administers()
	if u := r.grant.User; u != nil {
		r.credentialID += "/" + u.Key
	}
	return nil
}

// isDevice reports whether the credential belongs to one paired device.
func (r *rights) isDevice() bool { return r.accessKeyID() != "" && r.grant.User.IsDevice }

func (r *rights) accessKeyID() string {
	if r.grant == nil || r.grant.User == nil {
		return ""
	}
	return r.grant.User.Key
}

// mayResume refuses a session that another credential began. Older servers and clients record no credential, and
// support no confined ones.
func (r *rights) mayResume(credentialID string, confined, readOnly bool) error {
	unknown := (credentialID == "" || r.credentialID == "") && !confined && !r.confined
	if readOnly != r.client.ReadOnly || credentialID != r.credentialID && !unknown {
		return fsapi.Errorf(fsapi.Access, "the session was begun with other rights: unmount, and mount again")
	}
	return nil
}

func (srv *Server) currentName(vol *Volume) string {
	if srv.o.VolumeName != nil {
		if name := srv.o.VolumeName(vol.ID); name != "" {
			return name
		}
	}
	return vol.Name
}

// rightsForVolume binds rights to a volume. It returns fsapi.Access if they exclude it.
func (srv *Server) rightsForVolume(r rights, vol *Volume) (*rights, error) {
	r.fs, r.stopWatch = vol.FS, nil
	switch {
	case r.principal == nil:
		return &r, nil
	case r.forwarded:
		r.view = access.StandaloneView(r.principal, vol.FS, r.volume)
	case r.grant.Within != nil:
		if err := r.grant.Within(srv.currentName(vol)); err != nil {
			return nil, err
		}
		r.view = srv.o.Access.SessionView(withoutVolumeList(r.principal), vol.FS, srv.currentName(vol))
	default:
		r.volume = srv.currentName(vol)
		r.view = srv.o.Access.SessionView(r.principal, vol.FS, r.volume)
	}
	access.ShowSnapshots(r.view, vol.Local)
	r.fs = r.view
	return &r, nil
}

// withoutVolumeList removes a token's list of volumes, once that is checked. The list never changes, but a mounted
// volume may be renamed.
func withoutVolumeList(principal *access.Principal) *access.Principal {
	return &access.Principal{Conditions: principal.Conditions, Credential: func() (*access.Grant, error) {
		g, err := principal.Credential()
		if err != nil {
			return nil, err
		}
		all := *g
		all.Within = nil
		return &all, nil
	}}
}

// fs returns the volume, restricted to the client's rights.
func (s *session) fs() vfs.FS { return s.rights.Load().fs }

// setRights applies r to the session and its open handles, and watches the credential for revocation. If old is not
// nil, it is a compare-and-swap.
func (s *session) setRights(r, old *rights) {
	var watch context.Context
	var done func()
	if r.principal != nil && !r.forwarded {
		watch, r.stopWatch = context.WithCancel(s.ctx)
		watch, done = s.srv.o.Access.HoldAsIs(watch, r.principal, r.grant, r.volume, func() string { return s.srv.currentName(&s.vol) })
	}
	s.mu.Lock()
	if old == nil || s.rights.Load() == old {
		old = s.rights.Swap(r)
		for handle, f := range s.files {
			s.files[handle] = f.withView(r.view)
		}
		for handle, d := range s.dirs {
			s.dirs[handle] = dir{access.AdoptDir(r.view, d.Dir, d.ino), d.ino}
		}
	} else {
		old = r
	}
	s.mu.Unlock()
	if watch != nil {
		context.AfterFunc(watch, func() {
			defer done()
			s.onCredentialChange(r, access.Revoked(watch))
		})
	}
	if old.stopWatch != nil {
		old.stopWatch()
	}
}

// renewRights makes the session's rights again, after the credential or the volume's name changed.
func (s *session) renewRights(old *rights) error {
	renewed := *old
	if err := renewed.refresh(); err != nil {
		return err
	}
	r, err := s.srv.rightsForVolume(renewed, &s.vol)
	if err == nil {
		s.setRights(r, old)
	}
	return err
}

// checkCredential fails once the credential is revoked or expired. It covers the calls that bypass the view, too.
func (s *session) checkCredential() error {
	r := s.rights.Load()
	if r.principal == nil || r.forwarded {
		return nil
	}
	g, err := r.principal.Credential()
	if err == nil && g.User != nil && s.srv.currentName(&s.vol) != r.volume {
		return s.renewRights(r)
	}
	return err
}

// onCredentialChange renews the rights or ends the session. cause is nil if the watch was only cancelled.
func (s *session) onCredentialChange(r *rights, cause error) {
	if errors.Is(cause, access.ErrChanged) {
		if cause = s.renewRights(r); cause == nil {
			s.invalidateCaches("")
			s.revokeUnreachableLocks()
			s.disconnect() // the next Welcome says who the user is now
			return
		}
	}
	switch {
	case cause == nil:
	case errors.Is(cause, fsapi.Unauthorized):
		s.invalidateCaches(cause.Error())
		s.srv.endSession(s, 0)
		s.srv.o.Log.Info("a mount was ended: its credential was revoked", "host", s.rec.Host, "dir", s.rec.Dir, "err", cause)
	default: // this server cannot tell: the client asks again, perhaps another one
		s.disconnect()
	}
}

// ackTimeout is how long a client without leases has to acknowledge an invalidation.
const ackTimeout = time.Second

// invalidateCaches returns when the client has dropped its caches, or its leases have expired. revoked is
// message.Changes.RevokedReason.
func (s *session) invalidateCaches(revoked string) {
	var until time.Time
	if s.silentFor() == 0 {
		until = s.srv.o.Clock.Now().Add(ackTimeout)
	}
	s.changes.invalidateAll(revoked, until)
	s.srv.AwaitInvalidations(s.ctx)
}

// reopen is Backend.Reopen within the session's rights. path is access.LastPath of the file.
func (s *session) reopen(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags, path string) (vfs.File, error) {
	if v := s.rights.Load().view; v != nil {
		return v.Reopen(ctx, s.vol.Local.Reopen, c, ino, flags, path)
	}
	return s.vol.Local.Reopen(ctx, c, ino, flags)
}

// redactChanges removes the names that a confined client may not see. It keeps the inode numbers, which the client may
// have cached.
func (s *session) redactChanges(r *rights, m *message.Changes) {
	list, own := m.List, m.Own
	m.List, m.Own = nil, nil
	for n, c := range list {
		visible := []fsapi.Change{c}
		if !own[n] {
			visible = s.redactChange(r, c)
		}
		for _, c := range visible {
			m.List, m.Own = append(m.List, c), append(m.Own, own[n])
		}
	}
}

// redactChange returns the notices that a confined client gets for another client's change.
func (s *session) redactChange(r *rights, c fsapi.Change) (visible []fsapi.Change) {
	everything := []fsapi.Change{{Kind: fsapi.ChangeUnknown, Volume: c.Volume}}
	ctx := vfs.WithRecallMode(s.ctx, vfs.RecallExempt) // the reply to a batch waits for this
	if c.Dir == 0 {
		if c.Kind != fsapi.ChangeLeased && c.Type == fsapi.TypeDirectory && r.grant.User != nil && s.nearRoot(c.Ino) { // perhaps a bucket's policy
			return everything
		}
		return []fsapi.Change{c}
	}
	to := r.view.Sees(ctx, c.Dir, c.Name, c.Type)
	from := c.Kind == fsapi.ChangeRename && r.view.Sees(ctx, c.FromDir, c.From, c.Type)
	switch {
	case to && (from || c.Kind != fsapi.ChangeRename):
		return []fsapi.Change{c}
	case c.Type == fsapi.TypeDirectory && (from || c.Kind == fsapi.ChangeRename && r.view.MovesShare(ctx, c.Ino)): // with all that the client knows below it
		return everything
	case from:
		visible = append(visible, fsapi.Change{Kind: fsapi.ChangeRemove, Volume: c.Volume, Ino: c.Ino, Dir: c.FromDir, Name: c.From, Type: c.Type, Door: c.Door})
	case to:
		visible = append(visible, fsapi.Change{Kind: fsapi.ChangeCreate, Volume: c.Volume, Ino: c.Ino, Dir: c.Dir, Name: c.Name, Type: c.Type, Door: c.Door})
	}
	for _, ino := range [...]fsapi.Ino{c.Ino, c.Dir, c.FromDir} {
		if ino != 0 {
			visible = append(visible, fsapi.Change{Kind: fsapi.ChangeAttr, Volume: c.Volume, Ino: ino, Door: c.Door})
		}
	}
	return visible
}

// nearRoot reports whether a directory is the root or in it, where buckets are.
func (s *session) nearRoot(ino fsapi.Ino) bool {
	up, _, err := s.vol.FS.Parent(s.ctx, ino)
	return err == nil && (up == 0 || up == fsapi.RootIno)
}
