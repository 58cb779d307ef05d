package meta

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// lsmEngine counts the work of transactions as an LSM tree has it: their scans also pass over deleted keys.
type lsmEngine struct {
	kv.Engine
	deleted []string // sorted
	steps   int
}

type lsmTx struct {
	kv.Tx
	e *lsmEngine
}

func (e *lsmEngine) Update(ctx context.Context, o kv.UpdateOptions, fn func(kv.Tx) error) (kv.Seq, error) {
	return e.Engine.Update(ctx, o, func(w kv.Tx) error { return fn(lsmTx{w, e}) })
}

func (t lsmTx) Delete(key []byte) {
	if i, found := slices.BinarySearch(t.e.deleted, string(key)); !found {
		t.e.deleted = slices.Insert(t.e.deleted, i, string(key))
	}
	t.Tx.Delete(key)
}

func (t lsmTx) Peek(key []byte) ([]byte, bool, error) {
	t.e.steps++
	return t.Tx.Peek(key)
}

func (t lsmTx) PeekScan(from, to []byte, fn func(k, v []byte) (bool, error)) error {
	return t.Scan(from, to, fn)
}

func (t lsmTx) Scan(from, to []byte, fn func(k, v []byte) (bool, error)) error {
	first, _ := slices.BinarySearch(t.e.deleted, string(from))
	end := string(to)
	err := t.Tx.Scan(from, to, func(k, v []byte) (bool, error) {
		t.e.steps++
		more, err := fn(k, v)
		if !more {
			end = string(k)
		}
		return more, err
	})
	last, _ := slices.BinarySearch(t.e.deleted, end)
	t.e.steps += max(last-first, 0)
	return err
}

func newLSMFixture(t *testing.T) (*fixture, *lsmEngine) {
	e, err := mem.Open(mem.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { e.Close() })
	lsm := &lsmEngine{Engine: e}
	return newFixtureOn(t, lsm), lsm
}

// fragmented makes a file of n extents.
func (f *fixture) fragmented(name string, n int) fsapi.Ino {
	ino := f.make(fsapi.RootIno, name, fsapi.TypeRegular)
	for i := range n {
		f.write(ino, int64(i)*100, 100, byte(i))
	}
	return ino
}

func (f *fixture) repeat(step func() (more bool, err error)) {
	f.t.Helper()
	for more := true; more; {
		var err error
		more, err = step()
		f.is(err, nil)
	}
}

func TestLargeDeletionsTakeLinearTime(t *testing.T) {
	for name, prepare := range map[string]func(f *fixture, n int) (remove func()){
		"file": func(f *fixture, n int) func() {
			f.fragmented("f", n)
			f.is(f.remove(fsapi.RootIno, "f", UnlinkDelete), nil)
			return f.reclaim
		},
		"files": func(f *fixture, n int) func() {
			for i := range n {
				f.fragmented(fmt.Sprint(i), 1)
				f.is(f.remove(fsapi.RootIno, fmt.Sprint(i), UnlinkDelete), nil)
			}
			return f.reclaim
		},
		"snapshot": func(f *fixture, n int) func() {
			f.fragmented("f", n)
			id := f.snapshot("s")
			f.is(f.remove(fsapi.RootIno, "f", UnlinkDelete), nil)
			f.reclaim()
			f.is(f.s.DeleteSnapshot(t.Context(), f.vol, id), nil)
			return func() { f.repeat(func() (bool, error) { return f.s.ReclaimSnapshots(t.Context(), f.vol, 3) }) }
		},
		"volume": func(f *fixture, n int) func() {
			f.fragmented("f", n)
			f.is(f.s.DeleteVolume(t.Context(), f.vol), nil)
			return func() { f.repeat(func() (bool, error) { return f.s.ReclaimVolume(t.Context(), f.vol, 3) }) }
		},
		"truncation": func(f *fixture, n int) func() {
			ino := f.fragmented("f", n)
			return func() {
				for at := int64(fsapi.MaxFileSize); at > 0; {
					f.change(ino, func(tx *Tx, in *Inode) (err error) {
						at, err = ContinueTruncation(tx, in, 0, at, 3)
						return err
					})
				}
				if used := f.attr(ino).Used; used != 0 {
					t.Errorf("%d bytes are left", used)
				}
			}
		},
	} {
		cost := func(n int) int {
			f, e := newLSMFixture(t)
			remove := prepare(f, n)
			e.steps = 0
			remove()
			return e.steps
		}
		if small, large := cost(100), cost(1000); large > 12*small {
			t.Errorf("%s: %d steps for 100 records, and %d for 1000", name, small, large)
		}
	}
}

