package dir

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strings"
	"syscall"

	"github.com/strakefs/strake/internal/core/osfs"
)

// This file places the temporary files of uncommitted blobs.

// besidePrefix begins the name of a temporary file that is in the directory of its blob. A union mount may keep two directories on
// different disks, and then refuses to move a file between them.
const besidePrefix = ".strake-tmp-"

// tempName returns a new name for the temporary file of a blob.
func (d *Drive) tempName(blob string) string {
	number := fmt.Sprintf("%016x", d.temps.Add(1))
	if d.beside.Load() {
		return path.Join(path.Dir(d.file(blob)), d.ownPrefix+number)
	}
	return path.Join(d.private(tempDir), number)
}

// withParent calls create, which makes the name file. If its directory is missing, it makes that and tries again: rclone forgets
// empty directories, and people tidy them away.
func (d *Drive) withParent(file string, create func() error) error {
	err := create()
	if !osfs.Absent(err) {
		return err
	}
	d.mu.Lock()
	clear(d.synced)
	d.mu.Unlock()
	dir := strings.TrimPrefix(strings.TrimPrefix(path.Dir(file), path.Clean(d.opts.Path)), "/")
	if err := d.ensureDurableDir(path.Clean(dir)); err != nil {
		return err
	}
	return create()
}

// moveTemp calls move, which gives a synced temporary file the name of a blob. If that would cross disks, it moves a copy instead,
// and later files begin where they end.
func (d *Drive) moveTemp(temp, blob string, move func(temp string) error) error {
	err := d.withParent(d.file(blob), func() error { return move(temp) })
	if !errors.Is(err, syscall.EXDEV) {
		return err
	}
	d.beside.Store(true)
	near := d.tempName(blob)
	if err = d.copyFile(temp, near); err == nil {
		err = move(near)
	}
	_, _ = d.fs.Remove(temp), d.fs.Remove(near) // as in writer.cleanUp
	return err
}

func (d *Drive) copyFile(from, to string) error {
	in, err := d.fs.OpenFile(from, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := d.fs.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if _, err = io.Copy(out, in); err == nil {
		err = out.Sync()
	}
	return errors.Join(err, out.Close())
}

// clearTemps removes the uncommitted blobs that a crash or an outage has left in the directory for them.
func (d *Drive) clearTemps() error {
	names, err := d.fs.ReadDir(d.private(tempDir))
	if osfs.Absent(err) {
		if err = d.checkIdentity(d.fs); err == nil {
			err = d.fs.MkdirAll(d.private(tempDir), 0o700)
		}
	}
	if err != nil {
		return d.describe(missingDirAsIO(err), "open", "")
	}
	for _, name := range names {
		if osfs.Leftover(name) {
			continue
		}
		if err := osfs.RemoveSeen(d.fs, path.Join(d.private(tempDir), name)); err != nil {
			return d.describe(err, "remove the temporary file", name)
		}
	}
	return nil
}

// clearIfOldTemp removes an entry of a directory of blobs if it is a temporary file of an earlier process. Listings do that, since
// Open cannot afford to search for them.
func (d *Drive) clearIfOldTemp(ctx context.Context, dir, entry string) {
	if strings.HasPrefix(entry, besidePrefix) && !strings.HasPrefix(entry, d.ownPrefix) &&
		d.mayRepair() && d.ownership.Verify(ctx, 0) == nil {
		_ = d.fs.Remove(d.file(dir + entry)) // or the next listing does
	}
}

// probeDirect reports whether a file can be written as writer does with O_DIRECT. Some file systems accept the open, and refuse
// the write or the truncation of its padding.
func (d *Drive) probeDirect() bool {
	name := d.tempName("direct")
	f, err := d.fs.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL|osfs.DirectIO, 0o600)
	if err != nil {
		return false
	}
	_, err = f.Write(osfs.DirectBuffer(osfs.DirectAlign))
	return errors.Join(err, f.Truncate(1), f.Close(), d.fs.Remove(name)) == nil
}
