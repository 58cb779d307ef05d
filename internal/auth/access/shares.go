package access

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A share is bound to its folder's inode, but policies match paths. Each decision that needs a share therefore
// looks up the folder's current path. A rename changes no share record, so no node can act on a stale path.

// locator finds the shared folders of one volume, for one operation. Safe for concurrent use.
type locator struct {
	ctx     context.Context
	checker *Checker
	fs      vfs.FS
	volume  string // resolved

	mu           sync.Mutex
	who, located *iam.Identity // the last argument and result of locate; guarded by mu
}

func (d *decision) locator() *locator {
	return &locator{ctx: d.ctx, checker: d.v.checker, fs: d.v.fs, volume: d.v.volume}
}

// locate returns the identity with its shares resolved to their current paths. A nil locator resolves none.
func (l *locator) locate(who *iam.Identity) (*iam.Identity, error) {
	if l == nil || !who.HasShares() {
		return who, nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.who != who {
		located, err := l.locateAt(who, time.Time{})
		if err != nil {
			return nil, err
		}
		l.who, l.located = who, located
	}
	return l.located, nil
}

// locateAt returns the identity with its shares resolved to their paths at time t, or now if t is zero.
func (l *locator) locateAt(who *iam.Identity, t time.Time) (*iam.Identity, error) {
	return who.Locate(func(sh *iam.Share) (iam.Folder, bool, error) { return l.folder(sh, t) })
}

// folder returns the location of a bound share's folder at time t, or now if t is zero. ok is false if the
// folder is gone, is in another volume, or was moved to where the share does not apply.
func (l *locator) folder(sh *iam.Share, t time.Time) (f iam.Folder, ok bool, err error) {
	c := l.checker
	if sh.Volume != l.volume && (sh.Volume != "" || !c.isDefault(l.volume)) {
		return f, false, nil
	}
	a, err := l.fs.Getattr(l.ctx, sh.Ino)
	var path string
	switch {
	case err != nil:
	case !a.Btime.Equal(sh.Btime):
		return f, false, nil
	case t.IsZero():
		path, err = DirPath(l.ctx, l.fs, sh.Ino)
	default:
		path, err = vfs.PathAt(l.ctx, l.fs, sh.Ino, t)
	}
	if errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Stale) || errors.Is(err, fsapi.NoAttr) || strings.Contains(path, "\x00") {
		return f, false, nil
	}
	if err != nil {
		return f, false, err
	}
	f = c.Folder(l.volume, path)
	return f, sh.Volume != "" || f == sh.Folder || c.follows(sh, f), nil
}

// follows reports whether a share still applies after its folder has moved to f in the default volume.
func (c *Checker) follows(sh *iam.Share, f iam.Folder) bool {
	if c.users == nil || f == (iam.Folder{Bucket: iam.HomeBucket}) {
		return false
	}
	maker := sh.By
	if chain, _ := c.users.Issuers().Chain(sh.Issuer); maker == "" && len(chain) > 0 {
		maker = chain[0].User
	}
	// If the sharer has no access there, recipients would see the ancestors of a folder that they cannot use.
	if by, err := c.users.Identity(sh.By); err == nil {
		if _, possible := by.Own().Reaches(f.Bucket+"/"+f.Prefix(), nil); !possible {
			return false
		}
	}
	return !c.Intrudes(sh.Folder, f, maker)
}

// Folder converts the path of a directory to the bucket and key by which shares name it.
func (c *Checker) Folder(volume, path string) iam.Folder {
	return iam.Folder(c.Place(volume, path, true))
}

// Intrudes reports whether the target of a share or link has moved into the private folder of a user other than
// its creator, maker. was and is are its original and current locations in the default volume.
func (c *Checker) Intrudes(was, is iam.Folder, maker string) bool {
	name, _, _ := strings.Cut(is.Key, "/")
	home := iam.Folder{Bucket: iam.HomeBucket, Key: name}
	return c.users != nil && home.Contains(is) && !home.Contains(was) && name != maker && iam.HasHome(c.users, name)
}

// SharedFolder returns the current location of a share's folder. ok is false if the folder was moved to where
// the share does not apply, or was deleted; in the latter case f is zero. A share made by an earlier release
// has no inode, and stays at its path.
func (c *Checker) SharedFolder(ctx context.Context, sh *iam.Share) (f iam.Folder, ok bool, err error) {
	if sh.Ino == 0 {
		return sh.Folder, true, nil
	}
	fs, volume, err := c.volumes.Volume(sh.Volume)
	if errors.Is(err, fsapi.NotExist) {
		return f, false, nil
	}
	if err != nil {
		return f, false, err
	}
	return (&locator{ctx: ctx, checker: c, fs: fs, volume: volume}).folder(sh, time.Time{})
}

// Locate resolves the user's shares in the bucket's volume to their current paths, as iam.Identity.May
// requires.
func (b *Bucket) Locate(who *iam.Identity) (*iam.Identity, error) { return b.folders.locate(who) }

// AsOf returns the identity with which to check a noncurrent version. It has the shares, and their paths, of
// the time when the version was superseded.
func (b *Bucket) AsOf(who *iam.Identity, version *fsapi.Attr) (*iam.Identity, error) {
	l := b.folders
	if l == nil {
		return who.Own(), nil
	}
	t, err := supersededAt(l.ctx, l.fs, version)
	if err != nil {
		return nil, err
	}
	then, _ := who.AsOf(t) // a policy that allows versions also covers those older than the user
	return l.locateAt(then, t)
}

// Keeps reports whether the directory at key must be kept when it becomes empty. Removing a private folder
// would lose its mode, and removing a shared folder would end the share.
func (b *Bucket) Keeps(key string, dir *fsapi.Attr) bool {
	c := b.checker
	if c == nil || c.users == nil {
		return false
	}
	return b.Name == iam.HomeBucket && c.isDefault(b.Volume) && iam.HasHome(c.users, key) || c.users.Shares().BoundTo(dir.Ino, dir.Btime)
}

// MovesShare reports whether dir is a folder that is shared with the principal, or an ancestor of one. It
// returns true after an error.
func (v *View) MovesShare(ctx context.Context, dir fsapi.Ino) bool {
	g, err := v.grant()
	if err != nil || g.User == nil {
		return err != nil
	}
	for _, sh := range g.User.Shared() {
		for at := sh.Ino; at != 0; {
			if at == dir {
				return true
			}
			if at, _, err = v.fs.Parent(ctx, at); unlessMissing(err) != nil {
				return true
			}
		}
	}
	return false
}
