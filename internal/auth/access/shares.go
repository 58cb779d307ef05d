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

// A share is bound to its folder, and policies go by paths. So each decision that needs a share asks the volume where
// the folder is. No record changes at a rename, and no node can be late to learn of one.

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

// locate is who with the shared folders where they are now. A nil locator finds none.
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

// locateAt is who with the shared folders where they were at a time; zero is now.
func (l *locator) locateAt(who *iam.Identity, t time.Time) (*iam.Identity, error) {
	return who.Locate(func(sh *iam.Share) (iam.Folder, bool, error) { return l.folder(sh, t) })
}

// folder is where the folder of a bound share is, or was at a time. ok is false if it gives nothing there.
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

// follows reports whether a share holds for its folder at a new place in the default volume.
func (c *Checker) follows(sh *iam.Share, f iam.Folder) bool {
	if c.users == nil || f == (iam.Folder{Bucket: iam.HomeBucket}) {
		return false
	}
	maker := sh.By
	if chain, _ := c.users.Issuers().Chain(sh.Issuer); maker == "" && len(chain) > 0 {
		maker = chain[0].User
	}
	if by, err := c.users.Identity(sh.By); err == nil { // else recipients would be shown the way to a folder that they cannot use
		if _, possible := by.Own().Reaches(f.Bucket+"/"+f.Prefix(), nil); !possible {
			return false
		}
	}
	return !c.Intrudes(sh.Folder, f, maker)
}

// Folder is a path in a volume as shares name it.
func (c *Checker) Folder(volume, path string) iam.Folder {
	return iam.Folder(c.Place(volume, path, true))
}

// Intrudes reports whether a share or link that a user made for was, in the default volume, would reach into somebody
// else's private folder by following its target to is.
func (c *Checker) Intrudes(was, is iam.Folder, maker string) bool {
	name, _, _ := strings.Cut(is.Key, "/")
	home := iam.Folder{Bucket: iam.HomeBucket, Key: name}
	return c.users != nil && home.Holds(is) && !home.Holds(was) && name != maker && iam.HasHome(c.users, name)
}

// SharedFolder is where the folder of a share is now. ok is false if the share gives nothing: its folder was
// taken where the share does not follow, or it was deleted, and f is zero. A share of an earlier release is always at its path.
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

// Locate is who with the shared folders of the bucket's volume where they are now, for iam.Identity.May.
func (b *Bucket) Locate(who *iam.Identity) (*iam.Identity, error) { return b.folders.locate(who) }

// AsOf is who for a noncurrent version: with the shares of the time when it was superseded, where their folders were.
func (b *Bucket) AsOf(who *iam.Identity, version *fsapi.Attr) (*iam.Identity, error) {
	l := b.folders
	if l == nil {
		return who.Own(), nil
	}
	t, err := supersededAt(l.ctx, l.fs, version)
	if err != nil {
		return nil, err
	}
	then, _ := who.AsOf(t) // a policy for a bucket's versions also gives those from before its user
	return l.locateAt(then, t)
}

// Keeps reports whether the directory at a key must stay without files: it is a private folder, which would lose its mode,
// or a share would end with it.
func (b *Bucket) Keeps(key string, dir *fsapi.Attr) bool {
	c := b.checker
	if c == nil || c.users == nil {
		return false
	}
	return b.Name == iam.HomeBucket && c.isDefault(b.Volume) && iam.HasHome(c.users, key) || c.users.Shares().BoundTo(dir.Ino, dir.Btime)
}

// MovesShare reports whether a directory is, or lies above, a folder that is shared with the principal. It says yes
// if it cannot tell.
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
