package upkeep_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// unrecorded writes a segment with a version of inode 7 for each of contents, and does not record it.
func (r *rig) unrecorded(contents ...[]byte) fsapi.Segment {
	r.t.Helper()
	b := r.store.NewBatch(r.t.Context(), r.vol.ID, r.class())
	for _, data := range contents {
		_, err := b.Add(r.t.Context(), 7, 0, data, false)
		r.must(err)
	}
	st, err := b.Finish(r.t.Context(), blob.Segment)
	r.must(err)
	return st.Segments[0]
}

// startAt restarts the store on metadata whose last batch is seq.
func (r *rig) startAt(seq uint64) {
	r.clock.Advance(time.Second)
	r.durableSeq.Store(seq)
	r.open()
	r.must(r.meta.RecordStart(r.t.Context(), meta.Start{Time: r.clock.Now(), Seq: seq}))
}

func (r *rig) rewind(how meta.Rewind) {
	r.must(r.meta.RecordRewind(r.t.Context(), how))
	r.startAt(1)
}

func (r *rig) wantBlobsAfterGC(want int) {
	r.t.Helper()
	if rep := r.gc(upkeep.GCOptions{SkipDelay: true}); r.blobs() != want {
		r.t.Fatalf("%d blobs are left, want %d: %+v", r.blobs(), want, rep)
	}
}

func (r *rig) wantQuarantine(want ...meta.QuarantineCause) {
	r.t.Helper()
	use, err := r.up.QuarantineUse(r.t.Context())
	r.must(err)
	var got []meta.QuarantineCause
	for _, g := range use.Groups {
		got = append(got, slices.Repeat([]meta.QuarantineCause{g.Cause}, int(g.Segments))...)
	}
	if !slices.Equal(got, want) {
		r.t.Fatalf("in quarantine: %v, want %v", got, want)
	}
}

func (r *rig) wantLostAndFound(want ...[]byte) {
	r.t.Helper()
	var files [][]fsapi.Extent
	r.update(func(tx *meta.Tx) error {
		dir, err := tx.LostAndFound()
		r.must(err)
		list, err := tx.ReadDir(dir.Ino, "", 100)
		for _, e := range list {
			in, err := tx.Lookup(dir.Ino, e.Name)
			r.must(err)
			extents, err := tx.Extents(in.Ino, 0, in.Size, 1000)
			r.must(err)
			files = append(files, extents)
		}
		return err
	})
	var got [][]byte
	for _, extents := range files {
		data := make([]byte, extents[len(extents)-1].End())
		for _, e := range extents {
			r.must(r.store.ReadExtent(r.t.Context(), r.vol.ID, &e, 0, data[e.Off:e.End()]))
		}
		got = append(got, data)
	}
	slices.SortFunc(got, bytes.Compare)
	if slices.SortFunc(want, bytes.Compare); !slices.EqualFunc(got, want, bytes.Equal) {
		r.t.Fatalf("lost+found has %d files, want %d with the content that was written", len(got), len(want))
	}
}

func eachLayout(t *testing.T, fn func(t *testing.T, r *rig, parts int)) {
	t.Run("replicas", func(t *testing.T) { fn(t, newRig(t, 2), 2) })
	t.Run("shards", func(t *testing.T) { fn(t, copiesRig(t, "warm:2+1", map[string]int{"warm": 3}), 3) })
}

// D32: the 30 days count from the discovery, however old the segment is.
func TestUnknownSegmentIsQuarantined(t *testing.T) {
	eachLayout(t, func(t *testing.T, r *rig, parts int) {
		r.unrecorded(random(1, 60_000))
		r.clock.Advance(2 * upkeep.QuarantineTime)
		r.open()
		r.wantBlobsAfterGC(parts)
		r.clock.Advance(upkeep.QuarantineTime - time.Minute)
		r.open()
		r.wantBlobsAfterGC(parts)
		r.wantQuarantine(meta.CauseUnknown)
		r.clock.Advance(time.Minute)
		r.wantBlobsAfterGC(0)
		r.wantQuarantine()
		r.wantLostAndFound()
	})
}

