package drives

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
)

// TestPresenceAcrossMachines: the idle server of a shared engine answers knocks, and only its crash makes a copy wait in vain.
func TestPresenceAcrossMachines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		ctx, where := t.Context(), "file://"+t.TempDir()
		open := func(engine string) *rig {
			cfg := config.Default()
			cfg.Data.Dir = t.TempDir()
			r, err := openRig(ctx, cfg)
			must(err)
			r.o.Shared, r.n.Config.Engine.URL = true, engine
			return r
		}
		r, trial := open("mem://original"), open("mem://trial")
		defer r.Close(ctx)
		defer trial.Close(ctx)
		r.Table.Guard.self = rollback.Process{Boot: "elsewhere"}
		check := func(when string, from *datadir.Node, wantUsed, wantWait bool) {
			t.Helper()
			waited := false
			used, err := Probe{Node: from, Waiting: func(time.Duration) { waited = true }}.InUse(ctx, where, nil)
			if err != nil || used != wantUsed || waited != wantWait {
				t.Errorf("%s: used %v, waited %v: %v", when, used, waited, err)
			}
		}
		running, stop := context.WithCancel(ctx)
		defer stop()
		go r.Table.Guard.runPresence(running)
		id, err := r.Add(ctx, api.DriveAdd{Name: "cloud", Path: where})
		must(err)
		time.Sleep(time.Hour + time.Minute)
		check("idle", trial.n, true, true)
		check("same engine", r.n, false, false)

		e := r.Table.Get(id)
		owner := *r.n.Owner()
		owner.Incarnation = r.o.Incarnation
		claim := trial.claimHook(e.DriveRecord, trial.o.Incarnation, false)
		must(trial.claims.put(ctx, id, claimRecord{Any: true}))
		if err := claim(ctx, owner); !errors.Is(err, fsapi.Busy) {
			t.Errorf("claim of a drive that the restore did not reach: %v", err)
		}
		crashed, err := rollback.ReadPresence(ctx, e.Watch)
		must(err)
		stop()
		synctest.Wait()
		check("stopped", trial.n, false, false)
		if err := claim(ctx, owner); !errors.Is(err, fsapi.Busy) {
			t.Errorf("claim while the original restarts: %v", err)
		}
		if m, err := rollback.ReadMark(ctx, e.Watch); err != nil || m.Generation != 0 {
			t.Errorf("the drive has generation %d: %v", m.Generation, err)
		}

		former := crashed
		former.Incarnation = trial.o.Incarnation.String()
		must(rollback.WritePresence(ctx, e.Watch, former))
		check("claimed since", trial.n, false, false)
		must(rollback.WritePresence(ctx, e.Watch, crashed))
		check("crashed", trial.n, false, true)
		check("asked before", trial.n, false, false)
	})
}
