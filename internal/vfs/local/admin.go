package local

import (
	"context"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// Explanation describes where a file's data is stored.
type Explanation struct {
	Attr            fsapi.Attr
	EffectivePolicy policy.Policy
	DirtyBytes      int64          // bytes not stored yet
	Extents         []fsapi.Extent // ascending, without the bytes of inline ones
}

// Explain returns a file's extents, effective storage policy and amount of dirty data.
func (fs *FS) Explain(ctx context.Context, ino fsapi.Ino) (x Explanation, err error) {
	n, err := fs.names.recallLeaseAndPin(ctx, ino)
	if err != nil {
		return x, err
	}
	defer n.unpin()
	pol, err := fs.inherited.policyOf(ctx, n)
	if err != nil {
		return x, err
	}
	x.EffectivePolicy = pol.Policy
	n.mu.RLock()
	x.Attr = n.attrLocked()
	x.DirtyBytes = n.dirtyBytesLocked()
	n.mu.RUnlock()
	if n.typ != fsapi.TypeRegular {
		return x, nil
	}
	for at := int64(0); ; {
		exts, err := fs.loadExtents(ctx, n, at, fsapi.MaxFileSize, extentsPerTx)
		if err != nil {
			return x, err
		}
		for _, e := range exts {
			e.Inline = nil
			x.Extents = append(x.Extents, e)
		}
		if len(exts) < extentsPerTx {
			return x, nil
		}
		at = exts[len(exts)-1].End()
	}
}

// DropCaches evicts unpinned inodes, cached extents and cached data. Dirty data stays.
func (fs *FS) DropCaches(context.Context) error {
	fs.names.nodes.evictUnpinned()
	fs.names.nodes.forEach(func(n *node) {
		n.mu.Lock()
		n.extents.clear()
		n.mu.Unlock()
	})
	fs.o.Blob.DropCaches()
	return nil
}

// VolumeChanged invalidates the cached policies and quotas. Call it after changing the volume's own policy or quota in
// the metadata.
func (fs *FS) VolumeChanged() {
	fs.inherited.policies.gen.Add(1)
	fs.admission.quotas.gen.Add(1)
}

// volumeUsage returns the stored usage of the whole volume.
func (adm *admission) volumeUsage(ctx context.Context) (u fsapi.Usage, err error) {
	err = adm.view(ctx, func(tx *meta.Tx) (err error) {
		u, err = tx.Usage(fsapi.RootIno)
		return err
	})
	return u, err
}
