package daemon

import (
	"context"
	"time"
)

// mountAgain is how long it takes until a mount that could not be made is tried again.
const mountAgain = 5 * time.Second

// mountFiles serves the mount that the configuration wants, as 'strake mount' does for others: it follows
// the home. It returns when somebody unmounted it, or when ctx has ended and everything is saved.
func (l *lending) mountFiles(ctx context.Context, again <-chan struct{}) {
	c := &l.Config.Fuse
	if c.Mount == "" {
		return
	}
	if l.votes == nil {
		l.Log.Warn("fuse.mount is not heeded on a node without the keys: 'strake mount DIR --server URL' mounts the files there", "mount", c.Mount)
		return
	}
	a := Attachment{
		Server: l.member.Name(), Several: func() bool { return true }, Volume: c.Volume, Dir: c.Mount, Options: c.Options, AllowOther: c.AllowOther, Within: true,
	}
	for said := ""; ; {
		route, err := FindRoute(ctx, l.Dir.Path, c.Volume)
		if err == nil {
			a.Dial = route.Dial
			err = Attach(ctx, again, a, func(bool) { l.Log.Info("the files are mounted", "dir", c.Mount) })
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
		select {
		case <-ctx.Done():
			return
		case <-time.After(mountAgain):
		}
	}
}
