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

// Checker makes the access decisions that depend on a file's ancestors: which users may use a mount below an
// exported directory, and which nested exports apply. It is safe for concurrent use.
type Checker struct {
	volumes Volumes
	groups  *Groups

	mu       sync.Mutex
	searches lru.Cache[searchKey, struct{}] // successful checks of search permission; guarded by mu
	marks    map[fsapi.VolumeID]*marks      // guarded by mu
}

// maxSearches bounds Checker.searches.
const maxSearches = 4096

// NewChecker returns a Checker. If groups is nil, the groups that clients send are always used.
func NewChecker(volumes Volumes, groups *Groups) *Checker {
	return &Checker{volumes: volumes, groups: groups, searches: lru.Cache[searchKey, struct{}]{Limit: maxSearches}, marks: map[fsapi.VolumeID]*marks{}}
}

// Mount is a directory that a client has mounted.
type Mount struct {
	Rule   *Rule
	FS     vfs.FS // the result of Rule.Open
	Volume fsapi.VolumeID
	Root   fsapi.Ino
	Client netip.AddrPort
}

// Mount resolves a client's request to mount a clean path. x is the rule in rs that covers the path. Below the
// exported directory, the user needs search permission (fsapi.Access), and symlinks are not followed, because
// clients can create them (fsapi.NotDir).
//
// Mount also binds the export to the directory that is at its path now, even for clients that mounted an
// earlier one.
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
		if _, err = k.ensureMarks(ctx, fs, volume, []mark{{x.ID, a.Ino}}); err != nil {
			return m, a, err
		}
	}
	user := k.As(ctx, Terms{x}, who)
	for name := range strings.FieldsFuncSeq(path[from+len(exported):], func(r rune) bool { return r == '/' }) {
		c := &user
		// A squashed root mounts on behalf of the other users of its machine, whom MayUse checks later. It may
		// therefore pass any directory that some user other than root might be able to search.
		othersMaySearch := a.Uid != 0 || a.Mode&0o011 != 0
		squashedRoot := who.Uid == 0 && x.Squash == SquashRoot
		if (squashedRoot && othersMaySearch) || isClaim(path[from:]) {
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
	if !x.needsNoView(a.Ino) {
		fs, err = x.resolveView(ctx, k.volumes, fs, volume, a.Ino)
	}
	return Mount{x, fs, volume, a.Ino, client}, a, err
}

// As maps the credentials that a client sent to the effective ones. It looks up the groups if t demands that,
// and applies the squashing of each export.
func (k *Checker) As(ctx context.Context, t Terms, who fsapi.Cred) fsapi.Cred {
	if t.ManageGIDs() {
		who.Groups = k.groups.Of(ctx, who.Uid, who.Groups)
	}
	for _, x := range t {
		who = x.As(who)
	}
	return who
}

// MayUse returns fsapi.Access unless who, a result of As, may search every ancestor of the mounted directory up
// to the exported one.
//
// Without squashing, the check in Mount suffices. Root may then enter every directory, and makes one available
// to its users by mounting it, as with a bind mount. An NFSv4 server cannot distinguish such a mount from a
// chdir(2).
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
			if path, _ := vfs.PathOf(ctx, fs, m.Root); isClaim(path) { // if PathOf fails, access stays denied
				return nil
			}
			return err
		}
	}
	return nil
}

// isClaim reports whether path is the data directory of a Kubernetes PersistentVolumeClaim, which is exempt
// from the search checks. The CSI driver makes /csi unsearchable so that users cannot browse the claims, but
// mounts each claim for pods of any user, even through an export that squashes root.
func isClaim(path string) bool {
	match, _ := slashpath.Match("/csi/volumes/*/data", path) // the pattern is valid
	return match
}

// top returns the unconfined volume of a mount and its exported directory. If the export's path no longer
// resolves, it returns the mounted directory instead.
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

// parent returns the directory of an inode, or 0 for the root and for an unlinked inode.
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

// searchKey identifies a check of search permission. It includes the directory's change counter, so that a
// chmod invalidates the cached result.
type searchKey struct {
	volume fsapi.VolumeID
	dir    fsapi.Ino
	change uint64
	ids    string // the uid and all gids
}

// maySearch checks search permission on dir, and caches a success. A node caches the attributes of a directory,
// but would send each call of Access to the leader.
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
	key := searchKey{volume, dir, a.Change, string(ids)}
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
