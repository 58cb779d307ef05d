package upkeep_test

import (
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/damage"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestScrubContinuesAfterAnOutage(t *testing.T) {
	for _, args := range [][]string{{"shallow"}, {"deep"}, {"deep", upkeep.ScrubAuto}} {
		r, bucket, size := bucketRig(t, upkeep.ScrubBudget{Sample: 1})
		r.budget.Download = bucketSegments * size
		r.open()
		bucket.Remove(bucket.Names()[30])
		bucket.Fail = func(string, string) error { return fsapi.Busy }
		j := r.job(upkeep.JobScrub, args...)
		last, _ := r.up.LastScrubs(t.Context())
		marked, _ := r.up.Damage().Segments(t.Context())
		if !j.WillRetry() || !strings.Contains(j.Err, "in 40 replicas or shards unchecked") || len(last)+len(marked) > 0 {
			t.Fatalf("%v: %+v; results %v, damage %v", args, j, last, marked)
		}

		var reread atomic.Bool
		source := r.drives[0].Names()[30]
		bucket.Fail, r.drives[0].Fail = nil, func(op, name string) error {
			reread.CompareAndSwap(false, strings.HasPrefix(name, blob.SegmentPrefix) && op != "List" && name != source)
			return nil
		}
		r.open()
		r.clock.Advance(20 * time.Second)
		end := r.run()
		r.find(upkeep.JobScrub, job.Done)
		end()
		if last, _ = r.up.LastScrubs(t.Context()); last[0].Repaired != 1 || last[0].Bytes != 2*bucketSegments*size || reread.Load() {
			t.Errorf("%v: %+v; the disk was read again: %v", args, last, reread.Load())
		}
	}
}

func TestRefusedObjectDoesNotStopAScrub(t *testing.T) {
	r, bucket, _ := bucketRig(t, upkeep.ScrubBudget{})
	refused := bucket.Names()[2]
	bucket.Fail = func(_, name string) error { return map[string]error{refused: fsapi.Access}[name] }
	if got, err := r.up.Scrub(t.Context(), true); !errors.Is(err, fsapi.CodeOutage) || !strings.Contains(err.Error(), " in 1 ") || len(got.Bad) > 0 {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestScrubReplacesAnObjectThatIsNeverDelivered(t *testing.T) {
	for _, outage := range []bool{false, true} {
		r, bucket, _ := bucketRig(t, upkeep.ScrubBudget{})
		rotten := bucket.Names()[2]
		bucket.Fail = func(op, name string) error {
			return map[bool]error{true: fsapi.Busy}[op == "ReadAt" && (outage || name == rotten)]
		}
		if j := r.job(upkeep.JobScrub, "deep"); !j.WillRetry() || len(bucket.Names()) != bucketSegments {
			t.Fatalf("%+v, %d objects", j, len(bucket.Names()))
		}
		r.open()
		if err := r.up.Runner.RetryFailed(t.Context(), true); err != nil {
			t.Fatal(err)
		}
		j := r.job(upkeep.JobScrub, "deep") // joins the retry
		marked, _ := r.up.Damage().Segments(t.Context())
		if uploaded := len(bucket.Names()) > bucketSegments; j.WillRetry() != outage || uploaded == outage || len(marked) > 0 {
			t.Errorf("outage %v: %+v; uploaded %v, damage %v", outage, j, uploaded, marked)
		}
	}
}

func TestWrongMarkOnTheOnlyCopyClears(t *testing.T) {
	for _, cause := range []error{fsapi.Busy, fsapi.NotExist} {
		for _, intact := range []bool{true, false} {
			r := newRig(t, 1)
			r.write("a", blob.Segment, random(1, 30_000))
			d, id := r.drives[0], r.segment().ID
			if !intact {
				spoilers["bit"](r, d, 900)
			}
			o := damage.Options{Meta: r.meta, Clock: r.clock, Log: slog.New(slog.DiscardHandler)}
			damage.New(o).Add(t.Context(), id, d.Info().ID, damage.ByScrub, cause)
			r.damage = damage.New(o)
			r.damage.Load(t.Context())
			r.open()
			end := r.run()
			r.find(upkeep.JobHeal, job.Done)
			end()
			if known := r.up.Damage(); known.Has(id, d.Info().ID) == intact || len(known.Unconfirmed()) > 0 {
				t.Errorf("marked for %v, intact %v: %v", cause, intact, known.Drives(id))
			}
		}
	}
}

func TestReadTellsOutageFromLoss(t *testing.T) {
	deadDisk := fsapi.Wrap(fsapi.IO, syscall.EIO, "read")
	for _, c := range []struct {
		copies string
		parts  []error
		want   fsapi.Code // 0: damage
	}{
		{"hot:2", []error{fsapi.NotExist, fsapi.Busy}, fsapi.CodeOutage},
		{"hot:2", []error{fsapi.TimedOut, fsapi.Access}, fsapi.CodeOutage},
		{"hot:2", []error{fsapi.Corrupt, fsapi.Access}, fsapi.CodeRefused},
		{"hot:2", []error{fsapi.Corrupt, fsapi.NotExist}, 0},
		{"hot:1", []error{deadDisk}, fsapi.CodeRefused},
		{"hot:2+1", []error{fsapi.Corrupt, fsapi.Busy, nil}, fsapi.CodeOutage},
		{"hot:2+1", []error{fsapi.Busy, fsapi.Busy, fsapi.NotExist}, fsapi.CodeOutage},
		{"hot:2+1", []error{fsapi.NotExist, fsapi.NotExist, fsapi.Busy}, 0},
	} {
		r := copiesRig(t, c.copies, map[string]int{"hot": len(c.parts)})
		stored := r.write("a", blob.Segment, random(1, 200_000))
		r.fulfil()
		r.open()
		for i, on := range r.segment().Copies[0].Drives {
			r.drives[on-1].Fail = func(string, string) error { return c.parts[i] }
		}
		err := r.store.ScanChunks(t.Context(), r.vol.ID, stored.Chunks[:1], func(_ int, _ []byte, err error) error { return err })
		if err == nil || fsapi.CodeOf(err) != c.want || fsapi.IsDamage(err) != (c.want == 0) || strings.Contains(err.Error(), "lost") != (c.want == 0) {
			t.Errorf("%s with %v: %v", c.copies, c.parts, err)
		}
	}
}
