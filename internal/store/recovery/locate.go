package recovery

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/bucket"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store/drives"
)

// This file finds the drives of a store by their identity. It writes nothing.

// sighting is a drive of the store at a place.
type sighting struct {
	id         fsapi.DriveID
	where      string
	keys       *api.BucketKeys // that opened it; nil: those of the environment, or none
	generation uint64          // of two images of a drive, the newer has the higher one
	named      bool            // by the user, whose choice among images holds
}

// peek opens a drive of a store for reading, whoever uses it.
func peek(ctx context.Context, store identity.StoreID, where string, keys *api.BucketKeys) (drive.Drive, error) {
	return openPlace(ctx, where, keys, func(owner identity.StoreID, id identity.Identity) error {
		if owner != store {
			return fsapi.Errorf(fsapi.NotExist, "the drive there belongs to another store")
		}
		return id.CheckRole(identity.Drive, where)
	})
}

// openPlace opens a drive or a metadata backup for reading, unless admit refuses its owner or identity.
func openPlace(ctx context.Context, where string, keys *api.BucketKeys, admit func(identity.StoreID, identity.Identity) error) (drive.Drive, error) {
	var id identity.Identity
	check := func(o identity.Owner, err error, readIdentity func() (identity.Identity, error)) error {
		if errors.Is(err, fsapi.NotExist) {
			return fsapi.Errorf(fsapi.NotExist, "no drive of this store is there")
		}
		if err == nil {
			id, err = readIdentity()
		}
		if err != nil {
			return err
		}
		return admit(o.Store, id)
	}
	if !drives.IsURL(where) {
		o, err := dir.ReadOwner(osfs.OS{}, where)
		if err := check(o, err, func() (identity.Identity, error) { return dir.ReadIdentity(osfs.OS{}, where) }); err != nil {
			return nil, err
		}
		return dir.Open(dir.Options{Path: where, Name: where, Role: id.Role, ReadOnly: true})
	}
	objects, err := drives.OpenBucket(ctx, where, keys, provider.Options{})
	if err != nil {
		return nil, err
	}
	o, err := bucket.ReadOwner(ctx, objects)
	if err := check(o, err, func() (identity.Identity, error) { return bucket.ReadIdentity(ctx, objects) }); err != nil {
		return nil, errors.Join(err, objects.Close())
	}
	d, err := bucket.Open(ctx, bucket.Options{Store: objects, Name: where, Role: id.Role, ReadOnly: true})
	if err != nil {
		return nil, errors.Join(err, objects.Close())
	}
	return d, nil
}

// sight identifies the drive of a store at a place. It tries each of keys, and reports the first error.
func sight(ctx context.Context, store identity.StoreID, where string, keys ...*api.BucketKeys) (s sighting, first error) {
	for _, k := range keys {
		d, err := peek(ctx, store, where, k)
		if err != nil {
			first = cmp.Or(first, err)
			continue
		}
		mark, _ := rollback.ReadMark(ctx, d) // without one it counts as the oldest image
		return sighting{id: d.Info().ID, where: where, keys: k, generation: mark.Generation}, d.Close()
	}
	return s, first
}

// inTime runs the probes concurrently, and returns the results of those that end within a limit: the mount of a
// dead disk or NAS may hang. The others are zero, and done is false for them.
func inTime[T any](ctx context.Context, limit time.Duration, probes []func() T) (results []T, done []bool) {
	type answer struct {
		i int
		v T
	}
	answers := make(chan answer, len(probes))
	for i, probe := range probes {
		go func() { answers <- answer{i, probe()} }()
	}
	results, done = make([]T, len(probes)), make([]bool, len(probes))
	timeout := clock.Real.After(limit)
	for range probes {
		select {
		case a := <-answers:
			results[a.i], done[a.i] = a.v, true
		case <-timeout:
			return results, done
		case <-ctx.Done():
			return results, done
		}
	}
	return results, done
}

// Bounds of the search in one file system.
const (
	searchDepth   = 2
	searchDirs    = 2000
	searchTimeout = 20 * time.Second
)

// searchMounts looks for drives of a store in every mounted file system. former are paths that they had.
func searchMounts(ctx context.Context, store identity.StoreID, former []string) []sighting {
	table, points := mountinfo.Table("self"), map[string]bool{}
	for _, m := range table {
		points[m.At] = true
	}
	var probes []func() []sighting
	for _, m := range table {
		if mayHoldDrives(&m) {
			probes = append(probes, func() []sighting { return searchBelow(ctx, store, m.At, former, points) })
		}
	}
	found, _ := inTime(ctx, searchTimeout, probes)
	return slices.Concat(found...)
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

// searchBelow looks at the top directories of a file system, and where each former path would be if this file
// system had been mounted at some part of it. It does not descend into the mount points.
func searchBelow(ctx context.Context, store identity.StoreID, root string, former []string, points map[string]bool) (found []sighting) {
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
		if s, err := sight(ctx, store, path, nil); err == nil {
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

// addSighting adds a drive to a list, or replaces an older image of it. It reports whether the drive is new.
func addSighting(list *[]sighting, s sighting) bool {
	i := slices.IndexFunc(*list, func(o sighting) bool { return o.id == s.id })
	if i < 0 {
		*list = append(*list, s)
	} else if o := &(*list)[i]; !o.named && s.generation > o.generation {
		*o = s
	}
	return i < 0
}
