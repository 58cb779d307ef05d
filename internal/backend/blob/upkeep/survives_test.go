package upkeep_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/blob/damage"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/tolerance"
)

// rotReplica damages the first frame of a replica, and registers that if known is set.
func (r *rig) rotReplica(id fsapi.SegmentID, on fsapi.DriveID, known bool) {
	r.drives[on-1].Damage(blob.SegmentName(id), func(b []byte) []byte { b[500] ^= 1; return b })
	if known {
		r.up.Damage().Add(r.t.Context(), id, on, damage.ByFsck, fsapi.Corrupt)
	}
}

// hasAtLeast reports whether the records of all chunks lead to written copies that survive what the given ones do.
func (r *rig) hasAtLeast(chunks []fsapi.Chunk, copies string) bool {
	return !slices.ContainsFunc(chunks, func(c fsapi.Chunk) bool {
		c, err := r.meta.Chunk(r.t.Context(), r.vol.ID, c.ID)
		r.must(err)
		s, err := r.meta.Segment(r.t.Context(), c.Loc.Segment)
		return err != nil || tolerance.Lowers(copiesOf(r.t, copies), tolerance.Achieved(s.Copies, nil))
	})
}

// D5: the cold copy has rotted since the first eviction read it back.
func TestEvictTrustsNoEarlierCheck(t *testing.T) {
	r := copiesRig(t, evictable, map[string]int{"hot": 1, "cold": 1})
	r.write("a", blob.Segment, random(1, 50_000))
	r.fulfil()
	id := r.segment().ID
	r.must(errors.Join(r.up.Evict(t.Context(), id, "hot"), r.promote(id)))
	r.rotReplica(id, 2, false)
	if err := r.up.Evict(t.Context(), id, "hot"); !errors.Is(err, fsapi.Corrupt) {
		t.Errorf("the only good copy was evicted: %v", err)
	}
	needed := 0
	r.must(r.up.EachLostWithout(t.Context(), 1, func(meta.SegmentUse) bool { needed++; return true }))
	if needed != 1 {
		t.Error("the drive with the only good copy may be removed")
	}
	r.check()
}

// That the hot copy is intact does not make a damaged cold one a replacement for the surplus.
func TestSurplusLeavesNoKnownDamage(t *testing.T) {
	for _, from := range []string{"hot:1,cold:2", "hot:2,cold:1"} {
		r := copiesRig(t, from, map[string]int{"hot": 2, "cold": 2})
		r.write("a", blob.Segment, random(1, 50_000))
		r.fulfil()
		r.rotReplica(r.segment().ID, r.segment().Copies[1].Drives[0], true)
		r.change(func(s *fsapi.Segment) { s.Want = copiesOf(t, twoCopies) })
		r.must(r.meta.Sync(t.Context()))
		r.fulfil()
		r.whole()
	}
}

// The old file has all its copies at the moment when the duplicate is acknowledged.
func TestDuplicateLowersNothing(t *testing.T) {
	for _, c := range []struct {
		old, dup string
		ack      policy.Ack
	}{
		{twoCopies, "hot:2,cold:1", policy.AckLocal},
		{twoCopies, "hot:2,cold:1", policy.AckRemote},
		{twoCopies, "hot:3", policy.AckLocal},
		{"cold:1", oneCopy, policy.AckLocal},
		{"hot:2", twoCopies, policy.AckLocal},
	} {
		for _, mode := range []blob.Mode{blob.Auto, blob.Segment} {
			t.Run(fmt.Sprint(c, mode), func(t *testing.T) {
				r := copiesRig(t, c.old, map[string]int{"hot": 3, "cold": 1})
				r.mkdir("old")
				r.setPolicy("old", c.old)
				r.setPolicy("", c.dup)
				chunks := r.write("f", blob.Segment, random(1, 20_000)).Chunks
				r.rename("f", "old/f")
				r.follow()
				r.vol.Policy.Copies, r.vol.Policy.Ack = copiesOf(t, c.dup), c.ack
				r.write("f", mode, random(1, 20_000))
				if !r.hasAtLeast(chunks, c.old) {
					t.Error("the old file has lost a copy")
				}
				r.follow()
				if !r.hasAtLeast(chunks, c.old) || !r.hasAtLeast(chunks, c.dup) {
					t.Error("one of the files lacks a copy in the end")
				}
				r.check()
				r.checkMeta()
			})
		}
	}
}

