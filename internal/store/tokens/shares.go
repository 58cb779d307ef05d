package tokens

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/door/share"
)

// sharesSetting is the settings record that holds the links, as JSON.
const sharesSetting = "rest.shares"

// Limits of share links.
const (
	maxShareAge = 366 * 24 * time.Hour
	maxShares   = 10_000
	// maxMemberShares keeps one user from using up maxShares.
	maxMemberShares = 500
)

// shareRecord is a stored share link. It has the hash of the secret, never the secret.
type shareRecord struct {
	ID      string    `json:"id"`
	Hash    []byte    `json:"hash"` // see shareHash
	Volume  string    `json:"volume"`
	Path    string    `json:"path"`
	Created time.Time `json:"created"`
	Expires time.Time `json:"expires"`
	// VolumeID and Ino are the link's target. Where they are missing, bind resolves Volume and Path.
	VolumeID fsapi.VolumeID `json:"volume_id,omitempty"`
	Ino      fsapi.Ino      `json:"ino,omitempty"`
	// Origin is the access.Grant.Origin of the creator. The link ends when that is revoked.
	Origin string `json:"origin,omitempty"`
	// Member says that the creator was a user who did not administer. The link has that user's rights.
	Member   bool              `json:"member,omitempty"`
	Password *iam.PasswordHash `json:"password,omitempty"`
	// Uploads is replaced, never changed in place.
	Uploads *api.ShareUploads `json:"uploads,omitempty"`
}

// guarded reports whether the link has a limit that earlier releases do not know.
func (r *shareRecord) guarded() bool { return r.Member || r.Password != nil || r.Uploads != nil }

// shareHash is the SHA-256 of a link's secret. A guarded link has another one, so that a release which does
// not know its limits does not find it. If such a release rewrites the record without them, none does.
// The slash keeps a visitor from naming that text as a secret, which ends at the first one.
func shareHash(secret string, guarded bool) []byte {
	if guarded {
		secret = "guarded/" + secret
	}
	h := sha256.Sum256([]byte(secret))
	return h[:]
}

// Shares holds the share links, which give access without an account. Safe for concurrent use.
type Shares struct {
	settingList[shareRecord]
	o      *Options
	tokens *Table

	// checking has a value while a password is checked. One at a time leaves the hasher free for sign-ins, and
	// guesses that arrive together are refused together.
	checking chan struct{}

	mu        sync.Mutex
	receiving map[string]*uploadUse // of links with uploads in progress, by id; guarded by mu
}

// OpenShares reads the share links from the metadata. A link ends with the token or user that created it.
func OpenShares(ctx context.Context, t *Table) (*Shares, error) {
	s := &Shares{
		o: &t.o, tokens: t, checking: make(chan struct{}, 1), receiving: map[string]*uploadUse{},
		settingList: settingList[shareRecord]{meta: t.o.Meta, setting: sharesSetting, what: "the links to files"},
	}
	return s, s.Load(ctx)
}

func (s *Shares) expired(r shareRecord) bool { return !s.o.Clock.Now().Before(r.Expires) }

// orphaned reports whether the creator of a link was deleted or disabled.
func (s *Shares) orphaned(r shareRecord) bool {
	_, err := s.tokens.ByOrigin(r.Origin)
	return errors.Is(err, fsapi.Unauthorized)
}

// Door serves the links.
func (s *Shares) Door(log *slog.Logger) *share.Door {
	return share.New(share.Options{Find: s.find, Access: s.o.Access, Clock: s.o.Clock, Log: log})
}

var errNoShare = fsapi.Errorf(fsapi.NotExist, "there is no such link, or it has expired")

// find returns the link for a secret, or fsapi.NotExist if it is unknown or expired.
func (s *Shares) find(ctx context.Context, secret string) (share.Link, error) {
	plain, guarded, list := shareHash(secret, false), shareHash(secret, true), s.all()
	i := slices.IndexFunc(list, func(r shareRecord) bool {
		if r.guarded() {
			return bytes.Equal(r.Hash, guarded)
		}
		return bytes.Equal(r.Hash, plain)
	})
	if i < 0 || s.expired(list[i]) {
		return share.Link{}, errNoShare
	}
	r, err := s.bind(ctx, list[i])
	if err != nil {
		return share.Link{}, err
	}
	credential, err := s.credential(&r)
	volume := s.o.Volumes.NameOf(r.VolumeID)
	if err != nil || volume == "" {
		return share.Link{}, cmp.Or(err, errNoShare)
	}
	link := share.Link{ID: r.ID, Volume: volume, Path: r.Path, Expires: r.Expires, Credential: credential, Uploads: r.Uploads}
	if r.Uploads != nil {
		link.Admit = func() (share.Ticket, error) { return s.admit(r.ID) }
	}
	if r.Password != nil {
		link.Password = s.password(&r)
	}
	return link, nil
}

