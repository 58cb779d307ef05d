package recovery

import (
	"errors"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
)

// Clients still have the inode numbers of the history that a restore drops.
func TestRestoreRepeatsNoInodeNumber(t *testing.T) {
	r := newStoreRig(t)
	run := func() (ino fsapi.Ino) {
		r.open(func(n *store.Store) {
			r.must(n.Backups.Start(n.DriveManager.Restored))
			var err error
			ino, err = n.Meta.NewIno(t.Context(), n.Volumes.All()[0].ID)
			r.must(err)
		})
		return ino
	}
	run()
	at := time.Now()
	run()
	lost := run()
	_, err := MetaRestore(t.Context(), openExisting, r.cfg, RestoreRequest{At: at}, func(api.FsckEvent) error { return nil })
	r.must(err)
	if got := run(); got <= lost {
		t.Errorf("inode %d follows %d", got, lost)
	}
}

// shiftedClock is the real clock with a wrong date.
type shiftedClock struct {
	clock.Clock
	by time.Duration
}

func (c shiftedClock) Now() time.Time { return c.Clock.Now().Add(c.by) }

// D29: the stamps keep a date that was ahead, and must not hide the moments after its correction.
func TestRollbackAfterClockWasAhead(t *testing.T) {
	r := newStoreRig(t)
	set := func(shift time.Duration, value string) {
		c := shiftedClock{clock.Real, shift}
		r.machine = datadir.Machine{Clock: c, TunePebble: func(o *pebble.Options) { o.Clock = c }}
		r.open(func(n *store.Store) {
			r.must(n.Backups.Start(n.DriveManager.Restored))
			r.must(n.Meta.PutSetting(t.Context(), "probe", []byte(value)))
		})
	}
	restore := func(req RestoreRequest, want string) {
		t.Helper()
		out, err := MetaRestore(t.Context(), openExisting, r.cfg, req, func(api.FsckEvent) error { return nil })
		if r.must(err); !req.At.IsZero() && (out.As.After(req.At) || !out.Undoable) {
			t.Errorf("asked for %v, and got %+v", req.At, out)
		}
		r.machine = datadir.Machine{}
		r.open(func(n *store.Store) {
			r.must(n.Backups.Start(n.DriveManager.Restored))
			if got, err := n.Meta.Setting(t.Context(), "probe"); string(got) != want {
				t.Errorf("the state is %q, want %q: %v", got, want, err)
			}
		})
	}
	set(-5*time.Hour, "before")
	set(365*24*time.Hour, "ahead")
	set(-3*time.Hour, "corrected")
	set(-time.Hour, "later")

	req := RestoreRequest{At: time.Now().Add(-4 * time.Hour), DryRun: true}
	if _, err := MetaRestore(t.Context(), openExisting, r.cfg, req, func(api.FsckEvent) error { return nil }); !errors.Is(err, fsapi.Invalid) {
		t.Errorf("a moment at which the date may have been wrong: %v", err)
	}
	restore(RestoreRequest{At: time.Now().Add(-2 * time.Hour)}, "corrected")
	restore(RestoreRequest{Undo: true}, "later")
}
