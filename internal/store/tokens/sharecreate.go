package tokens

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"path"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/door/share"
	"github.com/strakefs/strake/internal/vfs"
)

// Default limits of a link that accepts uploads.
const (
	defaultUploadBytes = 10 << 30
	defaultUploadFiles = 1000
)

// Bounds of a link's password, in characters. It is a second secret beside the link, and may be short.
const minLinkPassword, maxLinkPassword = 4, 256

// Create creates a link for the principal of ctx. Only the result has its secret.
func (s *Shares) Create(ctx context.Context, req api.ShareCreate) (api.Share, error) {
	r, err := s.newRecord(&req)
	if err != nil {
		return api.Share{}, err
	}
	who := rest.PrincipalOf(ctx)
	creator, err := who.Credential()
	if err != nil {
		return api.Share{}, err
	}
	if r.Origin, r.Issuer, r.Member = creator.Origin, creator.Issuer, isMember(creator); s.ended(r) {
		return api.Share{}, fsapi.Errorf(fsapi.Access,
			"you signed in through another service, with an app password for files, or with a key that has its own policy, "+
				"and none of these makes links: sign in with a password, or ask an administrator")
	}
	if err := s.resolveTarget(ctx, who, &req, r); err != nil {
		return api.Share{}, err
	}
	if req.Password != "" {
		hash, err := s.o.Users.Hasher().Hash(ctx, req.Password)
		if err != nil {
			return api.Share{}, err
		}
		r.Password = &hash
	}
	secret := rand.Text()
	r.Hash = shareHash(secret, r.guarded())
	if err := s.add(ctx, r); err != nil {
		return api.Share{}, err
	}
	out := r.describe()
	if out.Link = share.Prefix + secret; r.Uploads != nil {
		out.Link += "/" // curl -T appends the file's name only then
	}
	return out, nil
}

// newRecord validates the expiry, password and limits of a request, and returns a record without a target.
func (s *Shares) newRecord(req *api.ShareCreate) (*shareRecord, error) {
	r := &shareRecord{ID: strings.ToLower(rand.Text()[:8]), Created: s.o.Clock.Now(), Expires: req.Expires}
	refuse := func(field, format string, args ...any) (*shareRecord, error) {
		return nil, fsapi.InField(field, fsapi.Errorf(fsapi.Invalid, format, args...))
	}
	lifetime, chars, uploads := r.Expires.Sub(r.Created), utf8.RuneCountInString(req.Password), req.Upload || req.UploadOnly
	switch {
	case req.Expires.IsZero():
		return refuse("expires", "expires is missing: give the time at which the link ends")
	case lifetime <= 0 || lifetime > maxShareAge:
		return refuse("expires", "the link would work until %s: want a time within a year from now", req.Expires.Format(time.RFC3339))
	case chars != 0 && (chars < minLinkPassword || chars > maxLinkPassword):
		return refuse("password", "the password of a link has %d to %d characters", minLinkPassword, maxLinkPassword)
	case req.MaxBytes < 0:
		return refuse("max_bytes", "the size limit is negative: give a size such as 2GiB")
	case req.MaxFiles < 0:
		return refuse("max_files", "the limit of files is negative: give a number such as 100")
	case !uploads && (req.MaxBytes != 0 || req.MaxFiles != 0):
		return refuse("upload", "limits are for a link that accepts uploads: add --upload or --upload-only")
	case uploads:
		r.Uploads = &api.ShareUploads{
			UploadOnly: req.UploadOnly, MaxBytes: cmp.Or(req.MaxBytes, defaultUploadBytes),
			MaxFiles: cmp.Or(req.MaxFiles, defaultUploadFiles),
		}
	}
	return r, nil
}

// resolveTarget looks up the target of a new link with its creator's rights, and records it in r.
func (s *Shares) resolveTarget(ctx context.Context, who *access.Principal, req *api.ShareCreate, r *shareRecord) error {
	fs, err := s.o.Access.Open(who, req.Volume)
	if err != nil {
		return err
	}
	if r.VolumeID, err = s.o.Volumes.Number(req.Volume); err != nil {
		return err
	}
	a, err := vfs.Walk(ctx, fs, fsapi.Root, req.Path, true)
	if err != nil {
		return err
	}
	dir := a.Type == fsapi.TypeDirectory
	r.Volume, r.Path, r.Ino = fs.Volume(), req.Path, a.Ino
	if real, err := vfs.PathOf(ctx, fs, a.Ino); err == nil && a.Nlink < 2 || dir { // else another hard link may be meant
		r.Path = cmp.Or(real, r.Path)
	}
	switch {
	case a.Type != fsapi.TypeRegular && !dir:
		return fsapi.Errorf(fsapi.Invalid, "%s is neither a file nor a directory", req.Path)
	case httpdoor.IsVirtual(a.Ino):
		return fsapi.Errorf(fsapi.Invalid, "%s belongs to Strake itself: only users' files and directories, and their snapshots, can be shared", req.Path)
	case strings.Contains(r.Path, "/"+vfs.S3Prefix) || a.Nlink == 0:
		return fsapi.Errorf(fsapi.Invalid, "%s is deleted, or an old version: restore it, and share that", req.Path)
	case r.Uploads != nil && (!dir || a.Ino >= fsapi.FirstSnapshotIno):
		return fsapi.InField("upload", fsapi.Errorf(fsapi.Invalid, "%s cannot take uploads: name a directory outside of snapshots", req.Path))
	case !dir && a.Ino < fsapi.FirstSnapshotIno:
		r.File, err = nameOf(ctx, fs, r.Path, a.Ino)
	}
	if err == nil && r.Member {
		return s.findShares(ctx, who, r, dir)
	}
	return err
}