// credential allows a link's target until the link ends. A member's link has the member's rights of the
// moment. That of an administrator ends when they no longer are one.
func (s *Shares) credential(r *shareRecord) (access.Credential, error) {
	creator, err := s.tokens.ByOrigin(r.Origin)
	if err != nil {
		return nil, err
	}
	g := &access.Grant{Role: access.RoleRead, Dir: r.Ino}
	if r.Uploads != nil {
		g.Role = access.RoleWrite
	}
	var seen atomic.Pointer[[]shareRecord] // the last list that contained the link
	return func() (*access.Grant, error) {
		m, err := creator()
		if err != nil {
			return nil, err
		}
		list := s.list.Load()
		there := list == seen.Load() || slices.ContainsFunc(*list, func(o shareRecord) bool { return o.ID == r.ID })
		if !there || s.expired(*r) || m.User != nil && !r.Member && !m.Administers() {
			return nil, fsapi.Errorf(fsapi.Unauthorized, "the link %s has ended", r.ID)
		}
		seen.Store(list)
		if r.Member {
			return &access.Grant{User: m.User, Dir: r.Ino}, nil
		}
		return g, nil
	}, nil
}

// bind resolves a link that has only a path, and stores the inode. A link whose path does not exist is
// dropped, so that it never exposes a file created there later.
func (s *Shares) bind(ctx context.Context, r shareRecord) (shareRecord, error) {
	if r.Ino != 0 {
		return r, nil
	}
	fs, _, found := s.o.Volumes.Volume(r.Volume)
	if found == nil {
		r.VolumeID, found = s.o.Volumes.Number(r.Volume)
	}
	if found == nil {
		r.Ino, found = share.Bind(ctx, fs, r.Path)
	}
	if found != nil && !errors.Is(found, fsapi.NotExist) || s.o.Follower { // a follower stores nothing
		return r, found
	}
	err := s.change(ctx, func(list []shareRecord) ([]shareRecord, error) {
		switch i := slices.IndexFunc(list, func(o shareRecord) bool { return o.ID == r.ID }); {
		case i < 0:
		case list[i].Ino != 0:
			r, found = list[i], nil
		case found != nil:
			list = slices.Delete(list, i, i+1)
		default:
			list[i] = r
		}
		return list, nil
	})
	if err != nil { // the link works all the same, and the next request tries again
		s.o.Log.Warn("cannot store the inode of a share link", "link", r.ID, "err", err)
	}
	return r, found
}

// BindAll binds links at startup, before their paths change further. A link whose volume is unreachable is
// bound on first use.
func (s *Shares) BindAll(ctx context.Context) error {
	for _, r := range s.all() {
		if ctx.Err() == nil && !s.expired(r) {
			_, _ = s.bind(ctx, r)
		}
	}
	return nil
}

func (r *shareRecord) describe() api.Share {
	return api.Share{
		ID: r.ID, Volume: r.Volume, Path: r.Path, Created: r.Created, Expires: r.Expires,
		User: iam.OriginName(r.Origin), Protected: r.Password != nil, Uploads: r.Uploads,
	}
}

// isMember reports whether a grant is that of a user who does not administer.
func isMember(g *access.Grant) bool { return g.User != nil && !g.Administers() }

// managed returns a test for the links that the principal of ctx may list and delete: a member's own, else all.
func managed(ctx context.Context) (func(*shareRecord) bool, error) {
	g, err := rest.PrincipalOf(ctx).Credential()
	if err != nil {
		return nil, err
	}
	member := isMember(g)
	return func(r *shareRecord) bool { return !member || r.Origin == g.Origin }, nil
}

// List returns the caller's links that still work, newest first, without their secrets.
func (s *Shares) List(ctx context.Context, _ api.Empty) (api.Shares, error) {
	out := api.Shares{Shares: []api.Share{}}
	own, err := managed(ctx)
	if err != nil {
		return out, err
	}
	for _, r := range slices.Backward(s.all()) {
		if own(&r) && !s.expired(r) && !s.orphaned(r) {
			out.Shares = append(out.Shares, r.describe())
		}
	}
	return out, nil
}

// Delete revokes a link. It returns fsapi.NotExist for an unknown ID, or that of another's link.
func (s *Shares) Delete(ctx context.Context, req api.ShareID) (api.Empty, error) {
	own, err := managed(ctx)
	if err != nil {
		return api.Empty{}, err
	}
	return api.Empty{}, s.o.Access.Revoke(ctx, func() error { return s.remove(ctx, req.ID, own) })
}

func (s *Shares) remove(ctx context.Context, id string, own func(*shareRecord) bool) error {
	err := s.change(ctx, func(list []shareRecord) ([]shareRecord, error) {
		i := slices.IndexFunc(list, func(r shareRecord) bool { return r.ID == id && own(&r) })
		if i < 0 {
			return nil, fsapi.Errorf(fsapi.NotExist, "there is no link %q: 'strake share list' names them", id)
		}
		return slices.Delete(list, i, i+1), nil
	})
	if err != nil {
		return err
	}
	return s.meta.Sync(ctx)
}
