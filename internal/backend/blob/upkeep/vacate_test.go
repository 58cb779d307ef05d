package upkeep_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/fault"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// inject puts a rule and a circuit breaker in front of a drive.
func (r *rig) inject(d *blobtest.Drive, rule fault.Rule) {
	_, err := r.set.Remove(d.Info().ID)
	r.must(err)
	r.must(r.set.Add(watch.New(fault.New(d, rule, nil), watch.Options{ReadWhileSuspect: true})))
}

// spoilers damage one byte of a drive's first blob, until that is deleted.
var spoilers = map[string]func(r *rig, d *blobtest.Drive, at int64){
	"bit": func(_ *rig, d *blobtest.Drive, at int64) {
		d.Damage(d.Names()[0], func(b []byte) []byte { b[at] ^= 1; return b })
	},
	"sector": func(r *rig, d *blobtest.Drive, at int64) {
		name, replaced := d.Names()[0], new(atomic.Bool)
		r.inject(d, func(c fault.Call) (o fault.Outcome) {
			switch {
			case c.Name != name || replaced.Load():
			case c.Op == fault.Commit:
				replaced.Store(true)
			case c.Op == fault.Read && c.Off <= at && at < c.Off+int64(c.Len):
				o.Err = syscall.EIO
			}
			return o
		})
	},
}

func TestScrubRepairsByTheFrame(t *testing.T) {
	for how, spoil := range spoilers {
		for _, c := range []struct {
			copies string
			drives int
			at     []int64 // by drive
		}{
			{"hot:2", 2, []int64{9000}},
			{"hot:2+1", 3, []int64{9000}},
			{"hot:2", 2, []int64{9000, 90_000}},
			{"hot:2", 2, []int64{10, 90_000}},
			{"hot:2+1", 3, []int64{9000, 90_000}},
		} {
			t.Run(fmt.Sprint(how, c), func(t *testing.T) {
				r := copiesRig(t, c.copies, map[string]int{"hot": c.drives})
				r.write("a", blob.Segment, random(1, 220_000))
				r.fulfil()
				for i, at := range c.at {
					spoil(r, r.drives[i], at)
				}
				rep, err := r.up.Scrub(t.Context(), true)
				if err != nil || len(rep.Bad) != 1 || !rep.Bad[0].Repaired {
					t.Fatalf("%+v, %v", rep, err)
				}
				r.gc(upkeep.GCOptions{SkipDelay: true})
				r.whole()
				r.check()
			})
		}
	}
}

func TestDeadDiskIsNotDamage(t *testing.T) {
	r := copiesRig(t, "hot:2", map[string]int{"hot": 2})
	r.writeFiles("f", 3)
	for _, deep := range []bool{false, true} {
		r.inject(r.drives[0], func(fault.Call) fault.Outcome { return fault.Outcome{Err: syscall.EIO} })
		if rep, err := r.up.Scrub(t.Context(), deep); !errors.Is(err, fsapi.CodeOutage) || len(rep.Bad) > 0 {
			t.Fatalf("%+v, %v", rep, err)
		}
	}
}

func TestLostFrameStrandsNoOther(t *testing.T) {
	for how, spoil := range spoilers {
		for name, step := range map[string]func(ctx context.Context, r *rig, old, fresh fsapi.DriveID) (complete bool){
			"replace": func(_ context.Context, r *rig, old, fresh fsapi.DriveID) bool {
				return r.job(upkeep.JobReplace, old.String(), fresh.String()).State == job.Done
			},
			"evacuate": func(_ context.Context, r *rig, old, _ fsapi.DriveID) bool {
				return r.job(upkeep.JobEvacuate, old.String()).State == job.Done
			},
			"upload": func(ctx context.Context, r *rig, _, _ fsapi.DriveID) bool {
				r.addDrive("cold")
				r.change(func(s *fsapi.Segment) { s.Want = copiesOf(r.t, "hot:1,cold:1") })
				return r.up.AttemptPending(ctx, r.pending()[0]) == nil
			},
		} {
			for _, part := range []string{"frame", "footer"} {
				t.Run(how+"/"+name+"/"+part, func(t *testing.T) {
					r := copiesRig(t, "hot:1", map[string]int{"hot": 1})
					frame := r.write("a", blob.Segment, random(1, 50*4096)).Chunks[3].Loc
					s, old, fresh := r.segment(), r.drives[0], r.addDrive("hot")
					at, lost := s.Size-1, int64(0)
					if part == "frame" {
						at, lost = int64(frame.Offset)+100, int64(frame.Length)
					}
					spoil(r, old, at)
					r.state(old, drive.Draining)
					complete := step(t.Context(), r, old.Info().ID, fresh.Info().ID)
					if _, left, _ := r.meta.SegmentState(t.Context(), s.ID); left != lost || complete != (lost == 0) {
						t.Fatalf("%d bytes stay behind, want %d; reported as complete: %v", left, lost, complete)
					}
					if r.checkMeta(); complete {
						old.Clear()
						r.check()
					}
				})
			}
		}
	}
}
