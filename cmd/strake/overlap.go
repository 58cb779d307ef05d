package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/transfer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
)

// A local tree may contain a mount of the destination volume, or the server's own data. Copying either into the
// volume would never end, and deleting it would destroy the copy. This file finds such directories for put, sync
// and migrate.

// volumeMounts returns the mount points of Strake volumes strictly below dir.
func volumeMounts(dir string) (below []string) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil
	}
	dir = realPath(dir)
	for _, m := range mountinfo.Table("self") { // empty on systems without a mount table
		if m.Strake() && m.At != dir && strings.HasPrefix(m.At, strings.TrimSuffix(dir, "/")+"/") && !slices.Contains(below, m.At) {
			below = append(below, m.At)
		}
	}
	return below
}

// driveMark is the name of an entry that every drive's directory contains.
const driveMark = ".strake"

// storeDirs returns the server's data directory and drives that are on this machine. It omits the drives if the
// user may not list them.
func storeDirs(g *globals) (dirs []string) {
	has := func(name string) bool { _, err := os.Stat(name); return err == nil }
	if data, err := filepath.Abs(g.Data); err == nil && has(client.Socket(data)) {
		dirs = append(dirs, realPath(data))
	}
	list, _ := client.Invoke(g.ctx, g.client(), apiv1.ListDrives, api.Empty{})
	for _, d := range list.Drives {
		if filepath.IsAbs(d.Location) && has(filepath.Join(d.Location, driveMark)) {
			dirs = append(dirs, realPath(d.Location))
		}
	}
	return dirs
}

// within returns those of the paths that are dir or below it, and not below an earlier one.
func within(dir string, paths []string) (list []string) {
	holds := func(dir, p string) bool { return strings.HasPrefix(p+"/", strings.TrimSuffix(dir, "/")+"/") }
	for _, p := range paths {
		if holds(realPath(dir), p) && !slices.ContainsFunc(list, func(above string) bool { return holds(above, p) }) {
			list = append(list, p)
		}
	}
	return list
}

// containingDirs returns those of the local directories that contain dest, through a mount.
func containingDirs(ctx context.Context, dirs []string, dest transfer.Tree) (list []string, err error) {
	if len(dirs) == 0 {
		return nil, nil
	}
	above, err := dest.Ancestors(ctx)
	for range 10 { // retry until dest's ancestors did not change during the comparison
		if err != nil {
			return nil, err
		}
		list = nil
		for _, d := range dirs {
			at, err := transfer.NewLocal(d).Ancestors(ctx)
			if err == nil && slices.Contains(above, at[0]) {
				list = append(list, d)
			}
		}
		before := above
		if above, err = dest.Ancestors(ctx); err == nil && slices.Equal(before, above) {
			break
		}
	}
	return list, err
}

// nearest returns the tree at a path of the volume, or at its closest existing ancestor.
func (r remote) nearest(ctx context.Context, p string) transfer.Tree {
	for p = path.Join("/", p); p != "/"; p = path.Dir(p) {
		if _, err := r.meta(ctx, p); !errors.Is(err, fsapi.NotExist) {
			break
		}
	}
	return transfer.NewRemote(r.c, r.volume, p)
}

func printSkippedMounts(mounts []string) {
	for _, m := range mounts {
		fmt.Fprintf(os.Stderr, "strake: skipped %s: the volume that is copied to is mounted there\n", printable(m))
	}
}