// After a recovery, each drive is examined when it can be read. Two versions of one range both come back.
func TestNewerFilesReachLostAndFound(t *testing.T) {
	eachLayout(t, func(t *testing.T, r *rig, parts int) {
		first, second := random(1, 60_000), random(2, 60_000)
		r.unrecorded(first, second)
		r.rewind(meta.Rewind{})
		for _, d := range r.drives {
			r.must(r.set.SetState(d.Info().ID, drive.Offline))
		}
		r.wantBlobsAfterGC(parts)
		for _, d := range r.drives {
			r.must(r.set.SetState(d.Info().ID, drive.Online))
			if done, err := r.up.SweepIfDue(t.Context()); err != nil || !done {
				t.Fatalf("the sweep for drive %s: %v, %v", d.Info().Name, done, err)
			}
		}
		r.wantLostAndFound(first, second)
		r.wantQuarantine()
		r.checkMeta()
	})
}

// A crash between recording a segment and creating its files loses nothing, even if GC gets there first.
func TestInterruptedAdoptionIsCompleted(t *testing.T) {
	for _, collect := range []bool{false, true} {
		r, data := newRig(t, 1), random(1, 60_000)
		r.unrecorded(data)
		r.rewind(meta.Rewind{})
		ctx, cancel := context.WithCancel(t.Context())
		r.meta.relocated = cancel
		if _, err := r.up.Reconcile(ctx, upkeep.Observer{}); err == nil {
			t.Fatal("the adoption was not interrupted")
		}
		r.wantLostAndFound()
		r.clock.Advance(2 * upkeep.QuarantineTime)
		if r.open(); collect {
			r.wantBlobsAfterGC(1)
		}
		r.sweep()
		r.wantLostAndFound(data)
		r.wantQuarantine()
	}
}

// movedUnrecorded writes the file "old", whose only intact copy is in an unrecorded segment, together with newer.
func (r *rig) movedUnrecorded(newer []byte) fsapi.Segment {
	old := random(9, 20_000)
	s := r.unrecorded(old, newer)
	r.drives[0].Remove(blob.SegmentName(r.write("old", blob.Segment, old).Segments[0].ID))
	return s
}

// Whatever else is known of a segment, it is not deleted while a file lacks one of its chunks.
func TestLackedChunksAreAdopted(t *testing.T) {
	for _, dead := range []bool{false, true} {
		r := newRig(t, 1)
		if s := r.movedUnrecorded(random(1, 4096)); dead {
			r.must(r.meta.PutTombstone(t.Context(), s.ID))
		}
		r.open()
		r.gc(upkeep.GCOptions{Quarantine: upkeep.ReleaseQuarantine})
		r.check()
		r.wantLostAndFound()
	}
}

// A rollback has recorded the successor of a compacted segment, but a file that it has brought back points to the old one.
func TestDeadFramesAreAdopted(t *testing.T) {
	r := newRig(t, 1)
	_, err := r.meta.Relocate(t.Context(), r.vol.ID, []fsapi.Segment{r.movedUnrecorded(random(1, 4096))}, nil)
	r.must(err)
	r.rewind(meta.Rewind{Rollback: true, Hold: true})
	r.sweep()
	r.check()
}

// An outage during the first look at a segment does not put off its adoption until the quarantine ends.
func TestUnexaminedOrphanIsTriedAgain(t *testing.T) {
	r := newRig(t, 1)
	r.movedUnrecorded(random(1, 4096))
	r.open()
	r.drives[0].Fail = func(op, _ string) error {
		if op == "ReadAt" {
			return fsapi.TimedOut
		}
		return nil
	}
	r.sweep()
	r.drives[0].Fail = nil
	r.sweep()
	r.check()
}

// Content whose volume is gone stays in quarantine, and is not recorded again by each sweep.
func TestNewerFilesOfAMissingVolume(t *testing.T) {
	r := newRig(t, 1)
	s := r.unrecorded(random(1, 60_000))
	r.must(r.meta.DeleteVolume(t.Context(), r.vol.ID))
	r.rewind(meta.Rewind{})
	rep := r.sweep()
	if _, err := r.meta.Segment(t.Context(), s.ID); !errors.Is(err, fsapi.NotExist) || rep.Unfinished {
		t.Errorf("its record: %v; %+v", err, rep)
	}
	r.wantQuarantine(meta.CauseNewer)
}

// D22: quarantined data keeps its key, also while its drive is unreachable.
func TestQuarantineKeepsKeys(t *testing.T) {
	r := keyed(t, 1)
	r.unrecorded(random(1, 60_000))
	r.open()
	r.sweep()
	r.rotate()
	for _, state := range []drive.State{drive.Online, drive.Offline} {
		r.must(r.set.SetState(1, state))
		if r.must(r.up.Reencrypt(t.Context(), true)); len(r.versions()) != 2 {
			t.Errorf("with the drive %v, the keys are %v", state, r.versions())
		}
	}
}

