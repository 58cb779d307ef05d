package drives

import (
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// expectedOn lists the drives of a tier that writers may wait for. It leaves out those that need an administrator: dead
// disks, and drives that refuse this store.
func expectedOn(t *Table, tier string) (list []drive.Info) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, rec := range t.recs {
		err := t.errs[id]
		if w := t.watched[id]; w != nil && !Healthy(w) {
			err = w.Status().LastErr
		}
		f := fsapi.FailureOf(err)
		mayReturn := f == fsapi.FailureUnavailable || f != fsapi.FailureRefused && f != fsapi.FailureCorrupt && !refuses(err)
		if rec.Tier == tier && t.Wanted(rec).Writable() && mayReturn && fsapi.CodeOf(err) != fsapi.CodeMediaError {
			list = append(list, drive.Info{ID: id, Name: rec.Name})
		}
	}
	return list
}
