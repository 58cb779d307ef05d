package local

import (
	"path"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file chooses what a scope of the trash loses when it exceeds its quota (see trashbound.go).
//
//   - A deletion goes whole, as far as the scope has it. It counts as one entry of the class that has most of it.
//   - An entry goes only if the rest of its class and the higher classes fill the quota without it. So churn never
//     pushes out a real deletion.
//   - Deletions evict no more than they add, so lowering a quota takes nothing away.
//   - The latest deletion of each class stays whole. The trash does not know which removals were one command. But
//     those since the last change of any deleted file were all under the quota at once, so churn cannot inflate them.
//
// Each class can therefore reach the quota, and exceed it by one deletion, if the lower ones are filled after the higher.

// evictionLogInterval is the shortest time between two reports of a volume's evictions.
const evictionLogInterval = time.Minute

// trashGrowth is what deletions have added to one class of a scope.
type trashGrowth struct {
	added   fsapi.Usage // since the last trim
	pending fsapi.Usage // added earlier, when the entries to evict were open or too large
	changed time.Time   // the latest trashCharge.changed; what was deleted from then on stays

	// The latest removals of inodes that all existed at runStart. If they exceed the quota, changed stands still until
	// the next trim: a later deletion must not evict them with what they have added themselves.
	run       fsapi.Usage
	runStart  time.Time
	overQuota bool
}

func (g *trashGrowth) add(by fsapi.Usage, changed, now time.Time, q meta.Quota) {
	if changed.After(now) { // by the clock of a client
		changed = now
	}
	if !g.overQuota {
		g.changed = maxTime(g.changed, changed)
		if changed.After(g.runStart) {
			g.run, g.runStart = fsapi.Usage{}, now
		}
	}
	addUsage(&g.added, by.Bytes, by.Inodes)
	addUsage(&g.run, by.Bytes, by.Inodes)
	overBytes := q.Bytes > 0 && g.run.Bytes > q.Bytes
	overInodes := q.Inodes > 0 && g.run.Inodes > q.Inodes
	g.overQuota = overBytes || overInodes
}

// addUsage adds amounts that may be negative to u, which stops at zero.
func addUsage(u *fsapi.Usage, bytes, inodes int64) {
	u.Bytes, u.Inodes = max(u.Bytes+bytes, 0), max(u.Inodes+inodes, 0)
}

// eviction is one trim of a scope, from its highest class to its lowest. REQUIRES trimMu.
type eviction struct {
	t         *trashTrimmer
	scope     meta.TrashScope
	quota     meta.Quota
	restoring []undeletePlan

	finder    meta.DeletionFinder
	classes   [meta.TrashClasses]fsapi.Usage      // the size of each, until it is trimmed
	deletions map[meta.DeletionID]*scopedDeletion // those with several inodes that have not been considered yet

	size   fsapi.Usage // of the classes so far
	credit fsapi.Usage // what deletions have added to those, and not evicted yet
}

// scopedDeletion is the part of a deletion that lies in one scope.
type scopedDeletion struct {
	inos    []fsapi.Ino
	classes [meta.TrashClasses]fsapi.Usage
	ended   time.Time
}

func (d *scopedDeletion) add(e *scopedEntry) {
	d.inos, d.ended = append(d.inos, e.Ino), maxTime(d.ended, e.Deleted)
	addUsage(&d.classes[e.Class], e.Bytes, 1)
}

// mainClass returns the class that takes most of a quota. One old file must not shield a tree of churn, nor one new file
// expose a tree of photos.
func (d *scopedDeletion) mainClass(q meta.Quota) (main meta.TrashClass) {
	var most float64
	for class, u := range d.classes {
		var share float64
		if q.Bytes > 0 {
			share = float64(u.Bytes) / float64(q.Bytes)
		}
		if q.Inodes > 0 {
			share += float64(u.Inodes) / float64(q.Inodes)
		}
		if u.Inodes > 0 && share >= most {
			main, most = meta.TrashClass(class), share
		}
	}
	return main
}

// takeDeletion returns the deletion that an entry stands for. It returns nil if another entry does.
func (ev *eviction) takeDeletion(e *scopedEntry) *scopedDeletion {
	if e.alone {
		d := &scopedDeletion{}
		d.add(e)
		return d
	}
	d := ev.deletions[e.deletion]
	if d == nil || d.mainClass(ev.quota) != e.Class {
		return nil
	}
	delete(ev.deletions, e.deletion)
	return d
}

func (ev *eviction) isOpen(ino fsapi.Ino) bool {
	open, _ := ev.t.handles(ino)
	return open
}

// isInUse reports whether a file of deletion d is open, or a restore has its entry e.
func (ev *eviction) isInUse(d *scopedDeletion, e *scopedEntry) bool {
	return slices.ContainsFunc(d.inos, ev.isOpen) || isBeingRestored(ev.restoring, &TrashEntry{Deleted: e.Deleted})
}

// trimClass evicts from a class, oldest first, and updates g.pending.
func (ev *eviction) trimClass(class meta.TrashClass, g *trashGrowth) error {
	q, size, credit := ev.quota, &ev.size, &ev.credit
	addUsage(size, ev.classes[class].Bytes, ev.classes[class].Inodes)
	addUsage(credit, g.added.Bytes, g.added.Inodes)
	var skipped fsapi.Usage
	var skips int
	err := ev.forEachPage(class, func(page []scopedEntry) (more bool, err error) {
		var inos []fsapi.Ino
		var bytes int64
		more = true
		for i := range page {
			e := &page[i]
			if e.Gone {
				continue
			}
			var pending fsapi.Usage
			if skips == 0 { // it was saved up for the oldest entry, and newer ones must not go in its place
				pending = g.pending
			}
			allowance := fsapi.Usage{Bytes: credit.Bytes + pending.Bytes, Inodes: credit.Inodes + pending.Inodes}
			// Held keeps a tree whole in which files changed during its deletion, as those with several names do.
			overBytes := q.Bytes > 0 && size.Bytes > max(q.Bytes, e.Held.Bytes)
			overInodes := q.Inodes > 0 && size.Inodes > max(q.Inodes, e.Held.Inodes)
			needsBytes := overBytes && allowance.Bytes > 0
			needsInodes := overInodes && allowance.Inodes > 0
			if !e.Deleted.Before(g.changed) {
				// This entry and all newer ones belong to the latest deletion, which stays whole.
				more = false
				break
			}
			searchesBytes := needsBytes && skips < trashEntriesPerTx
			if !needsInodes && !searchesBytes {
				more = false
				break
			}

			d := ev.takeDeletion(e)
			if d == nil {
				// It was considered with an earlier entry, or counts in another class.
				continue
			}
			if !d.ended.Before(g.changed) {
				// It reaches into the latest deletion.
				continue
			}
			own := d.classes[class]
			if !needsInodes && own.Bytes == 0 {
				// Evicting it would not help.
				continue
			}
			// It goes only if deletions have added as much, and the rest fills the quota without it.
			dueByInodes := needsInodes && own.Inodes <= min(allowance.Inodes, size.Inodes-q.Inodes)
			dueByBytes := needsBytes && own.Bytes > 0 && own.Bytes <= min(allowance.Bytes, size.Bytes-q.Bytes)
			due := dueByInodes || dueByBytes
			if !due || ev.isInUse(d, e) {
				addUsage(&skipped, own.Bytes, own.Inodes)
				skips++
				continue
			}

			inos = append(inos, d.inos...)
			for c, u := range d.classes {
				bytes += u.Bytes
				if meta.TrashClass(c) >= class { // size counts these classes already
					addUsage(size, -u.Bytes, -u.Inodes)
				} else {
					addUsage(&ev.classes[c], -u.Bytes, -u.Inodes)
				}
			}
			paid := fsapi.Usage{Bytes: min(own.Bytes, pending.Bytes), Inodes: min(own.Inodes, pending.Inodes)}
			addUsage(&g.pending, -paid.Bytes, -paid.Inodes)
			addUsage(credit, paid.Bytes-own.Bytes, paid.Inodes-own.Inodes)
		}
		return more, ev.purge(inos, bytes)
	})
	was := g.pending
	g.pending = fsapi.Usage{}
	if !g.overQuota {
		// What could not be spent on the skipped entries is saved up for them.
		addUsage(&g.pending, min(was.Bytes+credit.Bytes, skipped.Bytes, size.Bytes-q.Bytes), min(was.Inodes+credit.Inodes, skipped.Inodes, size.Inodes-q.Inodes))
	}
	addUsage(credit, min(was.Bytes-g.pending.Bytes, 0), min(was.Inodes-g.pending.Inodes, 0))
	return err
}

// evictionReport is what a scope has lost since it was last logged.
type evictionReport struct {
	dir     string // of the first entry
	entries int
	bytes   int64
}

// purge evicts inodes that have bytes in all.
func (ev *eviction) purge(inos []fsapi.Ino, bytes int64) error {
	if len(inos) == 0 {
		return nil
	}
	t := ev.t
	r := t.evicted[ev.scope]
	if r.dir == "" {
		_ = t.view(t.ctx, func(tx *meta.Tx) error { // else the log lacks the directory
			e, err := tx.TrashEntry(inos[0])
			if err == nil {
				r.dir = path.Dir(cleanPath(e.Path))
			}
			return err
		})
	}
	list, err := t.reclaimer.describeTrashed(t.ctx, inos)
	if err != nil {
		return err
	}
	n, err := t.reclaimer.purgeFilesThenDirs(t.ctx, list, t.purgeEntries)
	if n > 0 {
		t.evicted[ev.scope] = evictionReport{r.dir, r.entries + n, r.bytes + bytes}
	}
	return err
}

// purgeEntries is reclaimer.purgeInodes for any number of entries.
func (t *trashTrimmer) purgeEntries(entries []TrashEntry) (count int, _ error) {
	for page := range slices.Chunk(entries, trashEntriesPerTx) {
		inos := make([]fsapi.Ino, len(page))
		for i := range page {
			inos[i] = page[i].Ino
		}
		n, err := t.reclaimer.purgeInodes(t.ctx, inos)
		if count += n; err != nil {
			return count, err
		}
	}
	return count, nil
}

// logEvictions reports the evictions since the last report, unless that was recent. REQUIRES trimMu.
func (t *trashTrimmer) logEvictions() {
	if len(t.evicted) == 0 || t.now().Sub(t.loggedAt) < evictionLogInterval {
		return
	}
	for _, r := range t.evicted {
		t.o.Log.Info("the trash exceeded a quota, so deleted files were evicted before they expired", "dir", r.dir, "entries", r.entries, "bytes", r.bytes)
	}
	clear(t.evicted)
	t.loggedAt = t.now()
}
