package offline

import (
	"crypto/sha256"
	"fmt"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// tempName is the same in each attempt. It satisfies vfs.IsUploadTemp, which exempts it from retention.
func (d *delivery) tempName() string {
	id := sha256.Sum256(fmt.Append(nil, d.batch.stamp(), " ", uint64(d.Ino)))
	return fmt.Sprintf("%scopy-%x", fsapi.TempPrefix, id[:12])
}

func (d *delivery) createTemp(dir fsapi.Ino, n vfs.NewNode, flags vfs.OpenFlags) (fsapi.Attr, vfs.File, error) {
	if err := d.removeTemp(dir); err != nil && !gone(err) {
		return fsapi.Attr{}, nil, err
	}
	return d.session.Create(d.ctx, d.cred, dir, d.tempName(), n, flags|vfs.OpenExcl|vfs.OpenUpload)
}

// emptyTemp keeps the bytes out of the trash of a server that ignores vfs.OpenUpload. It takes a handle, since a file
// that is found by name may be about to be published by an earlier attempt's rename.
func (d *delivery) emptyTemp(temp vfs.File) {
	_ = temp.Truncate(d.ctx, 0) // on failure they take space until the trash expires
}

func (d *delivery) removeTemp(dir fsapi.Ino) error {
	return d.session.Unlink(d.ctx, d.cred, dir, d.tempName())
}

// stagingDir is a directory in which updates have temporary files. An overwrite should not change its mtime.
type stagingDir struct {
	before  fsapi.Attr
	users   int
	changes uint64 // creations and removals of temporary files
}

// beginStaging precedes the creation of a temporary file in dir. Unless it fails, endStaging must follow.
func (d *delivery) beginStaging(dir fsapi.Ino) error {
	d.stagingMu.Lock()
	defer d.stagingMu.Unlock()
	if d.staging[dir] == nil {
		a, err := d.session.Getattr(d.ctx, dir)
		if err != nil {
			return err
		}
		d.staging[dir] = &stagingDir{before: a}
	}
	d.staging[dir].users++
	return nil
}

// endStaging counts the caller's changes of dir. The last user restores its mtime, unless something else has changed it.
func (d *delivery) endStaging(dir fsapi.Ino, changes uint64) {
	d.stagingMu.Lock()
	defer d.stagingMu.Unlock()
	s := d.staging[dir]
	s.changes += changes
	if s.users--; s.users > 0 {
		return
	}
	delete(d.staging, dir)
	if s.changes == 0 {
		return
	}
	if now, err := d.session.Getattr(d.ctx, dir); err == nil && now.Change == s.before.Change+s.changes {
		_, _ = d.session.Setattr(d.ctx, d.cred, dir, vfs.SetAttr{Mtime: &s.before.Mtime}) // only its owner may
	}
}
