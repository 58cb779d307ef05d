package drives

import (
	"context"
	"errors"
	"math/rand/v2"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// lostInodes is how many inode numbers a lost history is assumed to have used at most: those of 256 starts. It is small
// enough that dozens of restores leave the numbers within 32 bits.
const lostInodes = 1 << 24

// SkipLostInodes makes metadata that has gone back pass over the inode numbers that were likely used since. Mounts and NFS
// clients still have those, and would reach other files by them. Change counters derive from them, too (D29).
// The distance is random, because the same state may be restored again.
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
