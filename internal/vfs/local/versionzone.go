package local

import (
	"bytes"
	"context"
	"encoding/json"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// S3 versioning is a property of the namespace (enforced below the doors, D19). A versioned bucket is the root, or a top directory, whose
// BucketXattr enables it. In such a bucket these rules hold for every door:
//
//   - V1: the transaction that removes, replaces, renames or first modifies a version also preserves it in the history
//     of its key. For an HTTP request every file is a version. For a mount, files last written by a request are,
//     and most of its own saves, including all whose ids a client has got (versionsave.go).
//   - V2: only S3 changes history. Other doors can look up VersionsName, but do not list it.
//   - V3: history stays at its key. A removed or renamed directory leaves a "deleted directory" with the history, which
//     only S3 sees. A new directory of the same name inherits it.
//   - V4: a version id never stands for two contents. The id of a file that is written in place changes with each write.
//
// Operations outside such buckets only check a cached zone.

// versionedBucket holds the bucket settings that the rules need. It is immutable.
type versionedBucket struct {
	ino        fsapi.Ino
	Versioning string `json:"versioning"`
	Lock       struct {
		Mode  string `json:"mode"` // of the default retention; "": none
		Days  int    `json:"days"`
		Years int    `json:"years"`
	} `json:"lock"`
}

// mayBeBucket reports whether readBucket has anything to read.
func mayBeBucket(dir *meta.Inode) bool {
	return dir.Flags&meta.HasXattr != 0 && dir.Nlink > 0 && dir.Type == fsapi.TypeDirectory && (dir.Ino == fsapi.RootIno || dir.Parent == fsapi.RootIno)
}

// readBucket returns the zone that starts at dir, or the zero zone unless dir is a versioned bucket.
func readBucket(tx *meta.Tx, dir *meta.Inode) (zone, error) {
	if !mayBeBucket(dir) {
		return zone{}, nil
	}
	text, err := tx.Xattr(dir.Ino, vfs.BucketXattr)
	if err != nil && fsapi.KindOf(err) != fsapi.NoAttr {
		return zone{}, err
	}
	if !mentionsVersioning(text) {
		return zone{}, nil
	}
	b := &versionedBucket{ino: dir.Ino}
	if understood := json.Unmarshal(text, b) == nil; !understood || b.Versioning == "" { // S3 refuses such a bucket
		return zone{}, nil
	}
	return zone{bucket: b}, nil
}

// mentionsVersioning is a cheap test that rules out the settings of most unversioned buckets.
func mentionsVersioning(text []byte) bool { return bytes.Contains(text, []byte(`"versioning"`)) }

func (b *versionedBucket) suspended() bool { return b.Versioning != "Enabled" }

// deletedDirRdev is the Rdev of the bucket's deleted directories.
func (b *versionedBucket) deletedDirRdev() uint32 { return objectmeta.DeletedDirRdev(uint64(b.ino)) }

// zone classifies a path for versioning. The zero value is outside any versioned bucket.
type zone struct {
	bucket    *versionedBucket
	inHistory bool // at or below VersionsName
	inUpload  bool // in an unfinished S3 upload
	inTemp    bool // at or below a name with fsapi.TempPrefix
}

// child returns the zone of name in a directory of z.
func (z zone) child(name string) zone {
	if z.bucket != nil {
		z.inHistory = z.inHistory || name == vfs.VersionsName
		z.inUpload = z.inUpload || name == vfs.UploadsName || strings.HasPrefix(name, vfs.S3TempPrefix)
		z.inTemp = z.inTemp || strings.HasPrefix(name, fsapi.TempPrefix)
	}
	return z
}

// hasKeys reports whether the files of z are the current versions of keys.
func (z zone) hasKeys() bool { return z.bucket != nil && !z.inHistory && !z.inUpload }

// isDeletedDir reports whether an entry of a directory of z is a deleted directory (V3).
func (z zone) isDeletedDir(a *fsapi.Attr) bool {
	return z.bucket != nil && a.Type == fsapi.TypeDirectory && a.Rdev == z.bucket.deletedDirRdev()
}

// isHistoryEntry reports whether an entry of a directory of z holds nothing but history.
func (z zone) isHistoryEntry(e *fsapi.Dirent) bool {
	return z.hasKeys() && (e.Name == vfs.VersionsName || z.isDeletedDir(&e.Attr))
}

// defaultRetention returns the retention for a file of z that is written at now.
func (z zone) defaultRetention(now time.Time) policy.Retention {
	if !z.locksVersions() {
		return policy.Retention{}
	}
	l := &z.bucket.Lock
	return policy.Retention{Mode: policy.RetentionMode(strings.ToLower(l.Mode)), Period: now.AddDate(l.Years, 0, l.Days).Sub(now), Grace: policy.DefaultGrace}
}

// locksVersions reports whether the files of z are versions, current or not, in a bucket with a default retention.
func (z zone) locksVersions() bool {
	return z.bucket != nil && !z.inUpload && !z.inTemp && z.bucket.Lock.Mode != ""
}

func (z zone) hasDefaultRetention() bool { return z.hasKeys() && z.locksVersions() }

// scheduleRetention starts the default retention of a file once it has not been written for a grace period. That
// also happens if it becomes noncurrent meanwhile.
func (z zone) scheduleRetention(tx *meta.Tx, store *meta.Store, in *meta.Inode) error {
	if !z.locksVersions() || in.Type != fsapi.TypeRegular {
		return nil
	}
	if z.inHistory {
		if rec, err := readObjectRecord(tx, in); err != nil || rec.IsDeleteMarker {
			return err
		}
	}
	return tx.AddAutoCommit(meta.AutoCommit{Ino: in.Ino, Due: store.Ages().Trusted.Add(policy.DefaultGrace)})
}

// isVersion reports whether a caller with role r must preserve a file of z before replacing it (V1). It leaves
// what a mount wrote to versionTx.isSavedVersion.
func (z zone) isVersion(tx *meta.Tx, in *meta.Inode, r fsapi.Role) (bool, error) {
	if !z.hasKeys() || in.Type != fsapi.TypeRegular {
		return false, nil
	}
	if r != fsapi.RoleMount && !z.inTemp {
		return true, nil
	}
	rec, err := readObjectRecord(tx, in)
	if z.inTemp { // S3 allows any key; a real temporary file has at most a copy of another file's record
		return rec.Describes(&in.Attr), err
	}
	return rec.HasStamp(), err
}

func errHistoryReadOnly() error {
	return fsapi.Errorf(fsapi.NotPermitted, "%s holds the old versions of a bucket, which are read-only: delete one through S3, by its version id", vfs.VersionsName)
}

// dirZone caches the zone of a directory for one policy generation, which ends when any directory moves.
type dirZone struct {
	zone
	ino fsapi.Ino
	gen uint64
}

// zoneOf returns the zone of a directory. A removed directory has the zero zone.
func (i *inheritance) zoneOf(ctx context.Context, d *node) (*dirZone, error) {
	gen := i.policies.gen.Load()
	if z := d.zone.Load(); z != nil && z.gen == gen {
		return z, nil
	}
	parent, name, err := i.parentZone(ctx, d, nil)
	if err != nil {
		return nil, err
	}
	z := &dirZone{ino: d.ino, gen: gen}
	if parent != nil {
		z.zone = parent.child(name)
	}
	d.mu.RLock()
	in := d.in
	d.mu.RUnlock()
	if z.bucket == nil && mayBeBucket(&in) {
		err = i.view(ctx, func(tx *meta.Tx) (err error) {
			z.zone, err = readBucket(tx, &in)
			return err
		})
	}
	if err == nil {
		d.zone.Store(z)
	}
	return z, err
}

// parentZone returns the zone of the directory with n's primary name, and that name, or nil if n has none. It returns
// cached, which may be nil, if that is still valid.
func (i *inheritance) parentZone(ctx context.Context, n *node, cached *dirZone) (*dirZone, string, error) {
	for gone := fsapi.Ino(0); ; {
		n.mu.RLock()
		parent, name, named := n.in.Parent, n.in.Name, n.in.Nlink > 0
		n.mu.RUnlock()
		switch {
		case !named || parent == gone:
			return nil, "", nil
		case cached != nil && cached.ino == parent && cached.gen == i.policies.gen.Load():
			return cached, name, nil
		}
		d, err := i.names.pinNode(ctx, parent)
		if fsapi.KindOf(err) == fsapi.Stale { // n has left it meanwhile
			gone = parent
			continue
		}
		if err != nil {
			return nil, "", err
		}
		z, err := i.zoneOf(ctx, d)
		d.unpin()
		return z, name, err
	}
}

// zoneAt returns the zone of any inode, by its primary name.
func (i *inheritance) zoneAt(ctx context.Context, n *node) (zone, error) {
	if n.isDir() {
		z, err := i.zoneOf(ctx, n)
		if err != nil {
			return zone{}, err
		}
		return z.zone, nil
	}
	known := n.zone.Load()
	z, name, err := i.parentZone(ctx, n, known)
	if err != nil || z == nil {
		return zone{}, err
	}
	if z != known {
		n.zone.Store(z)
	}
	return z.child(name), nil
}

// isDeletedDir reports whether an entry of d is a deleted directory that c must not see (V3).
func (i *inheritance) isDeletedDir(ctx context.Context, c *fsapi.Cred, d *node, a *fsapi.Attr) (bool, error) {
	if a.Rdev == 0 || c.Door.Role == fsapi.RoleVersionOwner {
		return false, nil
	}
	z, err := i.zoneOf(ctx, d)
	return err == nil && z.isDeletedDir(a), err
}

// isHistoryEntry is zone.isHistoryEntry for an entry of d.
func (i *inheritance) isHistoryEntry(ctx context.Context, d *node, e *fsapi.Dirent) (bool, error) {
	if e.Attr.Rdev == 0 && e.Name != vfs.VersionsName {
		return false, nil
	}
	z, err := i.zoneOf(ctx, d)
	return err == nil && z.isHistoryEntry(e), err
}
