package upkeep_test

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/test/harness"
)

const (
	oneCopy   = "hot:1"
	twoCopies = "hot:1,cold:1"
	evictable = "hot:1:evictable,cold:1"
)

// treeRig has the directories safe and safe2 with twoCopies, archive with evictable, and inbox.
func treeRig(t *testing.T) *rig {
	t.Helper()
	r := copiesRig(t, oneCopy, map[string]int{"hot": 2, "cold": 1})
	r.mkdir("inbox")
	for name, copies := range map[string]string{"safe": twoCopies, "safe2": twoCopies, "archive": evictable} {
		r.mkdir(name)
		r.setPolicy(name, copies)
	}
	return r
}

// inode is that of a path without a leading slash; "." is the root.
func (r *rig) inode(tx *meta.Tx, p string) *meta.Inode {
	r.t.Helper()
	in, err := tx.Inode(fsapi.RootIno)
	for name := range strings.SplitSeq(p, "/") {
		if err == nil && name != "." {
			in, err = tx.Lookup(in.Ino, name)
		}
	}
	if err != nil {
		r.t.Fatalf("%s: %v", p, err)
	}
	return in
}

func (r *rig) ino(p string) (ino fsapi.Ino) {
	r.update(func(tx *meta.Tx) error {
		ino = r.inode(tx, p).Ino
		return nil
	})
	return ino
}

func (r *rig) mkdir(p string) {
	r.update(func(tx *meta.Tx) error {
		_, err := tx.Create(r.inode(tx, path.Dir(p)), path.Base(p), meta.NewInode{Type: fsapi.TypeDirectory})
		return err
	})
}

func (r *rig) rename(from, to string) {
	r.update(func(tx *meta.Tx) error {
		return tx.Rename(r.inode(tx, path.Dir(from)), path.Base(from), r.inode(tx, from), r.inode(tx, path.Dir(to)), path.Base(to), nil, false, meta.UnlinkDelete)
	})
}

func (r *rig) link(from, to string) {
	r.update(func(tx *meta.Tx) error { return tx.Link(r.inode(tx, path.Dir(to)), path.Base(to), r.inode(tx, from)) })
}

func (r *rig) unlink(p string, keep meta.UnlinkMode) {
	r.update(func(tx *meta.Tx) error {
		return tx.Unlink(r.inode(tx, path.Dir(p)), path.Base(p), r.inode(tx, p), keep)
	})
}

func (r *rig) clone(from, to string) {
	r.update(func(tx *meta.Tx) error {
		src := r.inode(tx, from)
		exts, err := tx.Extents(src.Ino, 0, src.Size, 1<<20)
		if err != nil {
			return err
		}
		in, err := tx.Create(r.inode(tx, path.Dir(to)), path.Base(to), meta.NewInode{Type: fsapi.TypeRegular})
		if err != nil {
			return err
		}
		in.Size = src.Size
		return tx.SetExtents(in, 0, in.Size, exts)
	})
}

// rechecks is how many records there are.
func (r *rig) rechecks() int {
	r.t.Helper()
	b, err := r.up.BacklogNow(r.t.Context())
	if err != nil {
		r.t.Fatal(err)
	}
	return b.PendingPaths
}

// follow runs upkeep until nothing is pending.
func (r *rig) follow() {
	r.t.Helper()
	defer r.run()()
	harness.Eventually(r.t, "nothing is pending", func() error {
		r.up.WakeQueue()
		_, started := r.meta.Setting(r.t.Context(), "copies.rechecked")
		b, err := r.up.BacklogNow(r.t.Context())
		if started == nil && err == nil && b.PendingPaths+b.Segments == 0 {
			return nil
		}
		return errors.Join(fmt.Errorf("the backlog is %+v", b), started, err)
	})
}

// mustHave checks that each chunk of a file lies in a segment that wants some copies, and has them.
func (r *rig) mustHave(p, copies string) {
	r.t.Helper()
	n := 0
	err := r.meta.FileChunks(r.t.Context(), r.vol.ID, r.ino(p), func(page *meta.FileChunks) error {
		for _, c := range page.Chunks {
			s, err := r.meta.Segment(r.t.Context(), c.Loc.Segment)
			if n++; err != nil {
				return err
			}
			if got := policy.Copies(s.Want).String(); got != copies || !s.MatchesPolicy() {
				return fmt.Errorf("a segment wants %s and is owed %v", got, s.PendingCopies())
			}
		}
		return nil
	})
	if err != nil || n == 0 {
		r.t.Errorf("%s should have %s: %d chunks, %v", p, copies, n, err)
	}
}

