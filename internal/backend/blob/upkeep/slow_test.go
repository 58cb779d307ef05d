package upkeep_test

import (
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// slowDrives is a blob.Speeds that times no call.
type slowDrives struct {
	blob.Speeds
	ids []fsapi.DriveID
}

func (*slowDrives) Tracks(fsapi.DriveID) bool     { return false }
func (*slowDrives) HasSlowLink(string) bool       { return false }
func (s *slowDrives) Slow(string) []fsapi.DriveID { return s.ids }

// TestPendingCopiesTakeTurnsAtASlowDrive: the others do not count as failing, and follow one by one, or all at once when it
// has recovered.
func TestPendingCopiesTakeTurnsAtASlowDrive(t *testing.T) {
	for _, copies := range []string{"hot:3", "hot:2+1"} {
		t.Run(copies, func(t *testing.T) {
			r, speeds := copiesRig(t, copies, map[string]int{"hot": 3}), &slowDrives{}
			r.speeds = speeds
			r.open()
			slow := r.drives[2]
			plug := r.unplug(slow)
			for i, name := range []string{"a", "b", "c", "d"} {
				r.write(name, blob.Segment, random(uint64(i), 100_000))
			}
			plug()
			speeds.ids = []fsapi.DriveID{slow.Info().ID}
			scan := func(want int) {
				if err := r.up.Scan(t.Context()); err != nil || len(slow.Names()) != want || r.up.Backlog().Failing > 0 {
					t.Errorf("the slow drive has %d parts, want %d: %+v, %v", len(slow.Names()), want, r.up.Backlog(), err)
				}
			}
			was := slow.Fail
			slow.Fail = func(op, name string) error {
				if op == "Commit" { // of the first copy
					slow.Fail = was
					scan(0)
					scan(0)
				}
				return was(op, name)
			}
			if err := r.up.StartDue(t.Context(), 1); err != nil {
				t.Fatal(err)
			}
			scan(2)
			speeds.ids = nil
			scan(4)
			r.whole()
		})
	}
}