// A duplicate was stored again during an outage, and then lost. GC restores it from the old frames.
func TestOldFramesRestoreTheirSuccessor(t *testing.T) {
	for _, damaged := range []bool{false, true} {
		r := copiesRig(t, "cold:1", map[string]int{"hot": 1, "cold": 1})
		data := random(1, 100*4096)
		r.write("old", blob.Segment, data)
		if !damaged {
			data = data[:4096] // the old segment stays in use
		}
		plug := r.unplug(r.drives[1])
		r.vol.Policy.Copies = copiesOf(t, oneCopy)
		id := r.write("new", blob.Segment, data).Segments[0].ID
		plug()
		if damaged {
			r.fulfil()
			r.rotReplica(id, 1, true)
			r.rotReplica(id, 2, true)
		} else {
			r.giveUp(r.drives[0])
			r.addDrive("hot")
		}
		r.gc(upkeep.GCOptions{SkipDelay: true})
		r.check()
		_, live, err := r.meta.SegmentState(t.Context(), id)
		if err == nil && live > 0 {
			t.Errorf("damaged %v: %d bytes are still in the lost segment", damaged, live)
		}
	}
}

// As after a recovery: the drive of the duplicate is missing, but not given up.
func TestOldFramesRestoreAnUnreachableSuccessor(t *testing.T) {
	for _, shared := range []int{1, 100} { // the old segment stays in use, or dies
		r := copiesRig(t, "cold:1", map[string]int{"hot": 1, "cold": 1})
		data := random(1, 100*4096)
		r.write("old", blob.Segment, data)
		plug := r.unplug(r.drives[1])
		r.vol.Policy.Copies = copiesOf(t, oneCopy)
		id := r.write("new", blob.Segment, data[:shared*4096]).Segments[0].ID
		plug()
		r.unplug(r.drives[0])
		r.addDrive("hot")
		r.must(upkeep.RestoreFromOldFrames(t.Context(), r.up))
		if _, live, err := r.meta.SegmentState(t.Context(), id); err != nil || live > 0 {
			t.Errorf("%d shared chunks: %d bytes are still in the unreachable segment: %v", shared, live, err)
		}
	}
}

// The duplicate had all its copies, so no record of pending copies leads to it.
func TestOldFramesRestoreACompleteSuccessor(t *testing.T) {
	r := copiesRig(t, oneCopy, map[string]int{"hot": 1})
	data := random(1, 100*4096)
	r.write("old", blob.Segment, data)
	plug := r.unplug(r.drives[0])
	r.addDrive("hot")
	id := r.write("new", blob.Segment, data).Segments[0].ID
	plug()
	r.fulfil()
	r.unplug(r.drives[1])
	r.must(upkeep.RestoreFromOldFrames(t.Context(), r.up))
	if _, live, err := r.meta.SegmentState(t.Context(), id); err != nil || live > 0 {
		t.Errorf("%d bytes are still in the unreachable segment: %v", live, err)
	}
}

func TestRestoredSegmentIsNoLongerReported(t *testing.T) {
	r := copiesRig(t, oneCopy, map[string]int{"hot": 1})
	data := random(1, 50_000)
	r.write("a", blob.Segment, data)
	id := r.segment().ID
	r.rotReplica(id, 1, true)
	if _, err := r.up.Vacate(t.Context(), id); err != nil || len(r.up.Skipped(t.Context())) != 1 {
		t.Fatalf("the lost chunk is not reported: %v", err)
	}
	r.state(r.drives[0], drive.Suspect) // so that the write stores its own bytes
	r.addDrive("hot")
	r.write("again", blob.Segment, data)
	if list := r.up.Skipped(t.Context()); len(list) > 0 {
		t.Errorf("still reported: %v", list)
	}
}

