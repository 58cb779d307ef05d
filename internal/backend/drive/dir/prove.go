package dir

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"syscall"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

const (
	trialDir = "trial"
	// trialBytes takes several of a writer's buffers, and ends within a page.
	trialBytes = 2*LeastBuffer + 1234
)

// InitProven is Init for a file system that may not be able to hold a drive. It first takes a segment through its life in a drive
// that it then removes. If that fails, it returns the reason, and root is no drive.
func InitProven(ctx context.Context, fsys osfs.FS, root string, id Identity) error {
	if err := checkEmpty(fsys, root); err != nil {
		return err
	}
	existed, trial := osfs.MayExist(fsys, root), path.Join(Private(root), trialDir)
	_ = fsys.RemoveAll(trial) // a crash may have left it; Init reports what stays
	err := Init(fsys, trial, Identity{ID: id.ID, Created: id.Created})
	if err == nil {
		err = tryDrive(ctx, Options{FS: fsys, Path: trial, Name: trialDir, Reserve: -1, Buffer: LeastBuffer})
	}
	if _ = fsys.RemoveAll(trial); err == nil {
		return Init(fsys, root, id)
	}
	if fsys.Remove(Private(root)) == nil && !existed {
		_ = fsys.Remove(root) // it is empty in any case
	}
	return fsapi.Errorf(kindOf(missingDirAsIO(err)), "%s cannot be a drive: %w", root, err)
}

// tryDrive writes to a drive, and reads and deletes after opening it anew.
func tryDrive(ctx context.Context, o Options) error {
	const segment, pointer = "seg/00/trial", "pointer"
	data := make([]byte, trialBytes)
	rand.Read(data)
	d, err := Open(o)
	if err != nil {
		return err
	}
	err = firstError(
		func() error {
			// rclone ends a file when any process closes it, as a child does that this one has just started.
			if err := d.put(ctx, segment, data); !errors.Is(err, syscall.EBADF) {
				return err
			}
			return d.put(ctx, segment, data)
		},
		func() error { return d.Replace(ctx, pointer, data[:100]) },
		func() error { return d.Replace(ctx, pointer, data[100:150]) },
		func() error { return d.refuseWriteCache(pointer) })
	if err = errors.Join(err, d.Close()); err != nil {
		return err
	}
	if d, err = Open(o); err != nil {
		return err
	}
	return errors.Join(firstError(
		func() error { return d.expectContent(ctx, segment, data) },
		func() error { return d.expectContent(ctx, pointer, data[100:150]) },
		func() error { return d.expectNames(ctx, pointer, segment) },
		func() error { return d.Delete(ctx, segment) },
		func() error { return d.expectNames(ctx, pointer) },
	), d.Close())
}

func firstError(steps ...func() error) error {
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// put overestimates the size of a blob, as the writer of a segment may.
func (d *Drive) put(ctx context.Context, name string, data []byte) error {
	w, err := d.Create(ctx, name, int64(len(data))+osfs.DirectAlign)
	if err != nil {
		return err
	}
	defer w.Abort()
	if _, err := w.Write(data); err != nil {
		return err
	}
	return w.Commit(ctx)
}

func (d *Drive) expectContent(ctx context.Context, name string, want []byte) error {
	got := make([]byte, len(want)+1)
	n, err := d.ReadAt(drive.Uncached(ctx), name, 0, got)
	if err != nil && !isEOF(err) {
		return err
	}
	if !bytes.Equal(got[:n], want) {
		return errors.New("a test file reads differently from how it was written: check the disk and its cable")
	}
	return nil
}

func (d *Drive) expectNames(ctx context.Context, want ...string) error {
	var got []string
	err := d.List(ctx, "", "", func(b drive.Blob) error {
		got = append(got, b.Name)
		return nil
	})
	if err == nil && !slices.Equal(got, want) {
		return fmt.Errorf("it lists the test files %q instead of %q: turn off the mount's cache of directories", got, want)
	}
	return err
}

// refuseWriteCache refuses an rclone mount that ignores fsync, uploads later, and answers checks from its cache. Only such a mount
// lets a write-only file be changed in place.
func (d *Drive) refuseWriteCache(blob string) error {
	if d.traits().Type != rclone {
		return nil
	}
	f, err := d.fs.OpenFile(d.file(blob), os.O_WRONLY, 0)
	if err == nil {
		_, err = f.WriteAt([]byte{0}, 1)
		f.Close()
	}
	if err == nil {
		return fsapi.Errorf(fsapi.NotSupported, "rclone confirms writes there that are only in its cache: mount it with --vfs-cache-mode off")
	}
	return nil
}
