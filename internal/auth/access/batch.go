package access

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// extendedBatch is a caller's batch with operations added between its own.
type extendedBatch struct {
	ops       []vfs.Op
	requested []int // the indexes in ops of the caller's own operations
}

func (b *extendedBatch) add(ops ...vfs.Op) { b.ops = append(b.ops, ops...) }

func (b *extendedBatch) addRequested(op vfs.Op) {
	b.requested = append(b.requested, len(b.ops))
	b.add(op)
}

// run executes the batch and returns only the results of the caller's operations.
func (b *extendedBatch) run(ctx context.Context, fs vfs.FS, c *fsapi.Cred) ([]fsapi.Attr, error) {
	attrs, err := fs.Batch(ctx, c, b.ops)
	if err != nil {
		return nil, err
	}
	for i, at := range b.requested {
		attrs[i] = attrs[at]
	}
	return attrs[:len(b.requested)], nil
}

// Batch implements vfs.FS. It checks all operations before it executes any. A batch follows no symbolic links,
// so its paths can be checked as they are written.
func (v *View) Batch(ctx context.Context, c *fsapi.Cred, ops []vfs.Op) ([]fsapi.Attr, error) {
	d, err := v.begin(ctx)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(ops, func(op vfs.Op) bool {
		_, temp := v.temp(op.Path[strings.LastIndexByte(op.Path, '/')+1:])
		return op.Kind == vfs.OpLink || op.Kind == vfs.OpRename && !temp
	}) {
		unlock, err := d.lockNames()
		if err != nil {
			return nil, err
		}
		defer unlock()
	}
	b := &batchCheck{decision: &d, c: c}
	for i := range ops {
		if err := cmp.Or(ctx.Err(), b.check(ops[i])); err != nil {
			return nil, err
		}
	}
	if c = d.cred(c); b.isRewrite(c, ops) {
		c = asServer(c)
	}
	return b.out.run(ctx, v.fs, c)
}

// batchCheck checks the operations of a batch, in order.
type batchCheck struct {
	*decision
	c       *fsapi.Cred
	out     extendedBatch
	changed []string // paths at which earlier operations create a directory, or link or move a file
	created []string // buckets that earlier operations create
}

// isRewrite reports whether the batch does nothing but rename a temporary file over a file that c may write,
// apart from checking preconditions and setting checksums and the mtime. See decision.mayRewrite.
func (b *batchCheck) isRewrite(c *fsapi.Cred, ops []vfs.Op) bool {
	i := slices.IndexFunc(ops, func(op vfs.Op) bool { return op.Kind == vfs.OpRename })
	if i < 0 || c.Uid == 0 {
		return false
	}
	from, to := ops[i].Path, ops[i].To
	for j, op := range ops {
		if j == i {
			continue
		}
		checksums := op.Kind == vfs.OpXattr && op.WithContentStamp
		metadata := checksums || op.Kind == vfs.OpSetattr
		onlyMtime := op.Set == vfs.SetAttr{Mtime: op.Set.Mtime}
		if !metadata || !onlyMtime || op.Path != to {
			return false
		}
	}
	_, dir, err := b.resolve(c, parentOf(from))
	return err == nil && b.v.clean(from) == b.v.clean(to) && b.mayRewrite(c, dir.Ino, from[strings.LastIndexByte(from, '/')+1:])
}

// check authorizes op and appends it to b.out, along with the operations that record a new bucket's owner.
func (b *batchCheck) check(op vfs.Op) error {
	path, to := b.v.clean(op.Path), b.v.clean(op.To)
	if op.MayMoveRetained {
		return fsapi.Errorf(fsapi.NotPermitted, "%s: only the server moves a retained file", op.Path)
	}
	if b.Confined() && (hasDotElement(path) || hasDotElement(to) && op.Kind != vfs.OpXattr) {
		return fsapi.Errorf(fsapi.Invalid, "%s: a path in a batch has no . or ..", op.Path)
	}
	var a fsapi.Attr
	var dir fsapi.Ino
	if b.Confined() || op.Kind == vfs.OpRename && b.isBucket(path) {
		var err error
		if dir, a, err = b.resolve(fsapi.Root, op.Path); unlessMissing(err) != nil {
			return err
		}
		b.cachedPath, b.cachedIno = path, a.Ino
	}
	if b.User != nil {
		if err := b.checkOrder(&op); err != nil {
			return err
		}
		if err := b.createBucket(&op, path, to); err != nil {
			return err
		}
	}
	if op.Kind == vfs.OpRename {
		name := strings.TrimRight(op.Path, "/")
		return b.rename(op, b.moveOf(b.c, path, to, dentry{dir, name[strings.LastIndexByte(name, '/')+1:]}))
	}
	b.out.addRequested(op)
	return b.allowOp(&op, path, to, a.Type)
}

// checkOrder refuses to rename or link a path that an earlier operation of the batch has filled. The checks see
// the volume as it was before the batch, so they would miss the new contents.
func (b *batchCheck) checkOrder(op *vfs.Op) error {
	from := strings.Trim(op.Path, "/") // not cleaned, because a temporary name must differ from its final name here
	switch {
	case op.Kind == vfs.OpRename || op.Kind == vfs.OpLink:
		if slices.ContainsFunc(b.changed, func(p string) bool { return below(from, p) || below(p, from) }) {
			return fsapi.Errorf(fsapi.Invalid, "%s is changed and then moved in one batch: send two batches", op.Path)
		}
		b.changed = append(b.changed, strings.Trim(op.To, "/"))
	case op.Kind == vfs.OpMkdir || op.Parents:
		b.changed = append(b.changed, from)
	}
	return nil
}

