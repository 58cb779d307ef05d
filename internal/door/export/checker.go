package export

import (
	"context"
	"encoding/binary"
	"errors"
	"net/netip"
	slashpath "path"
	"slices"
	"strings"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/lru"
	"github.com/strakefs/strake/internal/vfs"
)

// Checker decides what depends on the directories above a file: who may use a mount below an exported directory, and which
// nested exports apply. Safe for concurrent use.
type Checker struct {
	volumes Volumes
	groups  *Groups

	mu       sync.Mutex
	searches lru.Cache[search, struct{}] // that were allowed; guarded by mu
	marks    map[fsapi.VolumeID]*marks   // guarded by mu
}

// maxSearches bounds Checker.searches.
const maxSearches = 4096

// NewChecker makes a Checker. groups may be nil: the server knows nobody's groups.
func NewChecker(volumes Volumes, groups *Groups) *Checker {
	return &Checker{volumes: volumes, groups: groups, searches: lru.Cache[search, struct{}]{Limit: maxSearches}, marks: map[fsapi.VolumeID]*marks{}}
}

// Mount is a directory that a client has mounted.
type Mount struct {
	Rule   *Rule
	FS     vfs.FS // of Rule.Open
	Volume fsapi.VolumeID
	Root   fsapi.Ino
	Client netip.AddrPort
}

// Mount finds the directory at a clean path, which x of rs covers, for a client's user who mounts it. Below the exported directory
// that needs search permission (fsapi.Access), and follows no links, since clients make those (fsapi.NotDir).
//
// From then on the export is the directory that is at its path now, also for clients that mounted an earlier one.
func (k *Checker) Mount(ctx context.Context, rs Rules, x *Rule, client netip.AddrPort, who fsapi.Cred, path string) (m Mount, a fsapi.Attr, err error) {
	fs, volume, from, err := volumeOf(ctx, k.volumes, path)
	if err != nil {
		return m, a, err
	}
	exported := x.Path[min(from, len(x.Path)):]
	if a, _, err = resolve(ctx, fs, exported); err != nil {
		return m, a, err
	}
	if slices.ContainsFunc(rs, x.narrows) {
		if _, err = k.marked(ctx, fs, volume, []mark{{x.ID, a.Ino}}); err != nil {
			return m, a, err
		}
	}
	user := k.As(ctx, Terms{x}, who)
	for name := range strings.FieldsFuncSeq(path[from+len(exported):], func(r rune) bool { return r == '/' }) {
		c := &user
		// A squashed root mounts for the other users of its machine, whom MayUse checks. It gets as far as one of them might.
		if who.Uid == 0 && x.Squash == SquashRoot && (a.Uid != 0 || a.Mode&0o011 != 0) || isClaim(path[from:]) {
			c = fsapi.Root
		}
		if name, err = vfs.NormalizedName(ctx, fs, a.Ino, name); err != nil {
			return m, a, err
		}
		if a, err = fs.Lookup(ctx, c, a.Ino, name); err != nil {
			return m, a, err
		}
	}
	if a.Type != fsapi.TypeDirectory {
		return m, a, fsapi.Errorf(fsapi.NotDir, "%s is not a directory", path)
	}
	if !x.whole(a.Ino) {
		fs, err = x.lookAgain(ctx, k.volumes, fs, volume, a.Ino)
	}
	return Mount{x, fs, volume, a.Ino, client}, a, err
}

// As is the user whom a client names, under some terms.
func (k *Checker) As(ctx context.Context, t Terms, who fsapi.Cred) fsapi.Cred {
	if t.ManageGIDs() {
		who.Groups = k.groups.Of(ctx, who.Uid, who.Groups)
	}
	for _, x := range t {
		who = x.As(who)
	}
	return who
}

// MayUse is fsapi.Access unless who, a result of As, may search each directory from the exported one down to the mounted one.
//
// Without squashing, Mount has decided: a root who may enter every directory lends one to its users by mounting it, as with a
// bind mount. A server of NFSv4 cannot tell such a mount from a chdir(2).
func (k *Checker) MayUse(ctx context.Context, m *Mount, t Terms, who *fsapi.Cred) error {
	if who.Uid == 0 || !t.Squashes() {
		return nil
	}
	fs, top, err := k.top(ctx, m)
	if err != nil {
		return err
	}
	for dir := m.Root; dir != top; {
		if dir, err = parent(ctx, fs, dir); err != nil || dir == 0 {
			return err
		}
		if err := k.maySearch(ctx, fs, m.Volume, dir, who); err != nil {
			if path, _ := vfs.PathOf(ctx, fs, m.Root); isClaim(path) { // a path that is not known is no claim
				return nil
			}
			return err
		}
	}
	return nil
}

// isClaim reports whether a path in a volume is that of a Kubernetes claim. The CSI driver closes /csi so that nobody browses
// the claims, and mounts each for pods of any user, also by an export that squashes root.
func isClaim(path string) bool {
	match, _ := slashpath.Match("/csi/volumes/*/data", path) // the pattern is valid
	return match
}

// top is the whole volume of a mount, and its exported directory. That is the mounted one if the export's path leads nowhere.
func (k *Checker) top(ctx context.Context, m *Mount) (vfs.FS, fsapi.Ino, error) {
	if c, ok := m.FS.(*confined); ok {
		return c.whole, c.top, nil
	}
	if m.Rule.Path == "/" || m.Root < fsapi.FirstVirtualIno {
		return m.FS, fsapi.RootIno, nil
	}
	top, _, err := m.Rule.locate(ctx, k.volumes, m.FS)
	if top == 0 {
		top = m.Root
	}
	return m.FS, top, err
}

// parent is the directory of an inode; 0 for the root, and for an inode without a name.
func parent(ctx context.Context, fs vfs.FS, ino fsapi.Ino) (fsapi.Ino, error) {
	dir, _, err := fs.Parent(ctx, ino)
	if errors.Is(err, fsapi.NotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return dir, vfs.Interrupted(ctx)
}

// search is a user's search of one state of a directory.
type search struct {
	volume fsapi.VolumeID
	dir    fsapi.Ino
	change uint64
	ids    string // the uid and all gids
}

// maySearch is vfs.FS.Access with a cache. A node has the attributes of a directory at hand, but asks the leader for each access.
func (k *Checker) maySearch(ctx context.Context, fs vfs.FS, volume fsapi.VolumeID, dir fsapi.Ino, who *fsapi.Cred) error {
	const mayExecute = 1
	if dir >= fsapi.FirstVirtualIno && dir < fsapi.FirstSnapshotIno { // open to all
		return nil
	}
	a, err := fs.Getattr(ctx, dir)
	if err != nil {
		return err
	}
	var ids []byte
	for _, id := range slices.Concat([]uint32{who.Uid, who.Gid}, who.Groups) {
		ids = binary.BigEndian.AppendUint32(ids, id)
	}
	key := search{volume, dir, a.Change, string(ids)}
	k.mu.Lock()
	_, allowed := k.searches.Get(key)
	k.mu.Unlock()
	if allowed {
		return nil
	}
	if err := fs.Access(ctx, who, dir, mayExecute); err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.searches.Put(key, struct{}{}, 1)
	return nil
}
