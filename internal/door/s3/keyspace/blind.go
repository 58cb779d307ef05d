package keyspace

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// Assume returns the target of a key without looking anything up, for a blind batch (vfs.OpAssume) in a bucket with a
// vfs.BucketDigest. It returns nil for a folder key and a key with hashed names, which need a lookup.
func (b *Bucket) Assume(key string, digest []byte) *Target {
	p, err := Locate(key)
	if err != nil || p.Base == vfs.EmptyName || isHash(p.Base) || slices.ContainsFunc(p.Dirs, isHash) {
		return nil
	}
	return &Target{Location: p, path: b.filePath(&p), assume: &vfs.Op{Kind: vfs.OpAssume, Path: b.Path, Data: digest}}
}

// blindContentOps are the operations of Put up to the record, for a target from Assume.
func (b *Bucket) blindContentOps(t *Target, v *NewVersion, ifAbsent bool) []vfs.Op {
	ops := append(make([]vfs.Op, 0, 4), *t.assume)
	if b.Versioned {
		ops = append(ops, vfs.Op{
			Kind: vfs.OpPutVersion, To: t.path, Target: objectmeta.VersionID(v.Record.Version), Parents: true, IfAbsent: ifAbsent,
		})
	}
	return append(ops, vfs.Op{Kind: vfs.OpPut, Path: t.path, Target: vfs.PutReplaces, Data: v.Data, Parents: true, IfAbsent: ifAbsent})
}

// DeleteBlind deletes the key of a target from Assume. In a versioned bucket it adds a delete marker with the record
// marker. It is durable after dirSync.Wait.
func (b *Bucket) DeleteBlind(ctx context.Context, t *Target, marker *objectmeta.Record, dirSync *vfs.DirSync) error {
	op := vfs.Op{Kind: vfs.OpRemove, Path: t.path}
	if b.Versioned {
		record, err := marker.Encode()
		if err != nil {
			return err
		}
		op = vfs.Op{Kind: vfs.OpPutDeleteMarker, To: t.path, Target: objectmeta.VersionID(marker.Version), Data: record}
	}
	attrs, err := dirSync.Batch(ctx, b.FS, b.UserCred, []vfs.Op{*t.assume, op})
	if err == nil && !b.Versioned && len(t.Dirs) > 0 && attrs[len(attrs)-1].Ino == 0 {
		b.pruneEmptyDirs(ctx, t.Dirs)
		dirSync.Done = false
	}
	return err
}
