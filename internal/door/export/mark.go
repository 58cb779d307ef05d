package export

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// mark records that a directory has been at the path of an export. The export's restrictions then follow the
// directory wherever it is moved, so that a rename cannot lift them. A mark is stored as an empty extended
// attribute of the volume's root, so that all nodes see it and a copy of the directory does not inherit it.
type mark struct {
	export uint32 // Rule.ID
	dir    fsapi.Ino
}

// The attribute's name contains the export's ID in hexadecimal, the directory's inode number, and its birth
// time in Unix nanoseconds. The birth time prevents a false match if the attribute is copied to the root of
// another volume.
const (
	markPrefix = "trusted.strake.export."
	markFormat = markPrefix + "%08x.%d.%d"
)

// marks caches the marks of a volume, and is valid until the root changes. It is immutable once it is shared.
type marks struct {
	change          uint64 // the root's change counter
	stored, unsaved []mark
	failure         error // why some are unsaved
}

// Mark marks the directories of all exports that are narrower than another. Checker.Mount and Checker.Terms do so too, but only
// when a client calls. Exports that do not exist, and read-only volumes, are no error.
func (k *Checker) Mark(ctx context.Context, rs Rules) error {
	var errs []error
	for _, x := range rs {
		if !slices.ContainsFunc(rs, x.narrows) {
			continue
		}
		if err := k.markExport(ctx, x); err != nil && !isPathError(err) && !errors.Is(err, fsapi.ReadOnly) {
			errs = append(errs, fmt.Errorf("export %s: %w", x.Path, err))
		}
	}
	return errors.Join(errs...)
}

func (k *Checker) markExport(ctx context.Context, x *Rule) error {
	fs, volume, from, err := volumeOf(ctx, k.volumes, x.Path)
	if err != nil {
		return err
	}
	a, _, err := resolve(ctx, fs, x.Path[from:])
	if err != nil {
		return err
	}
	ms, err := k.ensureMarks(ctx, fs, volume, []mark{{x.ID, a.Ino}})
	if err != nil {
		return err
	}
	return ms.failure
}

// ensureMarks adds the marks in found, except those of missing or virtual directories, and returns all marks of
// the volume. A mark that cannot be stored still applies in this process, and is retried when the root changes.
func (k *Checker) ensureMarks(ctx context.Context, fs vfs.FS, volume fsapi.VolumeID, found []mark) (*marks, error) {
	root, err := fs.Getattr(ctx, fsapi.RootIno)
	if err != nil {
		return nil, err
	}
	found = slices.DeleteFunc(found, func(m mark) bool { return m.dir == 0 || m.dir >= fsapi.FirstVirtualIno })
	k.mu.Lock()
	was := k.marks[volume]
	k.mu.Unlock()
	if was != nil {
		if was.change == root.Change && !slices.ContainsFunc(found, was.lacks) {
			return was, nil
		}
		found = append(found, was.unsaved...)
	}
	now := &marks{change: root.Change}
	if now.stored, err = readMarks(ctx, fs); err != nil {
		return nil, err
	}
	for _, m := range found {
		if !now.lacks(m) {
			continue
		}
		switch err := m.store(ctx, fs); {
		case err == nil:
			now.stored = append(now.stored, m)
		case !errors.Is(err, fsapi.Stale):
			now.unsaved, now.failure = append(now.unsaved, m), err
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.marks[volume] = now
	return now, nil
}

func (ms *marks) lacks(m mark) bool {
	return !slices.Contains(ms.stored, m) && !slices.Contains(ms.unsaved, m)
}

func (m mark) store(ctx context.Context, fs vfs.FS) error {
	a, err := fs.Getattr(ctx, m.dir)
	if err != nil {
		return err
	}
	return fs.Setxattr(ctx, fsapi.Root, fsapi.RootIno, fmt.Sprintf(markFormat, m.export, uint64(m.dir), a.Btime.UnixNano()), nil, 0)
}

// readMarks returns the stored marks of a volume, and removes those whose directories are gone.
func readMarks(ctx context.Context, fs vfs.FS) (list []mark, err error) {
	names, err := fs.Listxattr(ctx, fsapi.Root, fsapi.RootIno)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		var m mark
		var born int64
		if _, err := fmt.Sscanf(name, markFormat, &m.export, &m.dir, &born); err != nil {
			continue
		}
		switch a, err := fs.Getattr(ctx, m.dir); {
		case err == nil && a.Btime.UnixNano() == born:
			list = append(list, m)
		case err == nil || errors.Is(err, fsapi.Stale) || errors.Is(err, fsapi.NotExist):
			_ = fs.Removexattr(ctx, fsapi.Root, fsapi.RootIno, name) // otherwise it only takes space
		default:
			return nil, err
		}
	}
	return list, nil
}
