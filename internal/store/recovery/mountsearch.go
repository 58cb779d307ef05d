package recovery

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/mountinfo"
)

// This file searches the mounted file systems for drives.

// runProbes runs the probes concurrently and returns their results in order. It waits at most limit, because
// the mount of a dead disk or NAS may hang. A probe that has not finished by then gets the value late.
func runProbes[T any](ctx context.Context, limit time.Duration, probes []func() T, late T) []T {
	type answer struct {
		i int
		v T
	}
	answers := make(chan answer, len(probes))
	for i, probe := range probes {
		go func() { answers <- answer{i, probe()} }()
	}
	results := slices.Repeat([]T{late}, len(probes))
	timeout := clock.Real.After(limit)
	for range probes {
		select {
		case a := <-answers:
			results[a.i] = a.v
		case <-timeout:
			return results
		case <-ctx.Done():
			return results
		}
	}
	return results
}

// Bounds of the search in one file system.
const (
	searchDepth   = 2
	searchDirs    = 2000
	searchTimeout = 20 * time.Second
)

// searchMounts looks for drives in every mounted file system, and reports whether found has changed. former are paths
// that drives had. It does nothing while the store is unknown.
func (f *finder) searchMounts(ctx context.Context, former []string) (changed bool) {
	store := f.store
	if store == (identity.StoreID{}) {
		return false
	}
	table, points := mountinfo.Table("self"), map[string]bool{}
	for _, m := range table {
		points[m.At] = true
	}
	var probes []func() []probeResult
	for _, m := range table {
		if mayHoldDrives(&m) {
			probes = append(probes, func() []probeResult { return f.searchBelow(ctx, store, m.At, former, points) })
		}
	}
	for _, s := range slices.Concat(runProbes(ctx, searchTimeout, probes, nil)...) {
		changed = f.add(s) || changed
	}
	return changed
}

// mayHoldDrives leaves out the kernel's own file systems, those that mount others when they are read, and Strake's.
func mayHoldDrives(m *mountinfo.Mount) bool {
	for _, top := range []string{"/proc/", "/sys/", "/dev/", "/System/Volumes/"} { // macOS shows its disks a second time below the last
		if strings.HasPrefix(m.At+"/", top) {
			return false
		}
	}
	return !m.Strake() && !slices.Contains([]string{"autofs", "squashfs", "nsfs", "proc", "sysfs"}, m.Type)
}

// searchBelow probes the top directories of the file system at root, without descending into other mount
// points. It also probes each suffix of each former path: a drive that was at /mnt/disk/a may now be at
// root/disk/a or root/a.
func (f *finder) searchBelow(ctx context.Context, store identity.StoreID, root string, former []string, points map[string]bool) (found []probeResult) {
	var paths []string
	for _, was := range former {
		parts := strings.Split(was, "/")
		for i := 1; i < len(parts); i++ {
			paths = append(paths, filepath.Join(root, filepath.Join(parts[i:]...)))
		}
	}
	level := []string{root}
	for depth := 0; depth <= searchDepth; depth++ {
		paths = append(paths, level...)
		if depth < searchDepth {
			level = subdirectories(level, points)
		}
	}
	for _, path := range paths {
		if o, _ := dir.ReadOwner(f.fs, path); o.Store != store {
			continue
		}
		if s := f.probe(ctx, path, openMode{}, nil); s.err == nil {
			found = append(found, s)
		}
	}
	return found
}

func subdirectories(parents []string, skip map[string]bool) (list []string) {
	for _, parent := range parents {
		f, err := os.Open(parent)
		if err != nil {
			continue
		}
		entries, _ := f.ReadDir(searchDirs) // what cannot be listed is not found
		_ = f.Close()                       // it was only read
		for _, e := range entries {
			if path := filepath.Join(parent, e.Name()); e.IsDir() && !skip[path] && len(list) < searchDirs {
				list = append(list, path)
			}
		}
	}
	return list
}