// A command that follows a write counts its segment, though the queue has not been scanned since.
func TestBacklogIsCurrent(t *testing.T) {
	r := copiesRig(t, twoCopies, map[string]int{"hot": 1, "cold": 1})
	r.drives[1].Fail = func(string, string) error { return fsapi.Errorf(fsapi.IO, "the drive failed") }
	r.writeFiles("scanned", 1)
	end := r.run()
	harness.Until(t, "the queue has been scanned", func() bool { return r.up.Backlog().Segments == 1 })
	end()
	r.writeFiles("new", 1)
	if b, err := r.up.BacklogNow(t.Context()); err != nil || b.Segments != 2 {
		t.Errorf("the backlog is %+v, %v; want 2 segments", b, err)
	}
}

// Status answers while the queue reads a large table, and does not say that nothing is pending.
func TestBacklogWhileQueueLoads(t *testing.T) {
	t.Parallel()
	r := copiesRig(t, twoCopies, map[string]int{"hot": 1, "cold": 1})
	r.writeFiles("f", 1)
	release, err := r.up.HoldQueue(t.Context())
	r.must(err)
	defer release()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
	defer cancel()
	if b, err := r.up.BacklogNow(ctx); err != nil || b.Segments != 1 {
		t.Errorf("the backlog is %+v, %v; want 1 segment", b, err)
	}
}

// However content comes into a directory, that is pending work at once, survives a restart, and
// ends with the directory's copies. Its neighbour in the segment keeps its own.
func TestCopiesFollowTheFile(t *testing.T) {
	ways := map[string]func(r *rig) string{
		"rename": func(r *rig) string { r.rename("f", "safe/f"); return "safe/f" },
		"clone":  func(r *rig) string { r.clone("f", "safe/f"); return "safe/f" },
		"link":   func(r *rig) string { r.link("f", "safe/f"); return "f" },
		"tree": func(r *rig) string {
			r.mkdir("inbox/sub")
			r.rename("f", "inbox/sub/f")
			r.rename("inbox", "safe/inbox")
			return "safe/inbox/sub/f"
		},
		"exchange": func(r *rig) string {
			r.mkdir("safe/d")
			r.update(func(tx *meta.Tx) error {
				return tx.Rename(r.inode(tx, "safe"), "d", r.inode(tx, "safe/d"), r.inode(tx, "."), "f", r.inode(tx, "f"), true, meta.UnlinkDelete)
			})
			return "safe/d"
		},
		"trash": func(r *rig) string {
			ino := r.ino("f")
			r.unlink("f", meta.UnlinkToTrash)
			r.update(func(tx *meta.Tx) error {
				_, err := tx.RestoreTrash(ino, r.inode(tx, "safe"), "f")
				return err
			})
			return "safe/f"
		},
		"out of a tree that waits": func(r *rig) string {
			r.rename("f", "inbox/f")
			r.rename("inbox", "safe/inbox")
			r.rename("safe/inbox/f", "safe2/f")
			return "safe2/f"
		},
		"linked out of a tree that waits": func(r *rig) string {
			r.rename("f", "inbox/f")
			r.rename("inbox", "safe/inbox")
			r.link("safe/inbox/f", "safe2/f")
			r.unlink("safe/inbox/f", meta.UnlinkDelete)
			return "safe2/f"
		},
		"policy without its job": func(r *rig) string {
			r.setPolicy("f", twoCopies)
			r.clock.Advance(time.Minute)
			return "f"
		},
	}
	for name, arrive := range ways {
		for _, packed := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s, packed %v", name, packed), func(t *testing.T) {
				r := treeRig(t)
				r.follow()
				r.write("f", blob.Auto, random(1, 20_000))
				r.write("other", blob.Auto, random(2, 20_000))
				if packed {
					r.together(nil)
				}
				at := arrive(r)
				if r.rechecks() == 0 {
					t.Error("nothing is pending")
				}
				r.open()
				r.follow()
				r.together(nil)
				r.fulfil()
				r.mustHave(at, twoCopies)
				r.mustHave("other", oneCopy)
				r.checkMeta()
			})
		}
	}
}

// Data that was on its way when its file moved is stored with the old copies, and noticed then.
func TestCopiesOfDataInFlight(t *testing.T) {
	r := treeRig(t)
	r.follow()
	r.update(func(tx *meta.Tx) error {
		_, err := tx.Create(r.inode(tx, "safe"), "f", meta.NewInode{Type: fsapi.TypeRegular})
		return err
	})
	b := r.store.NewBatch(t.Context(), r.vol.ID, r.class())
	if _, err := b.Add(t.Context(), 2, 0, random(1, 4096), false); err != nil {
		t.Fatal(err)
	}
	st, err := b.Finish(t.Context(), blob.Segment)
	if err != nil {
		t.Fatal(err)
	}
	r.update(func(tx *meta.Tx) error {
		if err := tx.RecordStored(st); err != nil {
			return err
		}
		return tx.SetExtents(r.inode(tx, "safe/f"), 0, 4096, []fsapi.Extent{st.Extents[0].Extent})
	})
	r.follow()
	r.mustHave("safe/f", twoCopies)
}