// createBucket adds the bucket that an operation would create, with the user as its owner.
func (b *batchCheck) createBucket(op *vfs.Op, path, to string) error {
	if op.Kind == vfs.OpRename || op.Kind == vfs.OpLink {
		path = to
	}
	p, err := b.bucketAt(path, op.Kind == vfs.OpMkdir)
	if err != nil || p.Bucket == "" || b.bucket.exists() {
		return err
	}
	if slices.Contains(b.created, p.Bucket) {
		b.creating = p.Bucket
		return nil
	}
	itself := op.Kind == vfs.OpMkdir && p.Key == ""
	if !itself && !op.Parents {
		return nil
	}
	top := vfs.Op{Kind: vfs.OpMkdir, Path: "/" + p.Bucket, IfAbsent: !itself || op.Parents}
	if err := b.allowNewName(top.Path, true); err != nil {
		return err
	}
	if itself { // the caller's mkdir must now accept an existing directory
		top.Mode, op.Parents, op.IfAbsent = op.Mode, true, false
	}
	record, err := b.ownerRecord(0)
	b.out.add(top, vfs.Op{Kind: vfs.OpXattr, Path: top.Path, To: BucketXattr, Data: record})
	b.created, b.creating = append(b.created, p.Bucket), p.Bucket
	return err
}

func (b *batchCheck) rename(op vfs.Op, m move) error {
	m.afterLink = slices.ContainsFunc(b.out.ops, func(o vfs.Op) bool { return o.Kind == vfs.OpLink })
	if err := b.allowMove(&m); err != nil {
		return err
	}
	bucket := b.User != nil && m.isDir() && b.isBucket(m.target)
	if bucket && !m.replacesBucket && m.source != m.target && !slices.ContainsFunc(b.out.ops, func(o vfs.Op) bool { return o.Path == op.To }) {
		b.out.add(vfs.Op{Kind: vfs.OpMkdir, Path: op.To, IfAbsent: true}) // fails if the bucket was created since the check
	}
	b.out.addRequested(op)
	if !bucket || m.topLevel {
		return nil
	}
	record, err := b.ownerRecord(m.attr.Ino)
	b.out.add(vfs.Op{Kind: vfs.OpXattr, Path: op.To, To: BucketXattr, Data: record})
	return err
}

// allowOp checks an operation other than a rename. t is the type of the existing file at path, if any.
func (d *decision) allowOp(op *vfs.Op, path, to string, t fsapi.FileType) error {
	dir := t == fsapi.TypeDirectory
	switch op.Kind {
	case vfs.OpMkdir:
		if dir && op.Parents {
			return d.allowStat(path, true)
		}
		return d.allowCreate(path, fsapi.TypeDirectory, op.Mode)
	case vfs.OpPut:
		return d.allowCreate(path, fsapi.TypeRegular, op.Mode)
	case vfs.OpSymlink:
		return d.allowCreate(path, fsapi.TypeSymlink, 0)
	case vfs.OpMknod:
		return d.allowCreate(path, op.Type, op.Mode)
	case vfs.OpRemove:
		return d.allowRemove(path, dir)
	case vfs.OpLink:
		return d.allowLink(path, to)
	case vfs.OpSetattr:
		if op.Set == (vfs.SetAttr{}) { // only a precondition
			return d.allowStat(path, dir)
		}
		return d.allowSetattr(path, t, &op.Set)
	case vfs.OpXattr:
		return d.allowSetxattr(path, dir, op.To)
	}
	return fsapi.Errorf(fsapi.Invalid, "%d is not an operation", op.Kind)
}

// makeBucket creates a top-level directory and records the user as its owner, atomically. As in S3, the
// permission bits of the root directory are ignored.
func (d *decision) makeBucket(c *fsapi.Cred, name string, n *vfs.NewNode) (fsapi.Attr, error) {
	if name == "" || strings.Contains(name, "/") {
		return fsapi.Attr{}, fsapi.Errorf(fsapi.Invalid, "%q is not a valid name", name)
	}
	record, err := d.ownerRecord(0)
	if err != nil {
		return fsapi.Attr{}, err
	}
	c = d.cred(c)
	server := asServer(c)
	server.Unprivileged = false
	mkdir, set := vfs.Op{Kind: vfs.OpMkdir, Path: name}, vfs.OwnedBy(c)
	set.Atime, set.Mtime = n.Atime, n.Mtime
	if mode := n.Mode &^ (n.Umask & 0o777); n.ModeUnderACL() == 0o777 {
		mkdir.Mode = mode | vfs.Umasked
	} else {
		set.Mode = new(mode & fsapi.ModeMask)
	}
	attrs, err := d.v.fs.Batch(d.ctx, server, []vfs.Op{
		mkdir,
		{Kind: vfs.OpXattr, Path: name, To: BucketXattr, Data: record},
		{Kind: vfs.OpSetattr, Path: name, Set: set},
	})
	if err != nil {
		return fsapi.Attr{}, err
	}
	return attrs[len(attrs)-1], nil
}

// ownerRecord returns the BucketXattr that makes the user the owner of dir, which is 0 for a new directory. A
// former bucket keeps its settings, but loses the ACL that its previous owner had set.
func (d *decision) ownerRecord(dir fsapi.Ino) ([]byte, error) {
	fields := map[string]json.RawMessage{}
	if dir != 0 {
		old, err := xattrOf(d.ctx, d.v.fs, dir, BucketXattr)
		if err != nil {
			return nil, err
		}
		if json.Unmarshal(old, &fields) != nil || fields == nil {
			fields = map[string]json.RawMessage{}
		}
	}
	owner, err := json.Marshal(d.User.Account())
	fields["owner"] = owner
	delete(fields, "grants")
	record, err2 := json.Marshal(fields)
	return record, errors.Join(err, err2)
}
