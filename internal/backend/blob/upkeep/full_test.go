package upkeep_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/drivetest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

const (
	fullChunk   = 4096
	fullSegment = 256 << 10 // of the rig
)

// smallRig has one directory drive of 4 MiB, whose reserve is as large as a segment.
func smallRig(t *testing.T) (*rig, *dir.Drive) {
	t.Helper()
	r := newRig(t, 1)
	o := dir.Options{FS: osfstest.NewMem(osfstest.MemOptions{Capacity: 4 << 20}), Path: "/drive", Name: "a", Tier: "hot", Reserve: fullSegment, Buffer: fullChunk}
	if err := dir.Init(o.FS, o.Path, dir.Identity{ID: 1, Created: r.clock.Now()}); err != nil {
		t.Fatal(err)
	}
	d, err := dir.Open(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.Close() })
	r.restartWith(d)
	return r, d
}

// restartWith is open with one drive, which is measured again.
func (r *rig) restartWith(d drive.Drive) {
	r.set, r.drives = blob.NewDriveSet(), nil
	r.set.Add(d)
	r.open()
}

func avail(t *testing.T, d drive.Drive) int64 {
	t.Helper()
	c, err := d.Capacity(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return c.Avail
}

// fillUp writes files until the drive has no room for another, and deletes all but some
// eighths of each segment.
func fillUp(r *rig, d drive.Drive, eighths int) {
	r.t.Helper()
	for i := 0; avail(r.t, d) > 2*fullSegment; i++ {
		data := random(uint64(i), 56*fullChunk)
		var part []byte
		for at := 0; at < len(data); at += 8 * fullChunk {
			part = append(part, data[at:at+eighths*fullChunk]...)
		}
		r.write("whole", blob.Segment, data)
		r.write(fmt.Sprint("part", i), blob.Segment, part)
		r.remove("whole")
	}
}

// A full drive frees what was deleted, though copies of the metadata take all that they
// can get, before each step and whenever compaction has moved something.
func TestFullDriveCompacts(t *testing.T) {
	for _, eighths := range []int{3, 5} {
		t.Run(fmt.Sprint(eighths, " eighths live"), func(t *testing.T) {
			r, d := smallRig(t)
			fillUp(r, d, eighths)
			var copies []string
			squeeze := func() {
				for {
					name := fmt.Sprint("meta/copy", len(copies))
					err := drivetest.Put(drive.Essential(t.Context()), d, name, make([]byte, fullChunk), fullChunk, fullChunk)
					if errors.Is(err, fsapi.NoSpace) {
						return
					}
					if err != nil {
						t.Fatal(err)
					}
					copies = append(copies, name)
				}
			}
			squeeze()
			r.restartWith(d) // it forgets how much room there was
			r.meta.relocated = squeeze
			for round := range 3 { // with the delays, as in the background
				squeeze()
				r.gc(upkeep.GCOptions{})
				r.clock.Advance(time.Hour)
				if rep, err := r.up.Collect(t.Context(), upkeep.GCOptions{}); err != nil || rep.Deleted == 0 {
					t.Fatalf("round %d freed nothing: %+v, %v", round, rep, err)
				}
			}
			squeeze()
			r.meta.relocated = nil
			rep := r.gc(upkeep.GCOptions{SkipDelay: true})
			if got := avail(t, d); got < fullSegment || rep.Compact.Waiting > 0 {
				t.Errorf("%d bytes are free, and %d segments wait: %v", got, rep.Compact.Waiting, rep.Compact.WaitCause)
			}
			r.check()
		})
	}
}

// Rewriting a segment of which most is live is not worth it while there is room.
func TestRoomyDriveKeepsLiveSegments(t *testing.T) {
	r, d := smallRig(t)
	fillUp(r, d, 5)
	if rep := r.gc(upkeep.GCOptions{SkipDelay: true}); rep.Compact.Segments > 0 {
		t.Errorf("with %d bytes free: %+v", avail(t, d), rep.Compact)
	}
}

// A write that does not fit leaves no segments that would take the last room.
func TestRefusedWriteLeavesNothing(t *testing.T) {
	r, d := smallRig(t)
	b := r.store.NewBatch(t.Context(), r.vol.ID, r.class())
	_, err := b.Add(t.Context(), 2, 0, random(1, 5<<20), false)
	if err == nil {
		_, err = b.Finish(t.Context(), blob.Segment)
	}
	b.Abort()
	if !errors.Is(err, fsapi.NoSpace) {
		t.Fatalf("5 MiB on a drive of 4: %v", err)
	}
	if err := d.List(t.Context(), "seg/", "", func(b drive.Blob) error { return fmt.Errorf("%s is left", b.Name) }); err != nil {
		t.Error(err)
	}
}