// nameOf returns the directory entry of the file at a path. If the path ends in a symbolic link, it returns any
// entry of the file.
func nameOf(ctx context.Context, fs vfs.FS, at string, ino fsapi.Ino) (*fileName, error) {
	parent, name := path.Split(at)
	if dir, err := vfs.Walk(ctx, fs, fsapi.Root, parent, true); err == nil {
		if a, err := fs.Lookup(ctx, fsapi.Root, dir.Ino, name); err == nil && a.Ino == ino {
			return &fileName{Dir: dir.Ino, Name: []byte(name)}, nil
		}
	}
	dir, name, err := fs.Parent(ctx, ino)
	return &fileName{Dir: dir, Name: []byte(name)}, err
}

// findShares checks that a member may create the link. If their own rights are not enough, it sets r.Through to
// the shares that are, or returns the error of mayOffer.
func (s *Shares) findShares(ctx context.Context, who *access.Principal, r *shareRecord, dir bool) error {
	g, err := who.Credential()
	if err != nil || g.User == nil { // they have become an administrator meanwhile
		return cmp.Or(err, fsapi.Errorf(fsapi.Conflict, "your rights have just changed: try again"))
	}
	try := func(id iam.ShareID) error {
		user := g.User.Only(func(sh *iam.Share) bool { return sh.ID() == id })
		fs, err := s.o.Access.Open(&access.Principal{Credential: access.Fixed(access.Grant{User: user}), Conditions: who.Conditions}, r.Volume)
		if err != nil {
			return err
		}
		return mayOffer(ctx, fs, r, dir)
	}
	refusal := try("")
	if !errors.Is(refusal, fsapi.Access) {
		return refusal
	}
	for _, sh := range g.User.Shared() {
		if err := try(sh.ID()); err == nil {
			r.Through, refusal = append(r.Through, sh.ID()), nil
		} else if !errors.Is(err, fsapi.Access) {
			return err
		}
	}
	return refusal
}

// mayOffer refuses a member's link that would not work now. The view checks each use again.
func mayOffer(ctx context.Context, fs *access.View, r *shareRecord, dir bool) (err error) {
	if r.Uploads != nil {
		if err = fs.May(ctx, r.Path+"/upload", false, access.PutObject); errors.Is(err, fsapi.Access) {
			return fsapi.InField("upload", fsapi.Errorf(fsapi.Access, "you may not add files to %s, so your link cannot accept uploads", r.Path))
		}
		if err != nil || r.Uploads.UploadOnly {
			return err
		}
	}
	action := access.GetObject
	if dir {
		action = access.ListBucket
	}
	if err = fs.May(ctx, r.Path, dir, action); errors.Is(err, fsapi.Access) {
		return fsapi.Errorf(fsapi.Access, "you may not read %s, so you cannot make a link to it", r.Path)
	}
	return err
}

// add stores a new link durably.
func (s *Shares) add(ctx context.Context, r *shareRecord) error {
	err := errors.Join(s.Prune(ctx), s.catchUp(ctx)) // earlier changes must not retarget the new link
	if err == nil && r.File != nil {
		err = s.groups.Load().catchUp(ctx, r.VolumeID, true)
	}
	if err != nil {
		return err
	}
	s.changing.Lock()
	defer s.changing.Unlock()
	list, own := s.all(), 0
	for _, other := range list {
		if other.Origin == r.Origin {
			own++
		}
	}
	switch {
	case len(list) >= maxShares:
		return fsapi.Errorf(fsapi.NoSpace, "there are %d links already: delete some with 'strake link remove'", maxShares)
	case r.Member && own >= maxMemberShares:
		return fsapi.Errorf(fsapi.NoSpace, "you have %d links already: delete some with 'strake link remove'", own)
	}
	return s.replace(ctx, nil, r)
}

// password returns the password check for a link. Wrong attempts count against the client's address, as at
// sign-in, and also against the link, so that guessing from many addresses gains nothing.
func (s *Shares) password(r *shareRecord) *share.Password {
	users, link := s.o.Users, "link "+r.ID
	check := func(ctx context.Context, from, password string) error {
		select {
		case s.checking <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
		guard, byAddress := users.Guard(), iam.Attempt{From: from, Name: link, Secret: password}
		byLink := iam.Attempt{From: link, Name: link, Secret: password}
		ok, err := false, cmp.Or(guard.Admit(byAddress), guard.Admit(byLink))
		if err == nil && !guard.Repeats(byAddress) {
			ok, err = users.Hasher().Verify(ctx, *r.Password, password)
		}
		<-s.checking
		if ok || err != nil {
			return err
		}
		var both sync.WaitGroup // the delays overlap
		defer both.Wait()
		both.Go(func() { _ = guard.Failed(ctx, byLink, nil) })
		return guard.Failed(ctx, byAddress, fsapi.Errorf(fsapi.Unauthorized, "wrong password for the link %s", r.ID))
	}
	return &share.Password{Check: check, Key: r.Password.Sum}
}
