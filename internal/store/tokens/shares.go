package tokens

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"log/slog"
	slashpath "path"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/share"
	"github.com/strakefs/strake/internal/door/thumbnail"
	"github.com/strakefs/strake/internal/vfs"
)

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
	// File is set if the target is a file. The link follows a replacement under that name: see sharefollow.go.
	File *fileName `json:"file,omitempty"`
	// Origin is the access.Grant.Origin of the creator, and Issuer their credential. The link ends when either is revoked.
	Origin string     `json:"origin,omitempty"`
	Issuer iam.Issuer `json:"issuer,omitempty"`
	// Through lists the shared folders through which a member had access to the target. It is empty if their
	// own rights were enough. The link uses no other share, and ends when all of these have ended.
	Through []iam.ShareID `json:"through,omitempty"`
	// Member is true if the creator was not an administrator. The link is then limited to that user's rights.
	Member   bool              `json:"member,omitempty"`
	Password *iam.PasswordHash `json:"password,omitempty"`
	// Uploads is replaced, never changed in place.
	Uploads *api.ShareUploads `json:"uploads,omitempty"`

	legacy bool // it is in legacySetting, and has neither File, Issuer nor Through
}

// guarded reports whether the link has a limit that earlier releases do not know.
func (r *shareRecord) guarded() bool { return r.Member || r.Password != nil || r.Uploads != nil }

// shareHash returns the SHA-256 of a link's secret. A guarded link is hashed with a prefix, so that a release
// that would ignore its limits cannot find it. If such a release rewrites the record without the limits, no
// release finds it. A client cannot supply the prefix itself, because the secret in a URL ends at the first
// slash.
func shareHash(secret string, guarded bool) []byte {
	if guarded {
		secret = "guarded/" + secret
	}
	h := sha256.Sum256([]byte(secret))
	return h[:]
}

// Shares holds the share links: secret URLs that give access to one file or directory without an account. (An
// iam.Share, in contrast, gives a folder to a user.) Every use revalidates the creator's credential, so a link
// never outlives it. Shares is safe for concurrent use.
type Shares struct {
	shareStore
	o      *Options
	tokens *Table
	saves  saveTracker
	groups atomic.Pointer[groupSaves] // nil before FollowGroups

	// checking is a semaphore that allows one password check at a time. That leaves the hasher free for
	// sign-ins, and lets the guard refuse a burst of guesses once the first ones have failed.
	checking chan struct{}

	mu        sync.Mutex
	receiving map[string]*uploadUse // of links with uploads in progress, by id; guarded by mu
}

// OpenShares reads the share links from the metadata. A link ends with the credential that created it.
func OpenShares(ctx context.Context, t *Table, feed Feed) (*Shares, error) {
	s := &Shares{
		o: &t.o, tokens: t, checking: make(chan struct{}, 1), receiving: map[string]*uploadUse{},
		shareStore: shareStore{meta: t.o.Meta, changed: make(chan struct{}, 1)},
		saves:      saveTracker{feed: feed, seen: feed.Last(), pending: map[dentry]*pendingSave{}},
	}
	return s, s.Load(ctx)
}

func (s *Shares) expired(r *shareRecord) bool { return !s.o.Clock.Now().Before(r.Expires) }

// ended reports whether a link can never work again.
func (s *Shares) ended(r *shareRecord) bool {
	users := s.o.Users
	_, issued := users.Issuers().Chain(r.Issuer)
	_, owned := users.Issuers().Chain(iam.Issuer(r.Origin))
	received := func(id iam.ShareID) bool {
		return users.Shares().Receives(iam.OriginName(r.Origin), id, r.Uploads != nil)
	}
	over := !s.o.Ages.Or(s.o.Clock)().Earliest().Before(r.Expires)
	return over || !issued || !owned || len(r.Through) > 0 && !slices.ContainsFunc(r.Through, received)
}

// uses reports whether a member's link may use the rights of a share. A later share must not revive the link.
func (r *shareRecord) uses(sh *iam.Share) bool {
	if r.legacy {
		return !r.Created.Before(sh.Created)
	}
	return slices.Contains(r.Through, sh.ID())
}

