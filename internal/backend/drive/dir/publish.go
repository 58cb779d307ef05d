package dir

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"strings"
	"syscall"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// change is an exclusive claim on a blob's name while the blob is being published, replaced or deleted.
type change struct {
	done   chan struct{} // closed by endChange
	hidden bool          // the name may exist but is not durable; set by the committer under Drive.mu
}

// publish links a synced temporary file to its name and syncs the directory. The blob becomes visible only
// after that. It returns fsapi.Exist if the name is taken. Commits of the same name are serialized.
func (d *Drive) publish(ctx context.Context, temp, name string) error {
	c, err := d.beginCommit(ctx, name)
	if err != nil {
		return d.wrapError(err, "commit", name)
	}
	defer d.endChange(name, c)
	dir := path.Dir(name)
	if err = d.ensureDurableDir(dir); err != nil {
		return d.wrapError(missingDirAsIO(err), "commit", name)
	}
	err = d.moveTemp(temp, name, func(temp string) error { return d.link(temp, name, c) })
	if errors.Is(err, fs.ErrExist) {
		// A killed process may have linked the name without syncing the directory. Sync it now, so that
		// fsapi.Exist implies a durable blob.
		if err = d.syncName(name); err == nil {
			err = fsapi.Errorf(fsapi.Exist, "there is a blob of that name")
		}
		return d.wrapError(err, "commit", name)
	}
	if err == nil {
		err = d.syncName(name)
	}
	if err == nil { // the directory that was synced may be that of a later mount
		_, err = d.fs.Stat(d.file(name))
	}
	if err != nil && c.hidden {
		d.retract(name)
	}
	if err != nil {
		return d.wrapError(missingDirAsIO(err), "commit", name)
	}
	return nil
}

// syncName makes the name of a blob durable. Linux reports success for the fsync of a directory whose FUSE server lacks that call,
// as sshfs and union mounts do. There the file is synced again, which on a journaling file system covers its new name.
func (d *Drive) syncName(name string) error {
	if err := d.traits().Union.Record(); err != nil { // it may be the first on its branch
		return err
	}
	if kind := d.traits().Type; kind == "fuse" || strings.HasPrefix(kind, "fuse.") && kind != rclone {
		f, err := d.fs.OpenFile(d.file(name), os.O_RDONLY, 0)
		if err != nil {
			return err
		}
		if err := errors.Join(f.Sync(), f.Close()); err != nil {
			return err
		}
	}
	return d.fs.SyncDir(path.Dir(d.file(name)))
}

// publishOver is publish for drive.Rewrite: temp, of size bytes, takes the place of any blob of that name.
func (d *Drive) publishOver(ctx context.Context, temp, name string, size int64) error {
	c, err := d.beginCommit(ctx, name)
	if err != nil {
		return d.wrapError(err, "commit", name)
	}
	defer d.endChange(name, c)
	if err := d.verifyOwner(ctx, 0, "commit", name); err != nil {
		return err
	}
	if err := d.renameOver(temp, name, size); err != nil {
		return d.wrapError(missingDirAsIO(err), "commit", name)
	}
	return nil
}

// retract removes a name that could not be made durable. If that fails too, it hides the name until the next
// session.
func (d *Drive) retract(name string) {
	err := d.fs.Remove(d.file(name))
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.unsynced[name] = true
}

// beginCommit is beginChange for a new blob.
func (d *Drive) beginCommit(ctx context.Context, name string) (*change, error) {
	c, err := d.beginChange(ctx, name)
	if err != nil {
		return nil, err
	}
	if d.hidden(name) {
		d.endChange(name, c)
		return nil, fsapi.Errorf(fsapi.IO, "an earlier commit failed halfway; open the drive again")
	}
	return c, nil
}

// beginChange waits for any other change of name, and excludes further ones until endChange. It fails if ctx has ended.
//
// A caller on another node does not wait for a call that it has given up, so its next call may arrive first or meanwhile.
// The abandoned one must then finish before that one, or not take place.
func (d *Drive) beginChange(ctx context.Context, name string) (*change, error) {
	for {
		d.mu.Lock()
		if err := ctx.Err(); err != nil {
			d.mu.Unlock()
			return nil, err
		}
		other := d.changes[name]
		if other == nil {
			c := &change{done: make(chan struct{})}
			d.changes[name] = c
			d.mu.Unlock()
			return c, nil
		}
		d.mu.Unlock()
		select {
		case <-other.done:
		case <-ctx.Done():
		}
	}
}

func (d *Drive) endChange(name string, c *change) {
	d.mu.Lock()
	delete(d.changes, name)
	d.mu.Unlock()
	close(c.done)
}