// An outage is no loss: the orphan stays, and the file keeps its location.
func TestOrphanWaitsForTheOtherCopyOfItsChunks(t *testing.T) {
	r, data := newRig(t, 1), random(1, 20_000)
	orphan := r.unrecorded(data)
	name := blob.SegmentName(r.write("a", blob.Segment, data).Segments[0].ID)
	r.must(r.meta.PutTombstone(t.Context(), orphan.ID))
	r.drives[0].Fail = func(_, of string) error {
		if of == name {
			return fsapi.TimedOut
		}
		return nil
	}
	if rep := r.sweep(); rep.Deleted != 0 || rep.Adopted != 0 || rep.Waiting != 1 {
		t.Errorf("%+v", rep)
	}
	r.drives[0].Fail = nil
	r.wantBlobsAfterGC(1)
}

// The newer content in a segment that a rollback has adopted outlasts the files that needed the segment.
func TestRollbackQuarantinesNewerContent(t *testing.T) {
	r, newer := newRig(t, 1), random(1, 100_000)
	r.movedUnrecorded(newer)
	r.rewind(meta.Rewind{Rollback: true})
	r.sweep()
	r.check()
	r.wantLostAndFound()
	r.wantBlobsAfterGC(1) // compacting it would free nothing
	r.remove("old")
	r.wantBlobsAfterGC(1)
	r.wantQuarantine(meta.CauseRollback)
	r.write("again", blob.Segment, random(9, 20_000))
	r.gc(upkeep.GCOptions{Quarantine: upkeep.RestoreQuarantine})
	r.wantLostAndFound(newer)
}

// What dies after a rollback may be live in the history that an undo returns to. It is not free space (D30).
func TestUndoHold(t *testing.T) {
	for name, end := range map[string]func(r *rig){
		"expires":  func(r *rig) { r.clock.Advance(upkeep.QuarantineTime); r.sweep() },
		"released": func(r *rig) { r.gc(upkeep.GCOptions{Quarantine: upkeep.ReleaseQuarantine}) },
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, 1)
			r.write("a", blob.Segment, random(1, 60_000))
			r.write("b", blob.Segment, random(2, 60_000))
			r.rewind(meta.Rewind{Rollback: true, Hold: true})
			r.remove("a")
			_, err := r.up.Sweep(t.Context())
			r.must(err)
			if free, err := r.up.Space.Garbage(t.Context()); err != nil || free[1] != 0 {
				t.Errorf("counted as free: %v, %v", free, err)
			}
			if use, err := r.up.QuarantineUse(t.Context()); err != nil || len(use.Groups) != 1 || use.Groups[0].Bytes[1] < 60_000 {
				t.Errorf("before GC has dropped its record, the quarantine shows %+v, %v", use, err)
			}
			r.write("later", blob.Segment, random(3, 60_000))
			r.remove("later")
			r.wantBlobsAfterGC(2)
			r.wantQuarantine(meta.CauseRollback)
			end(r)
			r.remove("b")
			r.wantBlobsAfterGC(0)
			r.wantQuarantine()
		})
	}
}

// D22: the history that an undo returns to may need any key.
func TestUndoHoldKeepsKeys(t *testing.T) {
	r := keyed(t, 1)
	r.rewind(meta.Rewind{Hold: true})
	r.rotate()
	r.must(r.up.Reencrypt(t.Context(), true))
	if len(r.versions()) != 2 || !strings.Contains(r.cursor().Needed, "strake quarantine release") {
		t.Errorf("keys %v: %s", r.versions(), r.cursor().Needed)
	}
	r.gc(upkeep.GCOptions{Quarantine: upkeep.ReleaseQuarantine})
	if r.must(r.up.Reencrypt(t.Context(), true)); len(r.versions()) != 1 {
		t.Errorf("after the release, keys %v: %s", r.versions(), r.cursor().Needed)
	}
}