// Door returns the HTTP frontend that serves the links.
func (s *Shares) Door(thumbnails *thumbnail.Maker, log *slog.Logger) *share.Door {
	return share.New(share.Options{Find: s.find, Access: s.o.Access, Thumbnails: thumbnails, Clock: s.o.Clock, Log: log})
}

var errNoShare = fsapi.Errorf(fsapi.NotExist, "there is no such link, or it has expired")

// find returns the link for a secret, or fsapi.NotExist if it is unknown or expired.
func (s *Shares) find(ctx context.Context, secret string) (share.Link, error) {
	plain, guarded, list := shareHash(secret, false), shareHash(secret, true), s.all()
	i := slices.IndexFunc(list, func(r *shareRecord) bool {
		if r.guarded() {
			return bytes.Equal(r.Hash, guarded)
		}
		return bytes.Equal(r.Hash, plain)
	})
	if i < 0 {
		return share.Link{}, errNoShare
	}
	r, _, err := s.locate(ctx, list[i])
	if err != nil {
		return share.Link{}, err
	}
	credential, err := s.credential(r)
	volume := s.o.Volumes.NameOf(r.VolumeID)
	if err != nil || volume == "" {
		return share.Link{}, cmp.Or(err, errNoShare)
	}
	link := share.Link{ID: r.ID, Volume: volume, Path: r.Path, Ino: r.Ino, Expires: r.Expires, Credential: credential, Uploads: r.Uploads}
	if r.Uploads != nil {
		link.Admit = func() (share.Ticket, error) { return s.admit(r.ID) }
	}
	if r.Password != nil {
		link.Password = s.password(r)
	}
	return link, nil
}

// locate returns the current record of a link and the path of its target. The path is "" if the target is in a
// snapshot or may have been deleted. locate returns fsapi.NotExist if the link has expired, or if its target
// has moved to where the link does not apply.
func (s *Shares) locate(ctx context.Context, r *shareRecord) (*shareRecord, string, error) {
	var tried fsapi.Ino
	for r.File != nil { // retry if the file is replaced between catchUp and the lookup
		_ = s.groups.Load().catchUp(ctx, r.VolumeID, false) // the lookup waits for a group that is down
		err := s.catchUp(ctx)
		if r = s.byID(r.ID); err != nil || r == nil || r.Ino == tried {
			return nil, "", cmp.Or(err, errNoShare)
		}
		if found, path, err := s.locateRecord(ctx, r); !errors.Is(err, fsapi.NotExist) {
			return found, path, err
		}
		tried = r.Ino
	}
	return s.locateRecord(ctx, r)
}

// locateRecord implements locate for a record that is up to date.
func (s *Shares) locateRecord(ctx context.Context, r *shareRecord) (_ *shareRecord, path string, err error) {
	if s.expired(r) {
		return nil, "", errNoShare
	}
	if r, err = s.bind(ctx, r); err != nil {
		return nil, "", err
	}
	fs, err := s.o.Volumes.Numbered(r.VolumeID)
	if err != nil {
		return nil, "", err
	}
	if path, err = r.currentPath(ctx, fs); errors.Is(err, fsapi.NotExist) && r.File == nil {
		return r, "", nil
	}
	if err == nil {
		err = s.checkLocation(ctx, r, path)
	}
	return r, path, err
}

// currentPath returns the path of the link's target, or fsapi.NotExist. Among a file's hard links it prefers
// the one that the link follows.
func (r *shareRecord) currentPath(ctx context.Context, fs vfs.FS) (string, error) {
	if f := r.File; f != nil {
		a, err := fs.Lookup(ctx, fsapi.Root, f.Dir, string(f.Name))
		switch {
		case err == nil && a.Ino == r.Ino:
			dir, err := access.DirPath(ctx, fs, f.Dir)
			return slashpath.Join(dir, string(f.Name)), err
		case err != nil && !errors.Is(err, fsapi.NotExist) && !errors.Is(err, fsapi.Stale):
			return "", err
		case f.Removed:
			return "", errNoShare
		}
	} else if ino, _ := share.Bind(ctx, fs, r.Path); ino == r.Ino && ino < fsapi.FirstVirtualIno {
		return r.Path, nil
	}
	return access.DirPath(ctx, fs, r.Ino) // renamed, but the feed has not reported it
}

