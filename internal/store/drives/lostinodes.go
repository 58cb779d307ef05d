package drives

import (
	"context"
	"errors"
	"math/rand/v2"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// lostInodes is the assumed upper bound of the inode numbers allocated after a restored state: as many as 256
// server starts reserve. It is small enough to keep the numbers within 32 bits through dozens of restores.
const lostInodes = 1 << 24

// SkipLostInodes advances the inode allocator of each volume after a restore, past the numbers that the lost
// changes probably used. Mounts and NFS clients still hold those numbers, and would reach unrelated files if
// they were reused. Change counters derive from them too (D29). The distance is random, because the same state
// may be restored again.
func SkipLostInodes(ctx context.Context, m *meta.Store) error {
	list, err := m.Volumes(ctx)
	for i := 0; i < len(list) && (err == nil || errors.Is(err, fsapi.Corrupt)); i++ {
		if list[i].Deleting {
			continue
		}
		var next fsapi.Ino
		if next, err = m.NewIno(ctx, list[i].ID); err == nil {
			err = m.SkipInodeNumbers(ctx, list[i].ID, next+lostInodes+rand.N[fsapi.Ino](lostInodes))
		}
	}
	if errors.Is(err, fsapi.Corrupt) { // a damaged record must not prevent the restore: fsck reports it
		return nil
	}
	return err
}
