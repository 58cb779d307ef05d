package agent

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/client/mount"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/core/clock"
)

// mountRetry is how long it takes until a mount that could not be made is tried again.
const mountRetry = 5 * time.Second

// awaitTrust returns when this node may mount the files, or with false when ctx has ended.
func (l *Agent) awaitTrust(ctx context.Context) bool {
	for warned := false; !l.Trusted(); {
		if !warned && !l.heartbeatTime().IsZero() {
			l.Log.Warn("fuse.mount is ignored while this node does not have the keys: 'strake mount DIR --server URL' mounts the files there", "mount", l.Config.Fuse.Mount)
			warned = true
		}
		if clock.Sleep(ctx, clock.Real, forward.LeaderPoll) != nil {
			return false
		}
	}
	return true
}

// mountFiles serves the mount that the configuration wants, as 'strake mount' does for others: it follows
// the leader. It returns when somebody unmounted it, or when ctx has ended and everything is saved.
func (l *Agent) mountFiles(ctx context.Context, again <-chan struct{}) {
	c := &l.Config.Fuse
	if c.Mount == "" {
		return
	}
	if !l.awaitTrust(ctx) {
		return
	}
	a := mount.Options{
		Server: l.member.Name(), HasFailover: func() bool { return true }, Volume: c.Volume, Dir: c.Mount, Options: c.Options, AllowOther: c.AllowOther, Embedded: true,
	}
	for said := ""; ; {
		dial, err := l.DialVolume(ctx, c.Volume)
		if err == nil {
			a.Dial = dial
			err = mount.Run(ctx, again, a, func(bool) { l.Log.Info("the files are mounted", "dir", c.Mount) })
		} else if ctx.Err() != nil {
			return
		}
		if err == nil || ctx.Err() != nil {
			if err != nil {
				l.Log.Error("the mount ended, and not everything was saved", "dir", c.Mount, "err", err)
			}
			return
		}
		if text := err.Error(); text != said {
			l.Log.Warn("the files cannot be mounted now; trying again", "dir", c.Mount, "err", err)
			said = text
		}
		if clock.Sleep(ctx, clock.Real, mountRetry) != nil {
			return
		}
	}
}
