package audit

import (
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/osfs"
)

func TestAdministrativeEventAwaitsCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, err := Open(Options{FS: osfs.OS{}, Path: filepath.Join(t.TempDir(), "audit"), Clock: clock.Real, Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		audit := func(administrative bool) (returned *atomic.Bool) {
			returned = new(atomic.Bool)
			go func() {
				l.Audit(t.Context(), Event{Changes: true, Status: 200, Administrative: administrative})
				returned.Store(true)
			}()
			synctest.Wait()
			return returned
		}
		if !audit(true).Load() {
			t.Error("a command waits although the log has no copies")
		}
		tail, err := l.Tail(nil)
		if err != nil {
			t.Fatal(err)
		}
		if !audit(false).Load() {
			t.Error("a change of a file waits for the copy")
		}
		if _, err := tail.Read(); err != nil {
			t.Fatal(err)
		}
		returned := audit(true)
		tail.Confirm()
		if synctest.Wait(); returned.Load() {
			t.Error("a command has returned when the copy had only earlier events")
		}
		if _, err := tail.Read(); err != nil {
			t.Fatal(err)
		}
		tail.Confirm()
		if synctest.Wait(); !returned.Load() {
			t.Error("a command waits although its event was copied")
		}
		returned = audit(true)
		tail.Close()
		if synctest.Wait(); !returned.Load() {
			t.Error("a command waits for a copy that has failed")
		}
	})
}