// A file that leaves the trash was last visible many snapshots ago.
func TestReclaimBehindManySnapshots(t *testing.T) {
	f, e := newLSMFixture(t)
	ino := f.fragmented("f", 200)
	first := f.snapshot("first")
	f.is(f.remove(fsapi.RootIno, "f", UnlinkToTrash), nil)
	for i := range 46 {
		f.snapshot(fmt.Sprint(i))
	}
	f.do(func(tx *Tx) error { return tx.TrashDrop(ino) })
	e.steps = 0
	f.do(func(tx *Tx) error { _, err := tx.Reclaim(1000); return err })
	if e.steps > 4*200 {
		t.Errorf("%d steps for 200 extents", e.steps)
	}
	f.is(f.s.ViewAt(t.Context(), f.vol, first, func(tx *Tx) error {
		list, err := tx.Extents(ino, 0, fsapi.MaxFileSize, 1000)
		if len(list) != 200 {
			t.Errorf("the snapshot has %d extents", len(list))
		}
		return err
	}), nil)
	f.allClean()
}

func TestTrashExpiryReadsWhatExpires(t *testing.T) {
	f, c := newCounted(t)
	dirs := map[time.Duration]fsapi.Ino{}
	for _, keep := range []time.Duration{time.Hour, 100 * time.Hour} {
		dirs[keep] = f.make(fsapi.RootIno, keep.String(), fsapi.TypeDirectory)
		f.change(dirs[keep], func(tx *Tx, in *Inode) error { return tx.SetPolicy(in, policy.Policy{Trash: keep}) })
	}
	trash := func(keep time.Duration, name string) {
		f.make(dirs[keep], name, fsapi.TypeRegular)
		f.is(f.remove(dirs[keep], name, UnlinkToTrash), nil)
	}
	expire := func(after time.Duration, busy string, want int, maxReads int64) {
		t.Helper()
		f.clock.Advance(after)
		purged := 0
		reads := c.Reads(func() {
			f.is(ExpireTrash(t.Context(), f.s, f.vol, age.At(f.clock.Now()), func(page []TrashEntry) (n int, err error) {
				for _, e := range page {
					switch {
					case e.Name == busy:
						continue
					case e.IsRemovedLink:
						f.do(func(tx *Tx) error { return tx.DropRemovedLinks([]TrashEntry{e}) })
					default:
						f.do(func(tx *Tx) error { return tx.TrashDrop(e.Ino) })
					}
					n++
				}
				purged += n
				return n, nil
			}), nil)
		})
		if purged != want || reads > maxReads {
			t.Errorf("%d entries expired with %d reads; want %d with at most %d", purged, reads, want, maxReads)
		}
	}
	for i := range 600 {
		trash(100*time.Hour, fmt.Sprint(i))
	}
	trash(time.Hour, "before the start")
	f.restart()
	f.is(SurveyTrash(t.Context(), f.s, f.vol), nil)
	expire(time.Minute, "", 0, 0)
	trash(time.Hour, "open")
	f.link(f.make(fsapi.RootIno, "linked", fsapi.TypeRegular), dirs[time.Hour], "link")
	f.is(f.remove(dirs[time.Hour], "link", UnlinkToTrash), nil)
	expire(2*time.Hour, "open", 2, 10)
	expire(time.Minute, "open", 0, 5)
	expire(time.Minute, "", 1, 5)
	expire(time.Minute, "", 0, 0)
	expire(100*time.Hour, "", 600, 1300)
	expire(time.Minute, "", 0, 0)
}

