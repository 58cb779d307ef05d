//go:build (linux || darwin) && !clientonly

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/strakefs/strake/internal/client/connection"
	"github.com/strakefs/strake/internal/client/mount"
	"github.com/strakefs/strake/internal/client/mountpoint"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/mountinfo"
)

// How often a mount looks beneath itself, where a program of root's can still write, and the longest pause between two
// attempts to send what it found.
const (
	strayInterval = 5 * time.Second
	maxStrayPause = 10 * time.Minute
)

// runMount is mount.Run. For a saved server it also keeps up with the addresses, and keeps a mount at the directory of
// strake connect from hanging and from hiding files.
func (c *mountCmd) runMount(g *globals, o mount.Options, ready func(hides bool)) error {
	ctx, stop := context.WithCancel(g.ctx)
	defer stop()
	if c.saved != nil {
		o.Server = c.saved.Device.User + "@strake" // the kernel cannot change the source of a mount, so an address would go stale
		go c.saved.Follow(ctx)
	}
	p, err := c.mountPoint()
	if err != nil {
		return err
	} else if p == nil {
		return mount.Run(g.ctx, g.end.serving(), o, ready)
	}
	defer p.Close()
	if c.Volume == c.saved.Volume {
		o.Offline = offlineDir(c.saved)
	}
	p.Seal()
	o.BeforeMount = func(context.Context) error {
		_, err := p.SetAside()
		p.Unseal()
		return err
	}
	var watched chan struct{}
	err = mount.Run(g.ctx, g.end.serving(), o, func(hides bool) {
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

// mountPoint is nil unless the mount is at the directory of strake connect, and nothing else is mounted there.
func (c *mountCmd) mountPoint() (p *mountpoint.Point, err error) {
	if c.saved != nil && c.saved.Dir != "" && mountPath(c.saved.Dir) == mountPath(c.Dir) {
		if p, err = mountpoint.Open(c.saved.Dir); errors.Is(err, fsapi.Busy) {
			err = nil // the mount says what it means
		}
	}
	return p, err
}

// mountPath is realPath for a mount point. It asks nothing of what is mounted there, which may be waiting for its server.
func mountPath(dir string) string {
	for range 40 { // as many links as Linux follows
		dir = filepath.Join(realPath(filepath.Dir(dir)), filepath.Base(dir))
		target, err := os.Readlink(dir)
		if err != nil {
			break
		}
		if !filepath.IsAbs(target) {
			target = filepath.Join(filepath.Dir(dir), target)
		}
		dir = filepath.Clean(target)
	}
	return dir
}

// watchStrays sends what is saved beneath a mount to the server, until ctx ends.
func watchStrays(ctx context.Context, p *mountpoint.Point, s *connection.Server) {
	var next time.Time
	said, pause := "", strayInterval
	for {
		found, err := p.SetAside()
		if err == nil && (found || time.Now().After(next)) {
			if err = sendStrays(ctx, s); err == nil {
				pause = strayInterval
			} else if next = time.Now().Add(pause); !errors.Is(err, fsapi.NoDevice) {
				pause = min(2*pause, maxStrayPause)
			}
		}
		if err != nil && err.Error() != said && ctx.Err() == nil {
			said = err.Error()
			fmt.Fprintln(onTerminal(os.Stderr), "strake:", said)
		}
		// To ask on with a key that is refused would count as guessing.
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

// bringIn sends what was saved into the unmounted directory, and says so. The mount would do it, but only log it.
func bringIn(ctx context.Context, s *connection.Server) {
	if p, err := mountpoint.Open(s.Dir); err == nil {
		_, _ = p.SetAside() // the mount reports a failure
		p.Close()
	}
	if err := sendStrays(ctx, s); err != nil {
		fmt.Fprintln(onTerminal(os.Stderr), "strake:", err)
	}
}

// strayDir is the directory with files that were saved while nothing was mounted; "": there are none.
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

// giveDirBack undoes what strake connect did to its directory, also after the mount has crashed.
func giveDirBack(s *connection.Server) {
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
