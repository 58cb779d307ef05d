//go:build (linux || darwin) && !clientonly

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/client/connection"
	"github.com/strakefs/strake/internal/client/mount"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
)

// offlineDir returns the directory for the unsent writes and offline folders of a pairing.
func offlineDir(s *connection.Server) mount.OfflineDir {
	return mount.OfflineDir(filepath.Join(mount.StateDir(), s.Device.ID))
}

// offlineKey returns the key file for offlineDir, beside the saved connection.
func offlineKey(s *connection.Server) string {
	file, _ := connection.DefaultFile() // s was read from it
	return filepath.Join(filepath.Dir(string(file)), "spool-keys", s.Device.ID+".key")
}

// mountState queries the mount of 'strake connect', and returns the errors of mount.StateOf. If no mount reports
// an offline state, that state is read from disk.
func mountState(ctx context.Context, s *connection.Server) (saved saveState, state api.OfflineStatus, err error) {
	running, err := mount.StateOf(ctx, s.Dir)
	switch {
	case running.Saved:
		saved = allSaved
	case running.Saving || errors.Is(err, os.ErrDeadlineExceeded):
		saved = stillSaving
	}
	if running.Offline != nil {
		return saved, *running.Offline, err
	}
	state, damaged := offlineDir(s).Status()
	if damaged != nil {
		state.UnsentError = damaged.Error()
	}
	if !errors.Is(err, fsapi.NotExist) { // the mount runs, and may still save what it has
		state.Lost = nil
	}
	return saved, state, err
}

// forgetOffline deletes the offline folders of a computer that is disconnected.
func forgetOffline(s *connection.Server) {
	left, err := offlineDir(s).Remove()
	if err != nil {
		fmt.Fprintln(onTerminal(os.Stderr), "strake:", err)
	} else {
		_ = os.Remove(offlineKey(s)) // nothing encrypted is left
	}
	if left != "" {
		inert.Fprintf(os.Stderr, "strake: what the server does not have stays in %q. Check each file: "+
			"a large one has zeros in place of what the server has\n", left)
	}
}

func (*offlineListCmd) Run(g *globals) error { return changeOffline(g, nil) }

func (c *offlineAddCmd) Run(g *globals) error {
	return changeOffline(g, func(s *connection.Server, o *mount.OfflineSettings) error {
		for _, name := range c.Folders {
			at := pathInMount(s, name)
			if _, err := os.Lstat(filepath.Join(s.Dir, at)); at == "" || errors.Is(err, fs.ErrNotExist) {
				return fsapi.Errorf(fsapi.NotExist, "there is no file or folder %s in %s", name, s.Dir)
			}
			if !utf8.ValidString(at) {
				return fsapi.Errorf(fsapi.Invalid, "the name of %q is not UTF-8: rename it, or add the folder above it", name)
			}
			if !slices.Contains(o.Folders, at) {
				o.Folders = append(o.Folders, at)
			}
		}
		return nil
	})
}

func (c *offlineRemoveCmd) Run(g *globals) error {
	return changeOffline(g, func(s *connection.Server, o *mount.OfflineSettings) error {
		for _, name := range c.Folders {
			i := slices.Index(o.Folders, pathInMount(s, name))
			if i < 0 {
				return fsapi.Errorf(fsapi.NotExist, "%s is not marked for offline use: 'strake offline' lists what is", name)
			}
			o.Folders = slices.Delete(o.Folders, i, i+1)
		}
		return nil
	})
}

func (c *offlineLimitCmd) Run(g *globals) error {
	return changeOffline(g, func(_ *connection.Server, o *mount.OfflineSettings) error {
		if o.Limit = int64(c.Size); o.Limit <= 0 {
			return fsapi.Errorf(fsapi.Invalid, "the limit is %v: give a size such as 50GiB", c.Size)
		}
		return nil
	})
}

// pathInMount translates a local path inside the mount to a path in the volume. An absolute path outside the mount
// is taken as a path in the volume, as by 'strake ls'. Any other path yields "".
func pathInMount(s *connection.Server, name string) string {
	if local, err := filepath.Abs(name); err == nil {
		if rel, err := filepath.Rel(realPath(s.Dir), realPath(local)); err == nil && filepath.IsLocal(rel) {
			return path.Join("/", rel)
		}
	}
	if path.IsAbs(name) {
		return path.Clean(name)
	}
	return ""
}

// changeOffline changes the settings unless change is nil, has the mount apply them, and prints the result.
func changeOffline(g *globals, change func(*connection.Server, *mount.OfflineSettings) error) error {
	s, err := savedServer()
	if err != nil {
		return err
	}
	if s.Dir == "" {
		return fsapi.Errorf(fsapi.NotSupported, "offline folders are part of the mount, and this computer was connected with --no-mount")
	}
	state, err := mount.StateOf(g.ctx, s.Dir)
	if errors.Is(err, fsapi.NotExist) {
		return fmt.Errorf("%w: run 'strake connect' first", err)
	} else if err != nil {
		return err
	} else if state.Offline == nil {
		return fsapi.Errorf(fsapi.NotSupported, "another volume is mounted at %s: unmount it, and run 'strake connect'", s.Dir)
	}
	if change != nil {
		settings, err := offlineDir(s).Settings()
		if err == nil {
			err = change(s, &settings)
		}
		if err == nil {
			err = offlineDir(s).SaveSettings(settings)
		}
		if err == nil {
			state, err = mount.Refresh(g.ctx, s.Dir)
		}
		if err != nil {
			return err
		}
	}
	err = g.out.value(state.Offline, func(w io.Writer) {
		if printOffline(w, s.Dir, state.Offline); len(state.Offline.Folders) == 0 {
			fmt.Fprintln(w, "no folder is marked for offline use: 'strake offline add FOLDER' marks one")
		}
	})
	if err == nil && slices.ContainsFunc(state.Offline.Folders, func(f api.OfflineFolder) bool { return f.Missing > 0 }) {
		return exitError{exitProblems, nil}
	}
	return err
}