func TestSnapshotsCostWhatDiffers(t *testing.T) {
	f, c := newCounted(t)
	large := f.fragmented("large", 250)
	still, busy := f.make(fsapi.RootIno, "still", fsapi.TypeDirectory), f.make(fsapi.RootIno, "busy", fsapi.TypeDirectory)
	f.fill(still, 3000)
	bytesBySnapshot := map[string]int64{}
	search := func() {
		f.is(f.s.FilesInSegments(t.Context(), map[fsapi.SegmentID]bool{segID(1): true}, func(a AffectedFile) bool {
			bytesBySnapshot[a.Snapshot] = a.Bytes
			return true
		}), nil)
	}
	checkAlone, searchAlone := c.Reads(f.allClean), c.Reads(search)
	var ids []fsapi.SnapshotID
	for i := range 10 {
		f.make(busy, fmt.Sprint(i), fsapi.TypeRegular)
		ids = append(ids, f.snapshot(fmt.Sprint(i)))
		f.is(f.remove(busy, fmt.Sprint(i), UnlinkDelete), nil)
		if i == 4 {
			f.write(large, 0, 100, 1)
		}
	}
	if n := c.Reads(f.allClean); n > 2*checkAlone {
		t.Errorf("fsck reads %d keys with snapshots, and %d without", n, checkAlone)
	}
	if n := c.Reads(search); n > 3*searchAlone {
		t.Errorf("the search for affected files reads %d keys with snapshots, and %d without", n, searchAlone)
	}
	if b := bytesBySnapshot; len(b) != 11 || b["0"] != 100 || b["4"] != 100 || b["5"] != 200 || b["9"] != 200 {
		t.Errorf("affected bytes: %v", b)
	}
	var paths []string
	f.is(ChangedNames(t.Context(), f.s, f.vol, ids[4], ids[5], func(n SnapshotName) error { paths = append(paths, n.Path); return nil }), nil)
	if want := []string{"/large", "/busy", "/busy/4"}; !slices.Equal(paths, want) {
		t.Errorf("changed names: %q, want %q", paths, want)
	}

	for id, key := range map[fsapi.SnapshotID][]byte{
		ids[1]: dentryKey(nil, f.vol, busy, "1"), // the snapshot would lack a name
		ids[2]: dentryKey(nil, f.vol, busy, "3"), // it would show a later one
	} {
		f.raw(func(w kv.Tx) { w.Delete(historyKey(nil, id, key)) })
		if len(f.snapshotProblems(id)) == 0 {
			t.Errorf("snapshot %d has lost a history entry unnoticed", id)
		}
	}
}

func TestTrashExpiresAfterClockWentBack(t *testing.T) {
	f := newFixture(t)
	f.change(fsapi.RootIno, func(tx *Tx, in *Inode) error { return tx.SetPolicy(in, policy.Policy{Trash: time.Hour}) })
	f.make(fsapi.RootIno, "open", fsapi.TypeRegular)
	f.is(f.remove(fsapi.RootIno, "open", UnlinkToTrash), nil)
	var offered []time.Duration
	for _, hours := range []time.Duration{2, 0, 3} {
		f.is(ExpireTrash(t.Context(), f.s, f.vol, age.At(f.clock.Now().Add(hours*time.Hour)), func([]TrashEntry) (int, error) {
			offered = append(offered, hours)
			return 0, nil
		}), nil)
	}
	if !slices.Equal(offered, []time.Duration{2, 3}) {
		t.Errorf("the entry was due after %d hours", offered)
	}
}

func TestTrashExpiresWhatRepairHasListed(t *testing.T) {
	f := newFixture(t)
	ino := f.make(fsapi.RootIno, "f", fsapi.TypeRegular)
	f.is(f.remove(fsapi.RootIno, "f", UnlinkToTrash), nil)
	f.raw(func(w kv.Tx) { w.Delete(trashKey(nil, f.vol, f.attr(ino).Ctime.UnixNano(), ino)) })
	f.restart()
	due := func() (n int) {
		f.is(ExpireTrash(t.Context(), f.s, f.vol, age.At(f.clock.Now().AddDate(1, 0, 0)), func(page []TrashEntry) (int, error) {
			n += len(page)
			return 0, nil
		}), nil)
		return n
	}
	before := due()
	_, err := f.s.Checker().Repair(t.Context(), f.vol, nil, func(Problem) {})
	f.is(err, nil)
	if after := due(); before != 0 || after != 1 {
		t.Errorf("%d entries were due before the repair, and %d after it", before, after)
	}
}