// A start from a disk image looks like a crash, except to the segments that were begun after a later sync.
func TestDiskImageIsToldFromCrash(t *testing.T) {
	const seq = 1<<24 - 1 // the ids wrap around
	r, later := newRig(t, 1), random(2, 60_000)
	r.startAt(seq)
	r.unrecorded(random(1, 60_000))
	r.startAt(seq)
	r.wantBlobsAfterGC(1)
	r.wantQuarantine(meta.CauseCrash)
	r.wantLostAndFound()

	first := random(3, 60_000)
	r.unrecorded(first)
	r.durableSeq.Add(1)
	r.unrecorded(later)
	r.startAt(seq)
	r.wantBlobsAfterGC(3)
	r.wantLostAndFound(first, later)
	r.wantQuarantine(meta.CauseCrash)
}

// sizedDrive has a total size and free space.
type sizedDrive struct {
	*blobtest.Drive
	total int64
	avail *atomic.Int64
}

func (d sizedDrive) Capacity(context.Context) (drive.Capacity, error) {
	return drive.Capacity{Total: d.total, Avail: d.avail.Load()}, nil
}

func TestRepeatedCrashesDoNotFillADrive(t *testing.T) {
	for _, c := range []struct{ share, left int }{{1_000_000, 5}, {130_000, 2}, {30_000, 1}} {
		r := newRig(t, 1)
		_, err := r.set.Remove(1)
		r.must(err)
		d := sizedDrive{r.drives[0], 16 * int64(c.share), new(atomic.Int64)}
		d.avail.Store(d.total)
		r.must(r.set.Add(d))
		want := []string{blob.SegmentName(r.unrecorded(random(9, 60_000)).ID)} // no crash explains it
		r.startAt(1)
		for i := range 5 {
			if s := r.unrecorded(random(uint64(i), 60_000)); i >= 5-c.left {
				want = append(want, blob.SegmentName(s.ID))
			}
			r.startAt(1)
			r.sweep()
		}
		r.wantBlobsAfterGC(6) // while there is space, all stay
		d.avail.Store(0)
		if freed, err := r.up.Space.FreeCrashLeftovers(t.Context()); err != nil || freed != (c.left < 5) {
			t.Errorf("with a share of %d bytes: freed %v, %v", c.share, freed, err)
		}
		if slices.Sort(want); !slices.Equal(r.drives[0].Names(), want) {
			t.Errorf("with a share of %d bytes the drive has %v, want %v", c.share, r.drives[0].Names(), want)
		}
	}
}

// A tombstone lasts until every drive has confirmed it, so a returning drive brings no deleted data back.
func TestTombstoneWaitsForEveryDrive(t *testing.T) {
	r := newRig(t, 2)
	r.write("a", blob.Segment, random(1, 60_000))
	r.remove("a")
	plug := r.unplug(r.drives[1])
	r.must(r.meta.PutDrive(t.Context(), meta.DriveRecord{ID: 2, Name: "second", Tier: "hot"}))
	r.wantBlobsAfterGC(1)
	r.rewind(meta.Rewind{})
	r.wantBlobsAfterGC(1)
	plug()
	r.wantBlobsAfterGC(0)
	r.sweep()
	if left, err := r.meta.SegmentTombstones(t.Context()); err != nil || len(left) != 0 {
		t.Errorf("tombstones: %v, %v", left, err)
	}
}

// Another store's segments are no damage, hold no key back, and outlast everything but their own command.
func TestForeignSegmentsStay(t *testing.T) {
	r := newRig(t, 1)
	r.unrecorded(random(1, 60_000))
	r.keyed()
	for range 2 {
		r.clock.Advance(2 * upkeep.QuarantineTime)
		if list := r.unreadable(); len(list) != 0 {
			t.Errorf("fsck reports %v", list)
		}
		rep := r.gc(upkeep.GCOptions{SkipDelay: true, DeleteUnreadable: true, Quarantine: upkeep.ReleaseQuarantine})
		if r.blobs() != 1 || len(rep.Skipped()) != 0 {
			t.Fatalf("%d blobs: %+v", r.blobs(), rep)
		}
	}
	r.wantQuarantine(meta.CauseForeign)
	r.rotate()
	if r.must(r.up.Reencrypt(t.Context(), true)); len(r.versions()) != 1 {
		t.Errorf("keys %v: %s", r.versions(), r.cursor().Needed)
	}
	if r.gc(upkeep.GCOptions{Quarantine: upkeep.ReleaseForeign}); r.blobs() != 0 {
		t.Error("they cannot be released")
	}
}