// checkLocation fails if the target has moved into another user's private folder, or out of the shares that the
// link uses.
func (s *Shares) checkLocation(ctx context.Context, r *shareRecord, path string) error {
	c, volume := s.o.Access, s.o.Volumes.NameOf(r.VolumeID)
	is := c.Folder(volume, path)
	if len(r.Through) == 0 {
		if volume == s.o.DefaultVolume && c.Intrudes(c.Folder(volume, r.Path), is, iam.OriginName(r.Origin)) {
			return errNoShare
		}
		return nil
	}
	for _, sh := range s.o.Users.Shares().All() {
		if !r.uses(&sh) {
			continue
		}
		if f, ok, err := c.SharedFolder(ctx, &sh); err != nil || ok && f.Contains(is) {
			return err
		}
	}
	return errNoShare
}

// credential returns the credential with which a link is served, or fsapi.Unauthorized if the link does not
// work now. A member's link has the member's current rights. An administrator's link works only while they are
// one.
func (s *Shares) credential(r *shareRecord) (access.Credential, error) {
	creator, err := s.tokens.ByOrigin(r.Origin)
	if err != nil {
		return nil, err
	}
	type cachedGrant struct { // the last result, valid while list and creator are unchanged
		list    *[]*shareRecord
		creator *access.Grant
		record  *shareRecord
		grant   *access.Grant
	}
	var last atomic.Pointer[cachedGrant]
	credential := func() (*access.Grant, error) {
		m, err := creator()
		if err != nil {
			return nil, err
		}
		a := last.Load()
		if list := s.list.Load(); a == nil || a.list != list || a.creator != m {
			a = &cachedGrant{list, m, s.byID(r.ID), r.grant(m)}
			if a.record != nil && s.ended(a.record) {
				a.record = nil
			}
			last.Store(a)
		}
		if a.record == nil || !s.works(a.record, m) {
			return nil, fsapi.Errorf(fsapi.Unauthorized, "the link %s has ended", r.ID)
		}
		return a.grant, nil
	}
	_, err = credential()
	return credential, err
}

// works reports whether the creator's grant and credential allow a link now.
func (s *Shares) works(r *shareRecord, creator *access.Grant) bool {
	if r.VolumeID != 0 && s.o.Volumes.NameOf(r.VolumeID) == "" { // also ends a transfer that is under way
		return false
	}
	return !s.expired(r) && (creator.User == nil || r.Member || creator.Administers()) && s.o.Users.Issuers().Check(r.Issuer, iam.OriginName(r.Origin)) == nil
}

// grant returns the rights of a link, given the grant of its creator.
func (r *shareRecord) grant(creator *access.Grant) *access.Grant {
	switch {
	case r.Member:
		return &access.Grant{User: creator.User.Only(r.uses), Dir: r.Ino}
	case r.Uploads != nil:
		return &access.Grant{Role: access.RoleWrite, Dir: r.Ino}
	}
	return &access.Grant{Role: access.RoleRead, Dir: r.Ino}
}

// bind resolves a link that has only a path, and stores the inode. A link whose path does not exist is
// dropped, so that it never exposes a file created there later.
func (s *Shares) bind(ctx context.Context, old *shareRecord) (*shareRecord, error) {
	if old.Ino != 0 {
		return old, nil
	}
	r := new(*old)
	fs, _, lookupErr := s.o.Volumes.Volume(r.Volume)
	if lookupErr == nil {
		r.VolumeID, lookupErr = s.o.Volumes.Number(r.Volume)
	}
	if lookupErr == nil {
		r.Ino, lookupErr = share.Bind(ctx, fs, r.Path)
	}
	if lookupErr != nil && !errors.Is(lookupErr, fsapi.NotExist) || s.o.Follower { // a follower stores nothing
		return r, lookupErr
	}
	var store func(*shareRecord)
	if lookupErr == nil {
		store = func(next *shareRecord) { next.VolumeID, next.Ino = r.VolumeID, r.Ino }
	}
	if _, err := s.change(ctx, func(o *shareRecord) bool { return o.ID == r.ID && o.Ino == 0 }, store); err != nil {
		s.o.Log.Warn("cannot store the inode of a share link", "link", r.ID, "err", err) // it works all the same
	} else if now := s.byID(r.ID); now != nil { // another request may have been first
		return now, nil
	}
	return r, lookupErr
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
