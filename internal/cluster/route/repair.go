package route

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/cluster/group"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
)

// Timing of Run.
const (
	idleInterval   = 15 * time.Second
	idleTimeout    = 30 * time.Second
	repairInterval = time.Minute
)

// Run closes idle volumes and repairs the routes until ctx ends.
func (t *Table) Run(ctx context.Context) error {
	pause := time.Second // short at first, so that volumes are adopted soon after a restore
	for lastRepair := (time.Time{}); ; {
		t.closeIdle(ctx, idleTimeout)
		if now := t.o.Clock.Now(); pause < idleInterval || now.Sub(lastRepair) >= repairInterval {
			lastRepair = now
			t.repair(ctx)
		}
		if clock.Sleep(ctx, t.o.Clock, pause) != nil {
			return nil
		}
		pause = min(pause*3/2, idleInterval)
	}
}

// closeIdle closes the volumes that have been unused for the given time.
func (t *Table) closeIdle(ctx context.Context, unused time.Duration) {
	for _, rt := range t.matching((*Route).isOpen) {
		closeCtx, cancel := context.WithTimeout(ctx, queryTimeout)
		if _, err := rt.fs.CloseIfIdle(closeCtx, unused); err != nil && ctx.Err() == nil {
			t.o.Log.Warn("a volume of another group was not closed cleanly", "volume", rt.Record().Name, "err", err)
		}
		cancel()
	}
}

// repair completes creations and deletions that a crash or an outage interrupted, in all groups in parallel.
func (t *Table) repair(ctx context.Context) {
	t.removeOrphans(ctx)
	eligible, managed, err := t.Groups(ctx)
	if err != nil && ctx.Err() == nil {
		t.o.Log.Warn("cannot repair the routes of volumes", "err", err)
	}
	peer.Each(eligible, func(number uint32) {
		g := t.group(number)
		err := t.repairGroup(ctx, g)
		if managed[number] {
			err = nil
		}
		if ctx.Err() == nil {
			t.mu.Lock()
			defer t.mu.Unlock()
			g.failure = err
		}
	})
}

// repairGroup reconciles the routes to a group with the group's volumes. It completes interrupted creations and
// deletions, records missing volumes for Problems, and adopts volumes without a route instead of deleting them.
func (t *Table) repairGroup(ctx context.Context, g *groupClient) error {
	g.changeMu.Lock()
	defer g.changeMu.Unlock()
	unmatched, err := g.volumes(ctx, api.VolumesReq{Brief: true})
	if err != nil {
		return err
	}
	var lost []string
	var errs []error
	for _, rec := range t.all() {
		if rec.Group != g.number {
			continue
		}
		rt := t.anyByID(rec.ID)
		v, exists := unmatched[rec.There]
		delete(unmatched, rec.There)
		var err error
		switch {
		case v.Deleting && rec.State != stateDeleting: // it was deleted directly in the group
			err = t.remove(ctx, rt)
		case rec.State == stateCreating && exists:
			rec.State = stateReady
			err = t.store(ctx, rec.Name, rec)
		case rec.State == stateCreating:
			err = t.remove(ctx, rt)
		case rec.State == stateDeleting:
			err = t.finishDelete(ctx, rt)
		case !exists && rec.Found:
			err = t.remove(ctx, rt)
		case !exists:
			lost = append(lost, rec.Name)
		}
		errs = append(errs, err)
	}
	delete(unmatched, t.o.DefaultVolume) // every store has one
	for _, name := range t.o.Reserved(g.number) {
		delete(unmatched, name)
	}
	for _, name := range slices.Sorted(maps.Keys(unmatched)) {
		if !unmatched[name].Deleting {
			errs = append(errs, t.adopt(ctx, g, unmatched[name]))
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	g.missing = lost
	return errors.Join(errs...)
}

// adopt creates a route for a volume that has none, as after the first group was restored from an older backup. The
// volume gets its original name if that is free.
func (t *Table) adopt(ctx context.Context, g *groupClient, v api.Volume) error {
	original := v.Name
	if i := strings.LastIndexByte(v.Name, '.'); i > 0 && strings.Trim(v.Name[i+1:], "0123456789-") == "" {
		original = v.Name[:i]
	}
	for _, name := range []string{original, v.Name, fmt.Sprintf("%s-%d", v.Name, g.number)} {
		rec := Record{Name: name, Group: g.number, There: v.Name, Created: v.Created, Encrypted: v.Encrypted, Found: true}
		_, err := t.o.Meta.AddRemoteVolume(ctx, name, func(id fsapi.VolumeID) (string, []byte, error) {
			rec.ID = id
			return rec.encode()
		})
		if errors.Is(err, fsapi.Exist) {
			continue
		}
		if err == nil {
			t.put(rec)
			t.o.Log.Warn("a group had a volume without a route: it can be used again", "group", g.number, "volume", name)
		}
		return err
	}
	return nil
}

// Problems reports unreachable groups and missing volumes, as of the last repair.
func (t *Table) Problems() (out []problem.Problem) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, number := range slices.Sorted(maps.Keys(t.groups)) {
		g := t.groups[number]
		subject := fmt.Sprint("group ", g.number)
		if g.failure != nil && t.count[number] > 0 {
			out = append(out, problem.New("group_away", problem.Critical, subject,
				"group %d does not answer: its %d volumes cannot be used now: %s", g.number, t.count[number], problem.OneLine(g.failure)).
				WithAdvice("Check with 'strake status' on each node of the group that it is running."))
		}
		for _, name := range g.missing {
			out = append(out, problem.New("volume_gone", problem.Critical, name, "volume %s: group %d does not have it any more",
				name, g.number).
				WithAdvice("If the group was restored from a backup, restore a newer one. To give the volume up, run %s.",
					shell.Inline("strake volume remove %s --confirm %s", name, name)))
		}
	}
	return out
}

// groupRemoved reports whether a group is known to have been removed completely.
func (t *Table) groupRemoved(ctx context.Context, number uint32) bool {
	records, _ := t.o.Groups(ctx)
	return slices.ContainsFunc(records, func(r group.Record) bool { return r.Number == number && r.Ended })
}

// removeOrphans frees the names of volumes that were being created or deleted when their group was removed.
func (t *Table) removeOrphans(ctx context.Context) {
	for _, rec := range t.all() {
		if rec.State == stateReady || !t.groupRemoved(ctx, rec.Group) {
			continue
		}
		if err := t.lockAndRemove(ctx, rec.Group, rec.ID); err != nil && ctx.Err() == nil {
			t.o.Log.Warn("cannot free the name of a volume of a removed group; retrying", "volume", rec.Name, "err", err)
		}
	}
}

// lockAndRemove calls remove for a route, if it still exists, while holding groupClient.changeMu.
func (t *Table) lockAndRemove(ctx context.Context, group uint32, id fsapi.VolumeID) error {
	g := t.group(group)
	g.changeMu.Lock()
	defer g.changeMu.Unlock()
	if rt := t.anyByID(id); rt != nil {
		return t.remove(ctx, rt)
	}
	return nil
}