// One disk of another store has too few shards to show whose they are. They never expire, and a further shard is tried.
func TestSingleShardsStay(t *testing.T) {
	for _, takenOver := range []bool{false, true} {
		r, data := copiesRig(t, "warm:2+1", map[string]int{"warm": 3}), random(1, 60_000)
		if takenOver { // by its id, it then looks like the leftover of a crash
			r.startAt(1)
		}
		r.unrecorded(data)
		r.drives[2].Clear()
		plug := r.unplug(r.drives[1])
		r.startAt(1)
		if takenOver {
			r.up.SetTakenOver()
			r.gc(upkeep.GCOptions{Quarantine: upkeep.ReleaseQuarantine})
			r.wantQuarantine(meta.CauseForeign)
		}
		r.wantBlobsAfterGC(2)
		r.clock.Advance(2 * upkeep.QuarantineTime)
		r.wantBlobsAfterGC(2)
		plug()
		r.gc(upkeep.GCOptions{Quarantine: upkeep.RestoreQuarantine})
		r.wantLostAndFound(data)
	}
}

// A damaged segment does not expire, and deleting it on request first saves what can be read.
func TestUnreadableUnknownSegmentIsSalvaged(t *testing.T) {
	r, data := newRig(t, 1), random(1, 60_000)
	r.unrecorded(data)
	r.rot(false)
	r.rewind(meta.Rewind{Rollback: true})
	r.wantBlobsAfterGC(1)
	r.clock.Advance(2 * upkeep.QuarantineTime)
	r.wantBlobsAfterGC(1)
	if rep := r.gc(upkeep.GCOptions{DeleteUnreadable: true}); rep.Orphans.Unreadable != 1 {
		t.Errorf("%+v", rep.Orphans)
	}
	r.wantLostAndFound(data)
}

// A drive that 0.24.0 has marked as missing in a recovery is still adopted.
func TestMarkerOfEarlierRelease(t *testing.T) {
	r, data := newRig(t, 1), random(1, 60_000)
	r.unrecorded(data)
	name := "drive.unadopted." + fsapi.DriveID(1).String()
	r.must(r.meta.PutSetting(t.Context(), name, []byte("{}")))
	r.startAt(1)
	r.sweep()
	r.wantLostAndFound(data)
	if _, err := r.meta.Setting(t.Context(), name); !errors.Is(err, fsapi.NotExist) {
		t.Errorf("the marker: %v", err)
	}
}

// A release applies to what the owner could have seen, not to what a drive brings meanwhile.
func TestReleaseSparesWhatItDiscovers(t *testing.T) {
	r, data := newRig(t, 1), random(1, 60_000)
	r.unrecorded(data)
	r.rewind(meta.Rewind{})
	r.gc(upkeep.GCOptions{Quarantine: upkeep.ReleaseForeign})
	r.wantLostAndFound(data)
}

// The same holds for segments that do not open.
func TestReleaseSparesUnreadableDiscoveries(t *testing.T) {
	for name, spoil := range map[string]func(r *rig){
		"foreign": func(r *rig) { r.keyed() },
		"damaged": func(r *rig) { r.rot(false); r.open() },
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, 1)
			r.unrecorded(random(1, 60_000))
			spoil(r)
			for _, want := range []int{1, 0} {
				if rep := r.sweepWith(upkeep.GCOptions{Quarantine: upkeep.ReleaseForeign}); r.blobs() != want {
					t.Fatalf("%d blobs are left, want %d: %+v", r.blobs(), want, rep)
				}
			}
		})
	}
}

func (r *rig) sweepWith(o upkeep.GCOptions) upkeep.OrphanReport {
	r.t.Helper()
	rep, err := r.up.SweepOrphans(r.t.Context(), o)
	r.must(err)
	return rep
}

// What has died here may be live in the history from which a drive is taken over.
func TestTakeOverRevivesDeadSegments(t *testing.T) {
	r, data := newRig(t, 1), random(1, 60_000)
	r.must(r.meta.PutTombstone(t.Context(), r.unrecorded(data).ID))
	r.must(r.meta.RecordTakeOver(t.Context(), 1))
	r.open()
	r.sweep()
	r.wantLostAndFound(data)
}

