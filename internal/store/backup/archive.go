package backup

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// The leaders of metadata groups run on different machines, but a backup belongs into one directory.

// ArchiveRequest holds the arguments of Archive.
type ArchiveRequest struct {
	// Unless is a path that the receiver has just made. A machine that sees it can write there itself, and sends nothing.
	Unless string `json:"unless,omitempty"`
}

// Archive takes a backup in the data directory, writes it to w in the tar format, and deletes it. fsapi.Busy: another
// is under way.
func (b *Manager) Archive(ctx context.Context, req ArchiveRequest, w io.Writer) (err error) {
	if _, err := os.Stat(req.Unless); err == nil {
		return nil
	}
	if !b.archiving.TryLock() {
		return fsapi.Errorf(fsapi.Busy, "another backup is being sent: try again when it has ended")
	}
	defer b.archiving.Unlock()
	dir := filepath.Join(b.o.Node.Dir.Path, "backup.sending")
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if err := os.RemoveAll(dir); err != nil { // after a crash
		return err
	}
	if err := b.Take(ctx, api.MetaBackup{To: dir}, func(api.MetaBackupEvent) error { return nil }); err != nil {
		return err
	}
	archive := tar.NewWriter(w)
	return cmp.Or(archive.AddFS(os.DirFS(dir)), archive.Close())
}

// Receive replaces the backup in dir by the Archive that fetch writes, durably. It changes nothing if fetch fails or
// sends nothing; got is false then.
func Receive(dir string, fetch func(ArchiveRequest, io.Writer) error) (got bool, err error) {
	fs, parent := osfs.OS{}, filepath.Dir(dir)
	if err := osfs.MkdirSynced(fs, parent, 0o700); err != nil {
		return false, err
	}
	work, err := os.MkdirTemp(parent, "receiving-")
	if err != nil {
		return false, err
	}
	fresh, old := filepath.Join(work, "new"), filepath.Join(work, "old")
	r, w := io.Pipe()
	defer func() { _ = r.Close() }() // it ends fetch
	go func() { w.CloseWithError(fetch(ArchiveRequest{Unless: work}, w)) }()
	if got, err = unpack(r, fresh); err != nil || !got {
		return false, errors.Join(err, os.RemoveAll(work))
	}
	if err = os.Rename(dir, old); err == nil || errors.Is(err, os.ErrNotExist) {
		err = cmp.Or(os.Rename(fresh, dir), fs.SyncDir(parent))
	}
	if err != nil {
		return false, fsapi.Wrap(fsapi.IO, err, "put the backup in "+fresh+" in place")
	}
	return true, os.RemoveAll(work)
}

// unpack writes the files of a tar archive below dir, durably, and reports whether there were any.
func unpack(r io.Reader, dir string) (got bool, err error) {
	for archive := tar.NewReader(r); err == nil; got = true {
		var h *tar.Header
		switch h, err = archive.Next(); {
		case err == io.EOF: //nolint:errorlint // a wrapped one is a broken connection
			_, err = io.Copy(io.Discard, r) // for the sender's verdict
			return got, err
		case err != nil:
		case !filepath.IsLocal(h.Name):
			err = fsapi.Errorf(fsapi.Invalid, "the backup has the invalid name %q", h.Name)
		case h.Typeflag == tar.TypeDir:
			err = osfs.MkdirSynced(osfs.OS{}, filepath.Join(dir, h.Name), 0o700)
		default:
			err = writeSynced(filepath.Join(dir, h.Name), archive)
		}
	}
	return false, err
}

func writeSynced(path string, r io.Reader) error {
	if err := osfs.MkdirSynced(osfs.OS{}, filepath.Dir(path), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, r)
	return cmp.Or(err, f.Sync(), f.Close(), osfs.OS{}.SyncDir(filepath.Dir(path)))
}
