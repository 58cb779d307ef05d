package local

import (
	"context"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// Explanation is where a file's bytes lie.
type Explanation struct {
	Attr      fsapi.Attr
	Effective policy.Policy
	Dirty     int64          // bytes not stored yet
	Extents   []fsapi.Extent // ascending, without the bytes of inline ones
}

// Explain says where a file's bytes lie.
func (fs *FS) Explain(ctx context.Context, ino fsapi.Ino) (x Explanation, err error) {
	n, err := fs.names.reach(ctx, ino)
	if err != nil {
		return x, err
	}
	defer n.release()
	class, err := fs.inherited.effective(ctx, n)
	if err != nil {
		return x, err
	}
	x.Effective = class.Policy
	n.mu.RLock()
	x.Attr = n.attrLocked()
	x.Dirty = n.unstoredLocked()
	n.mu.RUnlock()
	if n.typ != fsapi.TypeRegular {
		return x, nil
	}
	for at := int64(0); ; {
		exts, err := fs.lookExtents(ctx, n, at, fsapi.MaxFileSize, allocStep)
		if err != nil {
			return x, err
		}
		for _, e := range exts {
			e.Inline = nil
			x.Extents = append(x.Extents, e)
		}
		if len(exts) < allocStep {
			return x, nil
		}
		at = exts[len(exts)-1].End()
	}
}

// DropCaches forgets everything that can be read again.
func (fs *FS) DropCaches(context.Context) error {
	fs.names.nodes.dropClean()
	fs.names.nodes.each(func(n *node) {
		n.mu.Lock()
		n.extents.clear()
		n.mu.Unlock()
	})
	fs.o.Blob.DropCaches()
	return nil
}

// VolumeChanged says that the volume's own policy or quota was changed in
// the metadata.
func (fs *FS) VolumeChanged() {
	fs.inherited.policies.gen.Add(1)
	fs.limits.quotas.gen.Add(1)
}

// usage is what the volume holds.
func (fs *limits) usage(ctx context.Context) (u fsapi.Usage, err error) {
	err = fs.view(ctx, func(tx *meta.Tx) (err error) {
		u, err = tx.Usage(fsapi.RootIno)
		return err
	})
	return u, err
}
