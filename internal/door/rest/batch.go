package rest

import (
	"cmp"
	"context"
	"errors"
	"path"
	"strings"
	"sync"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

var opKinds = map[string]vfs.OpKind{
	"mkdir": vfs.OpMkdir, "put": vfs.OpPut, "remove": vfs.OpRemove, "rename": vfs.OpRename,
	"link": vfs.OpLink, "setattr": vfs.OpSetattr, "symlink": vfs.OpSymlink,
	"mknod": vfs.OpMknod,
}

// serveBatch applies all operations in one transaction and replies when it is durable.
func (d *Door) serveBatch(ctx context.Context, req api.Batch) (api.BatchResult, error) {
	var res api.BatchResult
	fs, err := d.openView(ctx, req.Volume)
	if err != nil {
		return res, err
	}
	if len(req.Ops) == 0 {
		return res, fsapi.Errorf(fsapi.Invalid, "ops is empty: a batch has at least one operation")
	}
	ops := make([]vfs.Op, len(req.Ops))
	for i := range req.Ops {
		if ops[i], err = parseBatchOp(&req.Ops[i]); err != nil {
			return res, fsapi.Errorf(fsapi.KindOf(err), "ops[%d]: %w", i, err)
		}
	}
	audit.Note(ctx, func(e *audit.Event) {
		for i := range ops { // the log bounds its length
			e.Resource = strings.TrimSpace(e.Resource + " " + strings.TrimSpace(req.Ops[i].Op+" "+ops[i].Path+" "+ops[i].To))
			if len(e.Resource) > 4<<10 {
				break
			}
		}
	})
	attrs, err := fs.Batch(ctx, cred, ops)
	if err != nil {
		return res, err
	}
	var paths []string
	for i := range ops {
		paths = append(paths, ops[i].Path)
		if ops[i].To != "" {
			paths = append(paths, ops[i].To)
		}
	}
	if err := syncParents(ctx, fs, paths...); err != nil {
		return res, err
	}
	for i := range attrs {
		m := metaOf(baseName(ops[i].Path), &attrs[i])
		m.Path = req.Ops[i].Path
		res.Results = append(res.Results, m)
	}
	return res, nil
}

// syncParents makes the committed changes of paths as durable as the policies of their directories require (D2). The syncs
// run together, so that they share an upload of the metadata.
func syncParents(ctx context.Context, fs vfs.FS, paths ...string) error {
	var syncs sync.WaitGroup
	seen, errs := map[string]bool{}, make([]error, len(paths))
	for i, p := range paths {
		parent, _ := path.Split(strings.TrimRight(p, "/"))
		if seen[parent] {
			continue
		}
		seen[parent] = true
		dir, walkErr := vfs.Walk(ctx, fs, cred, parent, true)
		syncs.Go(func() {
			if walkErr == nil {
				if d, err := fs.OpenDir(ctx, cred, dir.Ino); err == nil {
					defer d.Close()
					if errs[i] = d.Sync(ctx); !errors.Is(errs[i], fsapi.Stale) {
						return
					}
				}
			}
			errs[i] = vfs.SyncDir(ctx, fs, cred, fsapi.RootIno) // it has gone, or is unreadable; all directories share one log
		})
	}
	syncs.Wait()
	return cmp.Or(errs...)
}

func parseBatchOp(b *api.BatchOp) (vfs.Op, error) {
	kind, ok := opKinds[b.Op]
	if !ok {
		return vfs.Op{}, fsapi.Errorf(fsapi.Invalid, "op %q is not one of mkdir put remove rename link setattr symlink mknod", b.Op)
	}
	atime, mtime, err := b.Times()
	if err != nil {
		return vfs.Op{}, err
	}
	op := vfs.Op{
		Kind: kind, Path: b.Path, To: b.To, Target: b.Target, Data: b.Data, Parents: b.Parents, IfAbsent: b.IfAbsent,
		Set: vfs.SetAttr{Uid: b.Uid, Gid: b.Gid, Size: b.Size, Mtime: mtime, Atime: atime},
	}
	for _, raw := range []struct {
		bytes []byte
		text  *string
	}{{b.RawPath, &op.Path}, {b.RawTo, &op.To}, {b.RawTarget, &op.Target}} {
		if len(raw.bytes) > 0 {
			*raw.text = string(raw.bytes)
		}
	}
	if kind == vfs.OpRename {
		op.Target = "" // vfs.RenameContinues is not for clients to declare
	}
	if kind == vfs.OpMknod {
		if op.Type, op.Rdev = parseSpecialType(b.Type), b.Rdev; op.Type == 0 {
			return op, fsapi.Errorf(fsapi.Invalid, "type %q is not one of chardev blockdev fifo socket", b.Type)
		}
	}
	if b.Mode != nil {
		op.Mode = *b.Mode
	}
	if kind == vfs.OpSetattr {
		op.Set.Mode = b.Mode
	}
	if b.IfMatch != "" {
		if op.IfIno, op.IfChange, ok = parseETag(b.IfMatch); !ok {
			return op, fsapi.Errorf(fsapi.Invalid, "if_match %q is not an etag of ours", b.IfMatch)
		}
	}
	return op, nil
}
