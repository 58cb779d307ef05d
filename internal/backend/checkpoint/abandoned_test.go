package checkpoint

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestAbandonedEpochIsKeptForItsTime(t *testing.T) {
	for _, how := range []string{"found at the start", "pinned, and returns later", "higher, and returns later", "refuses its pin"} {
		t.Run(how, func(t *testing.T) {
			ctx, began := t.Context(), time.Unix(2_100_000_000, 0)
			var unwritten []string
			after := func(d time.Duration) Options { // without any history
				return Options{
					AbandonedAge: DefaultAbandonedAge, Ages: func() age.Reading { return age.At(began.Add(d)) },
					UnwrittenPins: func(context.Context) ([]string, error) { return unwritten, nil },
				}
			}
			lost := newWorld(t, 1)
			d, w := lost.drives[0], lost.fork(7)
			if how == "higher, and returns later" {
				lost, w = w, lost
			}
			s := lost.shipper(Options{})
			for range 2 {
				lost.commits(10)
				must(t, s.Flush(ctx))
			}
			s.Close()
			log := d.names(Prefix)
			kept := func() int {
				return len(slices.DeleteFunc(d.names(Prefix), func(name string) bool { return !slices.Contains(log, name) }))
			}

			w.commits(30)
			if how != "found at the start" {
				w.drives = []*fakeDrive{newDrive(2)}
			}
			s = w.shipper(after(0))
			must(t, s.Flush(ctx))
			if how == "pinned, and returns later" {
				_, err := Pin(ctx, d, began)
				must(t, err)
			}
			if how == "refuses its pin" {
				d.setFail(func(_, name string) error {
					if _, isPin := parsePin(name); isPin {
						return fsapi.NoSpace
					}
					return nil
				})
				if unwritten, _ = Pin(ctx, d, began); len(unwritten) != 1 {
					t.Fatalf("unwritten pins: %q", unwritten)
				}
				d.setFail(nil)
			}
			if how != "found at the start" {
				w.drives = append(w.drives, d)
			}
			must(t, s.Flush(ctx))
			w.check([]*fakeDrive{d}, w.last())

			s = w.shipper(after(DefaultAbandonedAge - time.Hour))
			d.setFail(func(op, _ string) error {
				if op == "create" {
					return fsapi.Errorf(fsapi.NoSpace, "full")
				}
				return nil
			})
			w.commit()
			_ = s.Flush(ctx) // the next pass makes space
			d.setFail(nil)
			must(t, s.ReplaceLog(ctx))
			if kept() != len(log) {
				t.Fatalf("the drive has %q, want also %q", d.names(Prefix), log)
			}
			if s.Status().Drives[0].HistoryBytes == 0 {
				t.Error("the status does not count the pinned blobs")
			}

			must(t, w.shipper(after(DefaultAbandonedAge+time.Hour)).Flush(ctx))
			if kept() > 0 || len(d.names(Prefix+"pin/")) > 0 {
				t.Errorf("after its time the drive has %q", d.names(Prefix))
			}
			w.check([]*fakeDrive{d}, w.last())
		})
	}
}

// Otherwise restarts and repairs would fill the drives.
func TestOwnEpochsAreNotPinned(t *testing.T) {
	w := newWorld(t, 1)
	for range 3 {
		w.commits(5)
		s := w.shipper(Options{AbandonedAge: DefaultAbandonedAge})
		s.RequestNewEpoch("a test")
		must(t, s.Flush(t.Context()))
	}
	if names := w.drives[0].names(Prefix); len(names) != 1 {
		t.Errorf("the drive has %q, want one checkpoint", names)
	}
}
