package local

import (
	"context"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file takes whole deletions out of the trash early, so that a deleted folder is complete or absent.

// PurgeWhole is Purge for the deletions to which some inodes belong.
//
// A small write must not cost a large deletion. So if the weights of a deletion's inodes add up to more than 1, or if it is
// incomplete already, it loses only the inodes that are listed.
func (d Deleted) PurgeWhole(ctx context.Context, inos []fsapi.Ino, weigh func(*meta.TrashedInode) (float64, error)) (int, error) {
	r := &d.FS.reclaimer
	list, err := r.describeTrashed(ctx, inos)
	if err == nil {
		list, err = r.completeDeletions(ctx, list, weigh)
	}
	if err != nil {
		return 0, err
	}
	return r.purgeFilesThenDirs(ctx, list, func(page []TrashEntry) (int, error) { return d.Purge(ctx, page) })
}

// describeTrashed leaves out the inodes that are not in the trash.
func (r *reclaimer) describeTrashed(ctx context.Context, inos []fsapi.Ino) (list []meta.TrashedInode, _ error) {
	var finder meta.DeletionFinder
	for page := range slices.Chunk(inos, trashEntriesPerTx) {
		known := len(list)
		err := r.view(ctx, func(tx *meta.Tx) error {
			list = list[:known]
			for _, ino := range page {
				if t, err := finder.Describe(tx, ino); err == nil {
					list = append(list, t)
				} else if fsapi.KindOf(err) != fsapi.NotExist {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return list, nil
}

// eachTrashedUntil calls fn for the inodes that were deleted no later than a time, newest first, until it returns false.
func (r *reclaimer) eachTrashedUntil(ctx context.Context, until time.Time, fn func(*meta.TrashedInode) (bool, error)) error {
	var finder meta.DeletionFinder
	var cursor meta.TrashIterator
	for cursor.StartAt(until); ; {
		var page []meta.TrashedInode
		err := r.view(ctx, func(tx *meta.Tx) (err error) {
			page, err = finder.Older(tx, &cursor)
			return err
		})
		if err != nil || len(page) == 0 {
			return err
		}
		for i := range page {
			if more, err := fn(&page[i]); !more || err != nil {
				return err
			}
		}
	}
}

// wholeDeletion is what completeDeletions has found of a deletion.
type wholeDeletion struct {
	inodes []meta.TrashedInode
	weight float64
}

// completeDeletions returns some, with the other inodes of those deletions that PurgeWhole takes whole.
func (r *reclaimer) completeDeletions(ctx context.Context, some []meta.TrashedInode, weigh func(*meta.TrashedInode) (float64, error)) ([]meta.TrashedInode, error) {
	if !slices.ContainsFunc(some, func(t meta.TrashedInode) bool { return !t.IsAlone() }) {
		return some, nil
	}
	var incomplete meta.IncompleteDeletions
	err := r.view(ctx, func(tx *meta.Tx) (err error) {
		incomplete, err = meta.FindIncompleteDeletions(tx)
		return err
	})
	if err != nil {
		return nil, err
	}

	var first, last time.Time
	whole := map[meta.DeletionID]*wholeDeletion{}
	for _, t := range some {
		if t.IsAlone() || incomplete.Has(t.Deletion, t.Ended) {
			continue
		}
		if len(whole) == 0 || t.Deleted.Before(first) {
			first = t.Deleted
		}
		if whole[t.Deletion], last = new(wholeDeletion), maxTime(last, t.Ended); t.Deletion.Selection != 0 {
			last = maxTime(last, t.Ended.Add(meta.DeletionSpan))
		}
	}
	if len(whole) == 0 {
		return some, nil
	}
	err = r.eachTrashedUntil(ctx, last, func(t *meta.TrashedInode) (bool, error) {
		if d := whole[t.Deletion]; d != nil {
			weight, err := weigh(t)
			if err != nil {
				return false, err
			}
			if d.inodes, d.weight = append(d.inodes, *t), d.weight+weight; d.weight > 1 {
				delete(whole, t.Deletion)
			}
			if t.Deleted.Before(first) {
				first = t.Deleted
			}
		}
		return len(whole) > 0 && first.Sub(t.Deleted) <= meta.DeletionSpan, nil
	})
	if err != nil {
		return nil, err
	}

	all := slices.DeleteFunc(some, func(t meta.TrashedInode) bool { return whole[t.Deletion] != nil })
	for _, d := range whole {
		all = append(all, d.inodes...)
	}
	return all, nil
}

// purgeFilesThenDirs passes inodes to purge, and returns how many it has purged. A directory stays if it is the way to an entry
// that stays, such as an open file or an earlier deletion.
func (r *reclaimer) purgeFilesThenDirs(ctx context.Context, list []meta.TrashedInode, purge func([]TrashEntry) (int, error)) (int, error) {
	var files []TrashEntry
	var born, last time.Time
	dirs := map[fsapi.Ino]*meta.TrashedInode{}
	for i := range list {
		if t := &list[i]; t.IsDir {
			if len(dirs) == 0 || t.Born.Before(born) {
				born = t.Born
			}
			dirs[t.Ino], last = t, maxTime(last, t.Deleted)
		} else if !t.Retained {
			files = append(files, TrashEntry{Ino: t.Ino, Deleted: t.Deleted})
		}
	}
	n, err := purge(files)
	if err != nil || len(dirs) == 0 {
		return n, err
	}
	err = r.eachTrashedUntil(ctx, last, func(t *meta.TrashedInode) (bool, error) {
		for dir := dirs[t.Parent]; dirs[t.Ino] == nil && dir != nil; dir = dirs[dir.Parent] {
			delete(dirs, dir.Ino)
		}
		return !t.Deleted.Before(born), nil
	})
	if err == nil {
		_, err = r.purgeRemovedLinks(ctx, func(e *TrashEntry) bool { return dirs[e.Parent] != nil })
	}
	if err != nil {
		return n, err
	}
	var empty []TrashEntry
	for _, t := range dirs {
		empty = append(empty, TrashEntry{Ino: t.Ino, Deleted: t.Deleted})
	}
	slices.SortFunc(empty, func(a, b TrashEntry) int { return a.Deleted.Compare(b.Deleted) }) // children first, in case of a crash
	m, err := purge(empty)
	return n + m, err
}
