package csi

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// abandoned is after how long nobody comes back for what was begun: a caller that asks again does
// so every few minutes.
const abandoned = 7 * 24 * time.Hour

// sweepTime is between looks for what was abandoned, as when a claim was deleted while no
// driver ran.
const sweepTime = 24 * time.Hour

// keepClean removes what was abandoned, until ctx ends.
func (c *controller) keepClean(ctx context.Context) {
	for {
		if err := c.sweep(ctx, c.now().Add(-abandoned)); err != nil && ctx.Err() == nil {
			c.log.Warn("cannot remove an abandoned volume or snapshot; retrying", "err", err)
		}
		if clock.Sleep(ctx, clock.Real, sweepTime) != nil {
			return
		}
	}
}

// sweep removes what was begun before a time and is not complete, but for snapshots, which it
// completes.
func (c *controller) sweep(ctx context.Context, before time.Time) error {
	all, err := client.Call[api.Volumes](ctx, c.volumes.c, http.MethodGet, "/v1/admin/volumes", nil)
	for i := range all.Volumes {
		if v := &all.Volumes[i]; !v.Deleting {
			err = errors.Join(err, c.sweepVolume(ctx, v.Name, before))
		}
	}
	return err
}

func (c *controller) sweepVolume(ctx context.Context, volume string, before time.Time) error {
	names, _, err := c.volumes.names(ctx, volume, newDir, "", pageSize)
	if err != nil {
		return err
	}
	for _, name := range names {
		m, merr := c.volumes.c.Meta(ctx, volume, newDir+"/"+name)
		if merr == nil && m.Btime.Before(before) && plain.MatchString(name) {
			err = errors.Join(err, c.drop(ctx, "volume ", id{volume, name}, c.volumes.clean))
		}
	}
	snaps, serr := c.volumes.c.Snapshots(ctx, volume)
	err = errors.Join(err, serr)
	for i := range snaps.Snapshots {
		s := &snaps.Snapshots[i]
		if !s.Created.Before(before) || s.Deleting {
			continue
		}
		if name, ok := strings.CutPrefix(s.Name, id{}.moment()); ok && plain.MatchString(name) {
			err = errors.Join(err, c.drop(ctx, "volume ", id{volume, name}, c.volumes.clean))
		}
		if name, ok := strings.CutPrefix(s.Name, id{}.pastMoment()); ok && plain.MatchString(name) {
			err = errors.Join(err, c.drop(ctx, "snapshot ", id{volume, name}, c.volumes.finish))
		}
	}
	return err
}

// finish completes a snapshot that its caller knows of, and removes what is left of another.
func (s *volumes) finish(ctx context.Context, i id) error {
	snap, err := s.snapshot(ctx, i)
	if errors.Is(err, fsapi.NotExist) {
		return s.deleteSnapshot(ctx, i)
	}
	if err == nil {
		err = s.complete(ctx, &snap)
	}
	return err
}

// drop does away with something unless somebody is at it.
func (c *controller) drop(ctx context.Context, what string, i id, end func(context.Context, id) error) error {
	_, err := do(ctx, c.runner, what+i.String(), func(ctx context.Context) (struct{}, error) { return struct{}{}, end(ctx, i) })
	if errors.Is(err, fsapi.WouldBlock) {
		return nil
	}
	return err
}
