package keyspace

import (
	"context"
	"errors"
	"path"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// batch runs ops, of which one may be a version operation on the key p.
//
// During an upgrade or downgrade, the volume's leader may run a release without version operations. batch then plans
// the operation here, and sends its edits as basic operations with preconditions. Those never overwrite a version, but
// cannot detect every concurrent change: of parallel deletions at different nodes, one may leave its version in place.
func (b *Bucket) batch(ctx context.Context, p *Location, ops []vfs.Op, durable *vfs.DirSync) ([]fsapi.Attr, error) {
	attrs, err := durable.Batch(ctx, b.FS, b.UserCred, ops)
	i := slices.IndexFunc(ops, func(op vfs.Op) bool { return op.Kind.IsVersionOp() })
	if i < 0 || vfs.IsBlind(ops) || !errors.Is(err, fsapi.Invalid) {
		return attrs, err
	}
	basic, err := b.expandVersionOp(ctx, p, &ops[i])
	if ops = slices.Concat(ops[:i], basic, ops[i+1:]); err != nil || len(ops) == 0 {
		return nil, err
	}
	return durable.Batch(ctx, b.FS, b.UserCred, ops)
}

// expandVersionOp translates a version operation into basic ones. Edits that only store a version's id are applied
// immediately, with the server's credentials.
func (b *Bucket) expandVersionOp(ctx context.Context, p *Location, op *vfs.Op) (ops []vfs.Op, err error) {
	current, err := b.findCurrentWithID(ctx, p.Key)
	if err != nil {
		return nil, err
	}
	var edits []objectmeta.Edit
	err = b.withHistory(ctx, p, func(h *objectmeta.History) (err error) {
		var v *objectmeta.Version
		if current != nil {
			v = &current.Version
		}
		edits, err = h.Plan(op, v, time.Now())
		return err
	})
	for i := 0; err == nil && i < len(edits); i++ {
		o := b.noncurrentObject(p, edits[i].Version)
		if !o.Noncurrent {
			o.Path = current.Path
		}
		var more []vfs.Op
		more, err = b.editOps(ctx, edits[i].Action, o, current, op.IfChange != 0 && op.IfIno == o.Attr.Ino)
		ops = append(ops, more...)
	}
	return ops, err
}

// editOps translates one edit of the version o.
func (b *Bucket) editOps(ctx context.Context, action objectmeta.Action, o, current *Object, ifUnmodified bool) ([]vfs.Op, error) {
	history := b.historyPath(&o.Location)
	mkdir := vfs.Op{Kind: vfs.OpMkdir, Path: history, Parents: true}
	renameTo := func(to string) vfs.Op {
		return withPrecondition(vfs.Op{Kind: vfs.OpRename, Path: o.Path, To: to, MayMoveRetained: true}, o, ifUnmodified)
	}
	switch action {
	case objectmeta.Retire:
		return []vfs.Op{mkdir, renameTo(history + "/" + o.Name)}, nil
	case objectmeta.RenameToID:
		return []vfs.Op{renameTo(history + "/" + o.ID)}, nil
	case objectmeta.Remove:
		return []vfs.Op{withPrecondition(vfs.Op{Kind: vfs.OpRemove, Path: o.Path}, o, ifUnmodified)}, nil
	case objectmeta.StoreRecord:
		return nil, ignoreRefusal(b.SaveRecord(ctx, b.ServerCred, o))
	case objectmeta.StoreMarker:
		text, err := o.Record.JSON()
		ops := []vfs.Op{mkdir, {Kind: vfs.OpPut, Path: o.Path, IfAbsent: true}, {Kind: vfs.OpSetattr, Path: o.Path, Set: vfs.SetAttr{Mtime: &o.Attr.Mtime}}, recordOp(o.Path, text)}
		if err != nil || o.HiddenVersion == nil {
			return ops, err
		}
		ops[0] = vfs.Op{Kind: vfs.OpSetattr, Path: history + "/" + o.HiddenVersion.Name, IfIno: o.HiddenVersion.Attr.Ino} // else a deleted marker could return
		_, err = b.FS.Batch(ctx, b.ServerCred, ops)
		return nil, ignoreRefusal(err)
	case objectmeta.Promote:
		if current != nil { // an earlier edit removes it
			return []vfs.Op{renameTo(current.Path)}, nil
		}
		to, check, err := b.vacantPath(ctx, o.Key)
		return []vfs.Op{check, renameTo(to)}, err
	default:
		return []vfs.Op{withPrecondition(vfs.Op{Kind: vfs.OpSetattr, Path: o.Path}, o, false)}, nil
	}
}

// vacantPath returns the path for the file of a key that has none, and an operation that fails if its directory has
// changed since. A rename would replace a file that was written meanwhile.
func (b *Bucket) vacantPath(ctx context.Context, key string) (file string, check vfs.Op, err error) {
	t, err := b.Resolve(ctx, key)
	if err != nil {
		return "", check, err
	}
	dir, err := vfs.Walk(ctx, b.FS, b.ServerCred, path.Dir(t.path), false)
	if err != nil {
		return "", check, err
	}
	again, err := b.Resolve(ctx, key)
	if err == nil && (again.Current != nil || again.path != t.path) {
		err = fsapi.Errorf(fsapi.Precondition, "%s was written meanwhile", key)
	}
	return t.path, vfs.Op{Kind: vfs.OpSetattr, Path: path.Dir(t.path), IfIno: dir.Ino, IfChange: dir.Change}, err
}

// ignoreRefusal drops the error of a full store or a locked file, which must not prevent a deletion.
func ignoreRefusal(err error) error {
	if isAny(err, fsapi.Immutable, fsapi.NoSpace, fsapi.Quota) {
		return nil
	}
	return err
}
