//go:build (linux || darwin) && !clientonly

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/strakefs/strake/internal/client/connection"
	"github.com/strakefs/strake/internal/client/mount"
	"github.com/strakefs/strake/internal/client/mountpoint"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/mountinfo"
)

// Stray files are files that were saved into the directory of 'strake connect' while nothing was mounted there.
// The mount would hide them, so it moves them aside and uploads them. It keeps checking, because root can write to
// the underlying directory even while it is sealed.

// strayInterval is the time between checks for stray files, and maxStrayPause the longest backoff after a failed
// upload.
const (
	strayInterval = 5 * time.Second
	maxStrayPause = 10 * time.Minute
)

// runMount calls mount.Run. For a saved server it also tracks address changes. At the directory of 'strake
// connect' it enables offline operation, so that the mount does not hang without a network, and handles stray
// files.
func (c *mountCmd) runMount(g *globals, o mount.Options, ready func(hides bool)) error {
	ctx, stop := context.WithCancel(g.ctx)
	defer stop()
	if c.saved != nil {
		o.Server = c.saved.Device.User + "@strake" // the kernel cannot change the source of a mount, so an address would go stale
		o.User = c.saved.Device.User               // not the device, which a new pairing replaces
		o.StoreID = func(context.Context) (string, error) { return c.saved.Server.Store, nil }
		go c.saved.Follow(ctx)
	}
	p, err := c.mountPoint()
	if err != nil {
		return err
	} else if p == nil {
		if !g.background { // nothing would start a background process again
			ctx = g.signals.withStop(ctx)
		}
		return mount.Run(ctx, g.signals.holdExit(), o, ready)
	}
	defer p.Close()
	if c.Volume == c.saved.Volume {
		o.Offline, o.OfflineKey = offlineDir(c.saved), offlineKey(c.saved)
	}
	p.Seal()
	o.BeforeMount = func(context.Context) error {
		_, err := p.SetAside()
		p.Unseal()
		return err
	}
	var watched chan struct{}
	err = mount.Run(g.ctx, g.signals.holdExit(), o, func(hides bool) {
		p.Seal()
		ready(hides)
		watched = make(chan struct{})
		go func() {
			defer close(watched)
			watchStrays(ctx, p, c.saved)
		}()
	})
	if stop(); watched != nil {
		<-watched
	} else {
		p.Seal()
	}
	return err
}

// mountPoint opens the directory of 'strake connect'. It returns nil if this mount is elsewhere, or if something
// is already mounted there.
func (c *mountCmd) mountPoint() (p *mountpoint.Point, err error) {
	if c.saved != nil && c.saved.Dir != "" && mountPath(c.saved.Dir) == mountPath(c.Dir) {
		if p, err = mountpoint.Open(c.saved.Dir); errors.Is(err, fsapi.Busy) {
			err = nil // mount.Run reports this with a better message
		}
	}
	return p, err
}

// mountPath resolves the symlinks in the path of a mount point. Unlike realPath it does not stat the mounted file
// system, which may be blocked on its server.
func mountPath(dir string) string { return mountinfo.Resolve(mountinfo.Table("self"), dir) }

// watchStrays uploads the stray files that appear beneath a mount, until ctx ends.
func watchStrays(ctx context.Context, p *mountpoint.Point, s *connection.Server) {
	var next time.Time
	lastLogged, pause := "", strayInterval
	for {
		found, err := p.SetAside()
		if err == nil && (found || time.Now().After(next)) {
			if err = sendStrays(ctx, s); err == nil {
				pause = strayInterval
			} else if next = time.Now().Add(pause); !errors.Is(err, fsapi.NoDevice) {
				pause = min(2*pause, maxStrayPause)
			}
		}
		if err != nil && err.Error() != lastLogged && ctx.Err() == nil {
			lastLogged = err.Error()
			fmt.Fprintln(onTerminal(os.Stderr), "strake:", lastLogged)
		}
		// The server would count retries with a refused key as password guessing.
		if errors.Is(err, fsapi.Unauthorized) || clock.Sleep(ctx, clock.Real, strayInterval) != nil {
			return
		}
	}
}

// sendStrays moves the files that were set aside to the server, and names each on standard error.
func sendStrays(ctx context.Context, s *connection.Server) error {
	c := s.Client()
	defer c.CloseIdle()
	strays := mountpoint.Strays{Dir: s.Dir, Client: c, Volume: s.Volume, Sent: func(from, to string) {
		inert.Fprintf(os.Stderr, "strake: %s was saved while nothing was mounted, and is now on the server as %s\n", from, to)
	}}
	if err := strays.Send(ctx); err != nil {
		return fmt.Errorf("files that were saved while nothing was mounted are only on this computer so far, in %q: %w", mountpoint.Aside(s.Dir), err)
	}
	return nil
}

// uploadStraysNow uploads the stray files before a mount starts. The mount would do that too, but would report it
// only in its log.
func uploadStraysNow(ctx context.Context, s *connection.Server) {
	if p, err := mountpoint.Open(s.Dir); err == nil {
		_, _ = p.SetAside() // the mount reports a failure
		p.Close()
	}
	if err := sendStrays(ctx, s); err != nil {
		fmt.Fprintln(onTerminal(os.Stderr), "strake:", err)
	}
}

// strayDir returns the directory that holds stray files, or "" if there are none.
func strayDir(s *connection.Server) string {
	aside := mountpoint.Aside(s.Dir)
	if entries, _ := os.ReadDir(aside); len(entries) > 0 {
		return aside
	}
	if _, mounted := mountinfo.At(mountinfo.Table("self"), mountPath(s.Dir)); !mounted {
		if entries, _ := os.ReadDir(s.Dir); len(entries) > 0 {
			return s.Dir
		}
	}
	return ""
}

// releaseMountPoint restores the directory of 'strake connect' to its earlier state, even after the mount has crashed.
func releaseMountPoint(s *connection.Server) {
	p, err := mountpoint.Open(s.Dir)
	if err != nil { // something else is mounted there
		return
	}
	p.Release(s.DirPerm)
	p.Close()
	if s.MadeDir {
		_ = os.Remove(s.Dir) // it stays if it has files
	}
}