// link hides name from readers and links temp to it, or returns fs.ErrExist. link(2) never overwrites. Without
// hard links it falls back to rename, and only beginCommit and the Stat prevent an overwrite.
func (d *Drive) link(temp, name string, c *change) error {
	if _, err := d.fs.Stat(d.file(name)); err == nil {
		return fs.ErrExist
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	d.mu.Lock()
	c.hidden = true
	d.mu.Unlock()
	if d.links.Load() {
		err := osfs.Link(d.fs, temp, d.file(name))
		if !osfs.Linkless(err) && (d.traits().Type != rclone || !errors.Is(err, syscall.EIO)) { // so old versions say it
			return err
		}
		d.links.Store(false)
	}
	return osfs.Rename(d.fs, temp, d.file(name))
}

// prepareDir creates a blob's directory before its data is synced. A journaling file system then commits both
// together, which makes the sync in ensureDurableDir free. publish reports any error.
func (d *Drive) prepareDir(ctx context.Context, name string) {
	if dir := path.Dir(name); dir != "." && !d.isSynced(dir) && d.verifyOwner(ctx, commitOwnerAge, "commit", name) == nil {
		_ = d.mkdirAll(dir)
	}
}

// mkdirAll creates a directory of the drive, but not in an empty mount point.
func (d *Drive) mkdirAll(dir string) error {
	if err := d.checkMounted(); err != nil {
		return err
	}
	return osfs.MkdirAll(d.fs, d.file(dir), 0o700)
}

// ensureDurableDir creates dir and syncs the parent of each of its components. The result is cached until a directory
// turns out to be missing.
func (d *Drive) ensureDurableDir(dir string) error {
	if dir == "." || d.isSynced(dir) {
		return nil
	}
	if err := d.mkdirAll(dir); err != nil {
		return err
	}
	for i := 0; i <= len(dir); i++ {
		endOfComponent := i == len(dir) || dir[i] == '/'
		if !endOfComponent || d.isSynced(dir[:i]) {
			continue
		}
		if err := d.fs.SyncDir(path.Dir(d.file(dir[:i]))); err != nil {
			return err
		}
		d.mu.Lock()
		d.synced[dir[:i]] = true
		d.mu.Unlock()
	}
	return nil
}

func (d *Drive) isSynced(dir string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.synced[dir]
}

// Replace implements drive.Drive.
func (d *Drive) Replace(ctx context.Context, name string, data []byte) error {
	if err := d.enterBlob(ctx, writing, "replace", name); err != nil {
		return err
	}
	defer d.leave()
	if len(data) > drive.MaxReplace {
		return fsapi.Errorf(fsapi.TooBig, "drive %s: replace %s: %d bytes, want at most %d",
			d.info.Label(), name, len(data), drive.MaxReplace)
	}
	c, err := d.beginChange(ctx, name)
	if err != nil {
		return d.wrapError(err, "replace", name)
	}
	defer d.endChange(name, c)
	if err := d.verifyOwner(ctx, 0, "replace", name); err != nil {
		return err
	}
	if err = d.markDirty(); err == nil {
		err = d.replace(ctx, name, data)
	}
	if err != nil {
		return d.wrapError(missingDirAsIO(err), "replace", name)
	}
	return nil
}

func (d *Drive) replace(ctx context.Context, name string, data []byte) error {
	temp := d.tempName(name)
	err := d.withParent(temp, func() error { return osfs.WriteSynced(d.fs, temp, data, 0o600) })
	if err == nil {
		// Check again now that temp exists. If another disk image is mounted here after this, it lacks temp and the
		// rename fails.
		err = d.ownership.Verify(ctx, 0)
	}
	if err == nil {
		err = d.renameOver(temp, name, int64(len(data)))
	}
	if err != nil {
		_ = d.fs.Remove(temp) // if this fails, the next Open removes it
	}
	return err
}

// renameOver durably renames a synced temporary file of size bytes to name, whether or not that is taken.
func (d *Drive) renameOver(temp, name string, size int64) error {
	s := d.session.Load()
	if err := d.ensureDurableDir(path.Dir(name)); err != nil {
		return err
	}
	if old, err := d.fs.Stat(d.file(name)); err == nil {
		size -= old.Size()
	}
	err := d.moveTemp(temp, name, func(temp string) error {
		defer d.lockName(name, writing)()
		d.handles().invalidate(name) // SMB cannot replace an open file
		return osfs.Rename(d.fs, temp, d.file(name))
	})
	if err != nil {
		return err
	}
	d.handles().invalidate(name) // a reader may have cached the old file meanwhile
	d.addUsage(name, size)
	return cmp.Or(d.syncName(name), d.checkUnbroken(s)) // it may have synced a later mount
}
