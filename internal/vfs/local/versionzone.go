package local

import (
	"bytes"
	"context"
	"encoding/json"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// Versioning is a property of the namespace (D19). In a bucket that has it, which is the root or a
// directory in it whose BucketXattr says so, these rules hold whichever door asks:
//
//   - V1: the transaction that removes, replaces, renames or first changes a version also keeps it in
//     the history of its key. For a request, every file is a version. For a mount, only those are
//     that a request wrote last; others behave as POSIX says.
//   - V2: only S3 changes history. Others can look VersionsName up, but it is not listed.
//   - V3: history stays at its key. A directory that is removed or renamed leaves a deleted directory
//     with the history below it, which only S3 sees. A new directory of its name takes that over.
//
// Operations outside such buckets only look at a cached zone. Those that the rules concern run as a
// batch, which has the volume to itself.

// versionedBucket is what the rules need of the settings of a bucket with versioning. It does not change.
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

// readBucket is the zone that a directory begins: none unless it is a bucket with versioning.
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

// mentionsVersioning is false for a BucketXattr that begins no zone.
func mentionsVersioning(text []byte) bool { return bytes.Contains(text, []byte(`"versioning"`)) }

func (b *versionedBucket) suspended() bool { return b.Versioning != "Enabled" }

// deletedMark is the Rdev of the bucket's deleted directories. It depends on the bucket, so that a
// copy of one that is written to elsewhere hides nothing.
func (b *versionedBucket) deletedMark() uint32 { return uint32(b.ino) | 1<<31 }

// zone is where a name lies with regard to versioning. The zero value is outside of it.
type zone struct {
	bucket  *versionedBucket
	history bool // at or below VersionsName
	upload  bool // in what S3 is still receiving
	temp    bool // at or below a name with fsapi.TempPrefix
}

// below is the zone of a name in a directory of z.
func (z zone) below(name string) zone {
	if z.bucket != nil {
		z.history = z.history || name == vfs.VersionsName
		z.upload = z.upload || name == vfs.UploadsName || strings.HasPrefix(name, vfs.S3TempPrefix)
		z.temp = z.temp || strings.HasPrefix(name, fsapi.TempPrefix)
	}
	return z
}

// hasKeys reports whether the files of z are the current versions of keys.
func (z zone) hasKeys() bool { return z.bucket != nil && !z.history && !z.upload }

// deleted reports whether an entry of a directory of z is a deleted directory (V3).
func (z zone) deleted(a *fsapi.Attr) bool {
	return z.bucket != nil && a.Type == fsapi.TypeDirectory && a.Rdev == z.bucket.deletedMark()
}

// hides reports whether an entry of a directory of z holds nothing but history.
func (z zone) hides(e *fsapi.Dirent) bool {
	return z.hasKeys() && (e.Name == vfs.VersionsName || z.deleted(&e.Attr))
}

// retention is the bucket's default retention for a file of z that is written now.
func (z zone) retention(now time.Time) policy.Retention {
	if !z.locks() {
		return policy.Retention{}
	}
	l := &z.bucket.Lock
	return policy.Retention{Mode: policy.RetentionMode(strings.ToLower(l.Mode)), Period: now.AddDate(l.Years, 0, l.Days).Sub(now), Grace: policy.DefaultGrace}
}

func (z zone) locks() bool { return z.hasKeys() && !z.temp && z.bucket.Lock.Mode != "" }

// pendRetention has the default retention begin when a file that is written in many steps is left alone.
func (z zone) pendRetention(tx *meta.Tx, store *meta.Store, in *meta.Inode) error {
	if !z.locks() || in.Type != fsapi.TypeRegular {
		return nil
	}
	return tx.AddCommit(meta.Commit{Ino: in.Ino, Due: store.RetentionNow().Add(policy.DefaultGrace)})
}

// isVersion reports whether a file of z must be kept when a caller replaces it (V1).
func (z zone) isVersion(tx *meta.Tx, in *meta.Inode, r vfs.Role) (bool, error) {
	if !z.hasKeys() || in.Type != fsapi.TypeRegular {
		return false, nil
	}
	if r != vfs.RoleMount && !z.temp {
		return true, nil
	}
	rec, err := readObjectRecord(tx, in)
	if z.temp { // S3 takes any key. A temporary file has at most a copy of another file's record.
		return rec.describes(&in.Attr), err
	}
	return rec.stamp != 0 && rec.stamp != vfs.NoContent, err
}

func errHistory() error {
	return fsapi.Errorf(fsapi.NotPermitted, "%s holds the old versions of a bucket, which are read-only: delete one through S3, by its version id", vfs.VersionsName)
}

// dirZone is the zone of a directory in one generation of policies, which ends when a directory moves.
type dirZone struct {
	zone
	ino fsapi.Ino
	gen uint64
}

// zoneOf is the zone of a directory. A removed one is in none.
func (fs *inherited) zoneOf(ctx context.Context, d *node) (*dirZone, error) {
	gen := fs.policies.gen.Load()
	if z := d.zone.Load(); z != nil && z.gen == gen {
		return z, nil
	}
	above, name, err := fs.zoneAbove(ctx, d, nil)
	if err != nil {
		return nil, err
	}
	z := &dirZone{ino: d.ino, gen: gen}
	if above != nil {
		z.zone = above.below(name)
	}
	d.mu.RLock()
	in := d.in
	d.mu.RUnlock()
	if z.bucket == nil && mayBeBucket(&in) {
		err = fs.view(ctx, func(tx *meta.Tx) (err error) {
			z.zone, err = readBucket(tx, &in)
			return err
		})
	}
	if err == nil {
		d.zone.Store(z)
	}
	return z, err
}

// zoneAbove is the zone of the directory with n's primary name, and that name; nil where it has none.
// known, which may be nil, is the result if it is still true.
func (fs *inherited) zoneAbove(ctx context.Context, n *node, known *dirZone) (*dirZone, string, error) {
	for gone := fsapi.Ino(0); ; {
		n.mu.RLock()
		parent, name, named := n.in.Parent, n.in.Name, n.in.Nlink > 0
		n.mu.RUnlock()
		switch {
		case !named || parent == gone:
			return nil, "", nil
		case known != nil && known.ino == parent && known.gen == fs.policies.gen.Load():
			return known, name, nil
		}
		d, err := fs.names.node(ctx, parent)
		if fsapi.KindOf(err) == fsapi.Stale { // n has left it meanwhile
			gone = parent
			continue
		}
		if err != nil {
			return nil, "", err
		}
		z, err := fs.zoneOf(ctx, d)
		d.release()
		return z, name, err
	}
}

// zoneAt is the zone of any inode, by its primary name.
func (fs *inherited) zoneAt(ctx context.Context, n *node) (zone, error) {
	if n.isDir() {
		z, err := fs.zoneOf(ctx, n)
		if err != nil {
			return zone{}, err
		}
		return z.zone, nil
	}
	known := n.zone.Load()
	z, name, err := fs.zoneAbove(ctx, n, known)
	if err != nil || z == nil {
		return zone{}, err
	}
	if z != known {
		n.zone.Store(z)
	}
	return z.below(name), nil
}

// isVersion is zone.isVersion of a node.
func (fs *inherited) isVersion(ctx context.Context, z zone, n *node, r vfs.Role) (is bool, err error) {
	if !z.hasKeys() || r == vfs.RoleMount && n.flags()&meta.HasXattr == 0 {
		return false, nil
	}
	err = fs.view(ctx, func(tx *meta.Tx) error {
		in, err := n.stored(tx)
		if err == nil {
			is, err = z.isVersion(tx, in, r)
		}
		return err
	})
	if fsapi.KindOf(err) == fsapi.Stale { // removed meanwhile
		return false, nil
	}
	return is, err
}

// isDeleted reports whether an entry of d is a directory that is gone for c (V3).
func (fs *inherited) isDeleted(ctx context.Context, c *fsapi.Cred, d *node, a *fsapi.Attr) (bool, error) {
	if a.Rdev == 0 || vfs.RoleOf(ctx, c) == vfs.RoleKeeper {
		return false, nil
	}
	z, err := fs.zoneOf(ctx, d)
	return err == nil && z.deleted(a), err
}

// hides is zone.hides for an entry of d.
func (fs *inherited) hides(ctx context.Context, d *node, e *fsapi.Dirent) (bool, error) {
	if e.Attr.Rdev == 0 && e.Name != vfs.VersionsName {
		return false, nil
	}
	z, err := fs.zoneOf(ctx, d)
	return err == nil && z.hides(e), err
}

// objectRecord is the ObjectXattr of a file. Fields that the rules do not know are carried along.
type objectRecord struct {
	stamp  int64 // 0: the file has no record
	fields map[string]json.RawMessage
}

// readObjectRecord takes a record that is not understood for none, as S3 does.
func readObjectRecord(tx *meta.Tx, in *meta.Inode) (objectRecord, error) {
	none := objectRecord{fields: map[string]json.RawMessage{}}
	if in.Flags&meta.HasXattr == 0 {
		return none, nil
	}
	value, err := tx.Xattr(in.Ino, vfs.ObjectXattr)
	if err != nil && fsapi.KindOf(err) != fsapi.NoAttr {
		return none, err
	}
	r, _ := parseObjectRecord(value)
	return r, nil
}

// parseObjectRecord returns an empty record where the value is not understood.
func parseObjectRecord(value []byte) (r objectRecord, understood bool) {
	stamp, text, _ := bytes.Cut(value, []byte(" "))
	n, err := strconv.ParseInt(string(stamp), 10, 64)
	if err != nil || json.Unmarshal(text, &r.fields) != nil || r.fields == nil {
		return objectRecord{fields: map[string]json.RawMessage{}}, false
	}
	r.stamp = n
	return r, true
}

// describes reports whether the record was made for the content that a file has.
func (r *objectRecord) describes(a *fsapi.Attr) bool {
	return r.stamp != 0 && r.stamp != vfs.NoContent && a.HasContent(r.stamp)
}

// restamp makes the record one of a file's content, without what it says of other content.
func (r *objectRecord) restamp(a *fsapi.Attr) {
	if !r.describes(a) {
		for _, name := range []string{"etag", "sum", "crc", "parts", "moved", "deleted", "folder"} {
			delete(r.fields, name)
		}
	}
	r.stamp = a.ContentStamp()
}

func (r *objectRecord) text(name string) (s string) {
	_ = json.Unmarshal(r.fields[name], &s) // what is no text is none
	return s
}

// setText takes printable ASCII.
func (r *objectRecord) setText(name, s string) { r.fields[name] = strconv.AppendQuote(nil, s) }

func (r *objectRecord) isMarker() bool { return string(r.fields["deleted"]) == "true" }

func (r *objectRecord) encode() ([]byte, error) {
	text, err := json.Marshal(r.fields)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Other, err, "encode the record of an object")
	}
	return append(append(strconv.AppendInt(nil, r.stamp, 10), ' '), text...), nil
}

func (r *objectRecord) store(tx *meta.Tx, in *meta.Inode) error {
	value, err := r.encode()
	if err != nil {
		return err
	}
	return tx.SetXattr(in, vfs.ObjectXattr, value)
}