// Deleting a damaged replica must not condemn the intact one on a drive that is away.
func TestDamagedOrphanWaitsForEveryDrive(t *testing.T) {
	r, data := newRig(t, 2), random(1, 60_000)
	name := blob.SegmentName(r.unrecorded(data).ID)
	intact := bytes.Clone(r.drives[1].Bytes(name))
	r.rot(true)
	r.drives[1].Put(name, intact)
	plug := r.unplug(r.drives[1])
	r.clock.Advance(2 * time.Hour)
	r.open()
	if rep := r.sweepWith(upkeep.GCOptions{DeleteUnreadable: true}); r.blobs() != 2 {
		t.Errorf("%d blobs are left: %+v", r.blobs(), rep)
	}
	plug()
	r.gc(upkeep.GCOptions{Quarantine: upkeep.RestoreQuarantine})
	r.wantLostAndFound(data)
}

// wantUnreadableToWait checks that the only orphan is too young for DeleteUnreadable, and old enough an hour later.
func (r *rig) wantUnreadableToWait() {
	r.t.Helper()
	if rep := r.sweepWith(upkeep.GCOptions{DeleteUnreadable: true}); rep.Deleted != 0 || rep.Waiting != 1 {
		r.t.Fatalf("young: %+v", rep)
	}
	r.clock.Advance(time.Hour)
	if rep := r.sweepWith(upkeep.GCOptions{DeleteUnreadable: true}); rep.Unreadable != 1 {
		r.t.Errorf("old: %+v", rep)
	}
}

// The clock of a segment's writer may be slow. What has only just reached its drive may still be being written.
func TestYoungOrphanOfASlowClock(t *testing.T) {
	r := newRig(t, 1)
	name := blob.SegmentName(r.unrecorded(random(1, 60_000)).ID)
	r.rot(true)
	r.clock.Advance(2 * time.Hour)
	r.open()
	r.drives[0].Put(name, r.drives[0].Bytes(name))
	r.wantUnreadableToWait()
}

// The clock of a drive may be slow too. Then only the segment's id shows that it is young.
func TestYoungOrphanOnASlowDrive(t *testing.T) {
	r := newRig(t, 1)
	past := r.clock.Now()
	r.drives[0].Now = func() time.Time { return past }
	r.clock.Advance(2 * time.Hour)
	r.unrecorded(random(1, 60_000))
	r.rot(true)
	r.open()
	r.wantUnreadableToWait()
}

func TestOutageDoesNotMakeShardsForeign(t *testing.T) {
	r := copiesRig(t, "warm:2+1", map[string]int{"warm": 3})
	r.unrecorded(random(1, 60_000))
	r.rewind(meta.Rewind{Rollback: true})
	r.up.SetTakenOver()
	r.sweep()
	r.must(r.set.SetState(1, drive.Offline))
	r.must(r.set.SetState(2, drive.Offline))
	r.wantBlobsAfterGC(3)
	r.wantQuarantine(meta.CauseRollback)
}

func TestQuarantineMakesUpForALaterLoss(t *testing.T) {
	r, data := newRig(t, 1), random(1, 20_000)
	r.unrecorded(data)
	recorded := r.write("a", blob.Segment, data).Segments[0].ID
	r.open()
	r.sweep()
	r.drives[0].Remove(blob.SegmentName(recorded))
	r.must(r.up.ReexamineQuarantine(t.Context()))
	r.check()
}

// Voters and bucket stores do not know that they have crashed. A full drive makes them look.
func TestFullDriveStartsASweep(t *testing.T) {
	r := newRig(t, 1)
	r.startAt(1)
	r.unrecorded(random(1, 60_000))
	r.startAt(1)
	_, err := r.up.Space.FreeCrashLeftovers(t.Context())
	r.must(err)
	_, err = r.up.SweepIfDue(t.Context())
	r.must(err)
	r.wantQuarantine(meta.CauseCrash)
}

func TestRotationDuringAHoldLeavesSpace(t *testing.T) {
	r := keyed(t, 1)
	r.write("a", blob.Segment, random(1, 60_000))
	r.write("b", blob.Segment, random(2, 200_000))
	_, err := r.set.Remove(1)
	r.must(err)
	d := sizedDrive{r.drives[0], 1 << 20, new(atomic.Int64)}
	d.avail.Store(200_000)
	r.must(r.set.Add(d))
	r.rewind(meta.Rewind{Rollback: true, Hold: true})
	r.remove("b")
	r.wantBlobsAfterGC(2)
	r.rotate()
	if err := r.up.Reencrypt(t.Context(), true); err == nil || !strings.Contains(err.Error(), "strake quarantine release") || r.blobs() != 2 {
		t.Errorf("%d blobs: %v", r.blobs(), err)
	}
}
