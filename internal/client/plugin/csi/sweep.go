package csi

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// abandonedAfter is the age at which an incomplete operation counts as abandoned. A CO that still wants the
// result retries every few minutes.
const abandonedAfter = 7 * 24 * time.Hour

// sweepInterval is the pause between sweeps.
const sweepInterval = 24 * time.Hour

// sweepLoop cleans up after abandoned operations until ctx is done. They arise, for example, when a claim is
// deleted while the driver is down.
func (c *controller) sweepLoop(ctx context.Context) {
	for {
		if err := c.sweep(ctx, c.now().Add(-abandonedAfter)); err != nil && ctx.Err() == nil {
			c.log.Warn("cannot remove an abandoned volume or snapshot; retrying", "err", err)
		}
		if clock.Sleep(ctx, clock.Real, sweepInterval) != nil {
			return
		}
	}
}

// sweep handles the incomplete operations that began before the given time. It removes partial volumes and
// temporary snapshots, but completes CSI snapshots that have been cut.
func (c *controller) sweep(ctx context.Context, before time.Time) error {
	all, err := client.Invoke(ctx, c.volumes.c, apiv1.ListVolumes, api.VolumesReq{})
	for i := range all.Volumes {
		if v := &all.Volumes[i]; !v.Deleting {
			err = errors.Join(err, c.sweepVolume(ctx, v.Name, before))
		}
	}
	return err
}

func (c *controller) sweepVolume(ctx context.Context, volume string, before time.Time) error {
	names, _, err := c.volumes.listNames(ctx, volume, newDir, "", pageSize)
	if err != nil {
		return err
	}
	for _, name := range names {
		m, merr := c.volumes.c.Meta(ctx, volume, newDir+"/"+name)
		if strings.HasPrefix(name, ".") && strings.HasSuffix(name, ".part") { // see id.partialClonePath
			name = strings.TrimSuffix(name[1:], ".part")
		}
		if merr == nil && m.Btime.Before(before) && safeName.MatchString(name) {
			err = errors.Join(err, c.runIfIdle(ctx, "volume ", id{volume, name}, c.volumes.removePartial))
		}
	}
	snaps, serr := c.volumes.c.Snapshots(ctx, volume)
	err = errors.Join(err, serr)
	for i := range snaps.Snapshots {
		s := &snaps.Snapshots[i]
		if !s.Created.Before(before) || s.Deleting {
			continue
		}
		if name, ok := strings.CutPrefix(s.Name, id{}.cloneTempSnapshot()); ok && safeName.MatchString(name) {
			err = errors.Join(err, c.runIfIdle(ctx, "volume ", id{volume, name}, c.volumes.removePartial))
		}
		if name, ok := strings.CutPrefix(s.Name, id{}.cutTempSnapshot()); ok && safeName.MatchString(name) {
			err = errors.Join(err, c.runIfIdle(ctx, "snapshot ", id{volume, name}, c.volumes.completeOrDelete))
		}
	}
	return err
}

// completeOrDelete completes a snapshot that has a record, since the CO may know its ID. Otherwise it deletes
// the leftovers.
func (s *volumes) completeOrDelete(ctx context.Context, i id) error {
	snap, err := s.snapshot(ctx, i)
	if errors.Is(err, fsapi.NotExist) {
		return s.deleteSnapshot(ctx, i)
	}
	if err == nil {
		err = s.complete(ctx, &snap)
	}
	return err
}

// runIfIdle calls fn under the lock of a volume or snapshot. It does nothing if the lock is taken.
func (c *controller) runIfIdle(ctx context.Context, keyPrefix string, i id, fn func(context.Context, id) error) error {
	_, err := runExclusive(ctx, c.runner, keyPrefix+i.String(), func(ctx context.Context) (struct{}, error) {
		return struct{}{}, fn(ctx, i)
	})
	if errors.Is(err, fsapi.WouldBlock) {
		return nil
	}
	return err
}
