package readonly

import (
	"context"
	"iter"
	"math"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Page is how many names or extents are read in one transaction.
const Page = 256

// Tree is a volume or one of its snapshots. Its iterators hold no transaction while the loop body
// runs, and end after they have yielded an error.
type Tree struct {
	Meta     *meta.Store
	Volume   fsapi.VolumeID
	Snapshot fsapi.SnapshotID // 0: the volume itself
}

// View runs fn in a read-only transaction.
func (t Tree) View(ctx context.Context, fn func(*meta.Tx) error) error {
	return t.Meta.ViewAt(ctx, t.Volume, t.Snapshot, fn)
}

// Entries yields the entries of a directory with their attributes, sorted by name.
func (t Tree) Entries(ctx context.Context, dir fsapi.Ino) iter.Seq2[*fsapi.Dirent, error] {
	return paged(&fsapi.Dirent{}, func(last *fsapi.Dirent) (list []fsapi.Dirent, err error) {
		err = t.View(ctx, func(tx *meta.Tx) (err error) {
			list, err = tx.ReadDir(dir, last.Name, Page)
			return err
		})
		return list, err
	})
}

// Extents yields the extents of a file that end after the byte offset off, ascending.
func (t Tree) Extents(ctx context.Context, ino fsapi.Ino, off int64) iter.Seq2[*fsapi.Extent, error] {
	return paged(&fsapi.Extent{Off: off}, func(last *fsapi.Extent) ([]fsapi.Extent, error) {
		return t.ExtentPage(ctx, ino, last.End())
	})
}

// ExtentPage returns the first Page of Extents.
func (t Tree) ExtentPage(ctx context.Context, ino fsapi.Ino, off int64) (list []fsapi.Extent, err error) {
	err = t.View(ctx, func(tx *meta.Tx) (err error) {
		list, err = tx.Extents(ino, off, math.MaxInt64, Page)
		return err
	})
	return list, err
}

// paged yields the items after start, until next returns a short page.
func paged[T any](start *T, next func(last *T) ([]T, error)) iter.Seq2[*T, error] {
	return func(yield func(*T, error) bool) {
		for last := start; ; {
			list, err := next(last)
			if err != nil {
				yield(nil, err)
				return
			}
			for i := range list {
				if last = &list[i]; !yield(last, nil) {
					return
				}
			}
			if len(list) < Page {
				return
			}
		}
	}
}