func TestMovesWithinOnePolicyAreFree(t *testing.T) {
	r := treeRig(t)
	r.write("f", blob.Segment, random(1, 20_000))
	r.rename("f", "inbox/f")
	r.rename("inbox", "safe/d")
	r.follow()
	r.rename("safe/d/f", "safe/d/g")
	r.rename("safe/d", "safe2/d")
	r.link("safe2/d/g", "safe/h")
	r.clone("safe/h", "safe/i")
	r.unlink("safe2/d/g", meta.UnlinkToTrash)
	if n := r.rechecks(); n != 0 {
		t.Errorf("%d records were written", n)
	}
}

// largeTree makes inbox a tree that needs a job. Every other file stays outside, so that the
// data must be rewritten.
func (r *rig) largeTree(files int) {
	for i := range 2 * files {
		r.write(fmt.Sprintf("f%04d", i), blob.Auto, random(uint64(i), 300))
		if i%2 == 0 {
			r.rename(fmt.Sprintf("f%04d", i), fmt.Sprintf("inbox/f%04d", i))
		}
	}
	r.together(nil)
	r.follow()
}

// A large tree costs one record. Its job goes on after a restart, and misses no file that is
// renamed behind it or out of the tree.
func TestLargeTreeWithRenamesAndRestart(t *testing.T) {
	harness.Slow(t)
	const files = 2100
	r := treeRig(t)
	r.follow()
	r.largeTree(files)
	r.rename("inbox", "safe/d")
	if n := r.rechecks(); n != 1 {
		t.Fatalf("%d records for one tree", n)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	steps := 0
	r.meta.relocated = func() {
		if steps++; steps == 2 {
			cancel()
		}
	}
	r.up.Run(ctx)
	r.meta.relocated = nil
	if jobs, err := r.up.Runner.Jobs(t.Context()); err != nil || len(jobs) != 1 || jobs[0].State.Ended() || r.rechecks() == 0 {
		t.Fatalf("interrupted: %+v, %v", jobs, err)
	}
	r.rename("safe/d/f4000", "safe/d/a")
	r.rename("safe/d/f4002", "safe2/b")
	r.open()
	r.follow()
	if moved := r.up.Progress().BytesMoved; moved >= 300*files {
		t.Errorf("%d bytes were rewritten after the restart", moved)
	}
	for _, p := range []string{"safe/d/f0000", "safe/d/f4198", "safe/d/a", "safe2/b"} {
		r.mustHave(p, twoCopies)
	}
	r.mustHave("f0001", oneCopy)
}

// A tree deeper than a walk can remember is followed to its end.
func TestCopiesOfADeepTree(t *testing.T) {
	r := treeRig(t)
	r.follow()
	deep := "inbox" + strings.Repeat("/d", 1030)
	r.update(func(tx *meta.Tx) (err error) {
		for dir, i := r.inode(tx, "inbox"), 0; i < 1030 && err == nil; i++ {
			dir, err = tx.Create(dir, "d", meta.NewInode{Type: fsapi.TypeDirectory})
		}
		return err
	})
	r.write("f", blob.Segment, random(1, 20_000))
	r.rename("f", deep+"/f")
	r.rename("inbox", "safe/inbox")
	r.follow()
	r.mustHave("safe/"+deep+"/f", twoCopies)
}

// A cancelled job leaves its files pending, says so, and is started again.
func TestCancelledRelayoutIsNotForgotten(t *testing.T) {
	r := treeRig(t)
	r.follow()
	r.write("f", blob.Segment, random(1, 20_000))
	j, err := r.up.Relayout(t.Context(), r.vol.ID, r.setPolicy("", twoCopies))
	if err == nil {
		j, err = r.up.Runner.Cancel(t.Context(), j.ID)
	}
	if err != nil || j.State != job.Cancelled {
		t.Fatalf("%+v, %v", j, err)
	}
	r.clock.Advance(time.Minute)
	if err := r.up.AwaitCopies(t.Context()); err != nil {
		t.Fatal(err)
	}
	if b, err := r.up.BacklogNow(t.Context()); err != nil || b.PendingPaths != 1 || !strings.Contains(b.PathErr, "cancelled") {
		t.Fatalf("%+v, %v", b, err)
	}
	r.clock.Advance(10 * time.Minute)
	r.follow()
	r.mustHave("f", twoCopies)
}

// A store of a version that kept no records is checked at its first start, and not again.
func TestFirstStartFindsMissingCopies(t *testing.T) {
	r := treeRig(t)
	moveUnnoticed := func(name string, seed uint64) {
		r.write(name, blob.Segment, random(seed, 20_000))
		r.rename(name, "safe/"+name)
		list, err := r.meta.Rechecks(t.Context(), meta.Recheck{}, 10)
		if err == nil {
			_, err = r.meta.ClaimRechecks(t.Context(), r.vol.ID, list, meta.ClaimedByQueue)
		}
		if err == nil {
			err = r.meta.ClearRechecks(t.Context(), r.vol.ID, list, meta.ClaimedByQueue)
		}
		if err != nil || r.rechecks() != 0 {
			t.Fatalf("records are left: %v", err)
		}
	}
	moveUnnoticed("f", 1)
	if err := r.meta.DeleteSetting(t.Context(), "copies.rechecked"); err != nil {
		t.Fatal(err)
	}
	r.follow()
	r.mustHave("safe/f", twoCopies)
	moveUnnoticed("g", 2)
	r.open()
	r.follow()
	r.mustHave("safe/g", oneCopy)
}

// A clone that finds its copies sufficient while a relayout takes them away keeps them.
func TestCloneDuringLowering(t *testing.T) {
	r := treeRig(t)
	r.write("f", blob.Segment, random(1, 20_000))
	r.rename("f", "safe/f")
	r.follow()
	r.rename("safe/f", "inbox/f")
	cloned := false
	r.meta.before = func() {
		if !cloned {
			cloned = true
			r.clone("inbox/f", "safe/g")
		}
	}
	if _, err := r.up.DropUnwantedCopies(t.Context(), r.vol.ID, r.ino("inbox/f")); err != nil || !cloned {
		t.Fatalf("cloned: %v, %v", cloned, err)
	}
	r.meta.before = nil
	list, err := r.meta.Rechecks(t.Context(), meta.Recheck{}, 10)
	if err != nil || len(list) != 2 {
		t.Errorf("the clone has no record: %+v, %v", list, err)
	}
	r.follow()
	r.mustHave("safe/g", twoCopies)
}

// A segment that is asked for more copies while it is being compacted hands that on.
func TestCompactionKeepsNewCopies(t *testing.T) {
	r := treeRig(t)
	r.together(map[string][]byte{"f": random(1, 20_000), "gone": random(2, 60_000)})
	r.remove("gone")
	if _, err := r.up.Sweep(t.Context()); err != nil {
		t.Fatal(err)
	}
	var moved atomic.Bool
	for _, d := range r.drives {
		d.Fail = func(op, _ string) error {
			if op == "Create" && moved.CompareAndSwap(false, true) {
				r.rename("f", "safe/f")
				if _, err := r.up.DropUnwantedCopies(t.Context(), r.vol.ID, r.ino("safe/f")); err != nil {
					t.Error(err)
				}
			}
			return nil
		}
	}
	if rep, err := r.up.Compact(t.Context(), true); err != nil || rep.Chunks == 0 || !moved.Load() {
		t.Fatalf("%+v, %v, moved: %v", rep, err, moved.Load())
	}
	r.fulfil()
	r.mustHave("safe/f", twoCopies)
}

// A file with a name pins what it shares. One in the trash keeps its copies but pins none, which
// the weekly relayout finds out.
func TestTrashPinsNothing(t *testing.T) {
	r := treeRig(t)
	r.together(map[string][]byte{"f": random(1, 20_000), "other": random(2, 20_000)})
	r.clone("f", "archive/f")
	r.follow()
	r.mustHave("archive/f", twoCopies)
	pins, err := r.up.DropUnwantedCopies(t.Context(), r.vol.ID, r.ino("archive"))
	if err != nil || len(pins) != 1 || pins[0].File != r.ino("archive/f") || pins[0].SharedWith != r.ino("f") {
		t.Fatalf("%+v, %v", pins, err)
	}
	r.unlink("f", meta.UnlinkToTrash)
	// The week begins with the scheduler's first look, which follow does not wait for.
	if err := r.up.Attend(t.Context()); err != nil {
		t.Fatal(err)
	}
	r.clock.Advance(8 * 24 * time.Hour)
	end := r.run()
	r.find(upkeep.JobRelayout, job.Done)
	end()
	r.fulfil()
	r.mustHave("archive/f", evictable)
	r.mustHave("other", oneCopy)
}