func TestCopyReportsTheDamageThatItMeets(t *testing.T) {
	for copies, drives := range map[string]int{"hot:2": 2, "hot:2+1": 3} {
		r := copiesRig(t, copies, map[string]int{"hot": drives})
		r.write("a", blob.Segment, random(1, 220_000))
		r.fulfil()
		seg := r.segment()
		bad := seg.Copies[0].Drives[0]
		spoilers["bit"](r, r.drives[bad-1], 9000)
		r.addDrive("hot")
		var reported []fsapi.DriveID
		store, err := blob.New(blob.Options{
			Index: r.meta, Keys: blobtest.Keys{Cipher: fsapi.CipherAES256GCM}, Drives: r.set,
			OnBadPart: func(b blob.BadPart) { reported = append(reported, b.Drive) },
		})
		r.must(err)
		r.must(errors.Join(store.CopyPart(t.Context(), &seg, &seg.Copies[0], 0, r.drives[drives]), store.Close()))
		if !slices.Equal(reported, []fsapi.DriveID{bad}) {
			t.Errorf("%s: reported drives %v, want %v", copies, reported, bad)
		}
	}
}

// A snapshot has safe/d/f. Its cold copy stays until the snapshot goes, or the policy at that path drops it.
func TestSnapshotKeepsTheCopiesOfItsPath(t *testing.T) {
	move := func(r *rig) { r.rename("safe/d/f", "f") }
	for name, c := range map[string]struct {
		before, after func(r *rig)
		dropped       bool
	}{
		"moved":            {after: move},
		"shared":           {before: func(r *rig) { r.clone("safe/d/f", "g") }, after: move},
		"second name":      {before: func(r *rig) { move(r); r.link("f", "safe/d/f") }, after: func(r *rig) { r.unlink("safe/d/f", meta.UnlinkDelete) }},
		"directory moved":  {after: func(r *rig) { r.rename("safe/d", "d"); r.setPolicy("d", "hot:3") }},
		"policy lowered":   {after: func(r *rig) { move(r); r.setPolicy("safe", "hot:2") }, dropped: true},
		"moved beforehand": {before: move, after: func(*rig) {}, dropped: true},
		"directory deleted": {after: func(r *rig) {
			move(r)
			r.update(func(tx *meta.Tx) error {
				return tx.Rmdir(r.inode(tx, "safe"), "d", r.inode(tx, "safe/d"), meta.UnlinkDelete)
			})
			r.update(func(tx *meta.Tx) error {
				return tx.Rmdir(r.inode(tx, "."), "safe", r.inode(tx, "safe"), meta.UnlinkDelete)
			})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			r := copiesRig(t, "hot:2", map[string]int{"hot": 3, "cold": 1})
			r.mkdir("safe")
			r.setPolicy("safe", twoCopies)
			r.mkdir("safe/d")
			chunks := r.write("f", blob.Segment, random(1, 20_000)).Chunks
			clear(r.files)
			r.rename("f", "safe/d/f")
			r.follow()
			if c.before != nil {
				c.before(r)
			}
			for _, name := range []string{"first", "second"} {
				_, err := r.meta.CreateSnapshot(t.Context(), r.vol.ID, meta.Snapshot{Name: name})
				r.must(err)
			}
			c.after(r)
			r.relayout(fsapi.RootIno)
			r.relayout(r.setPolicy("", "hot:3"))
			if kept := r.hasAtLeast(chunks, "cold:1"); kept == c.dropped || !r.hasAtLeast(chunks, "hot:3") {
				t.Errorf("the cold copy was kept: %v; three hot ones: %v", kept, r.hasAtLeast(chunks, "hot:3"))
			}
		})
	}
}
