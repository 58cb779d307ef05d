package backup

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"io"
	iofs "io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	dirdrive "github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// The leaders of metadata groups run on different machines, but a backup belongs into one directory.

// Archive takes a backup in the data directory, writes it to w in the tar format, and deletes it. fsapi.Busy: another
// is under way.
func (b *Manager) Archive(ctx context.Context, req apiv1.ArchiveRequest, w io.Writer) (err error) {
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

// Receive adds the Archive that fetch writes to the backup in dir, durably. Earlier ones stay within the limits of c, and
// an interruption leaves them usable. It changes nothing if fetch fails or sends nothing; got is false then.
func Receive(dir string, c *config.Backup, now age.Reading, fetch func(apiv1.ArchiveRequest, io.Writer) error) (got bool, err error) {
	fs, parent := osfs.OS{}, filepath.Dir(dir)
	if err := osfs.MkdirSynced(fs, parent, 0o700); err != nil {
		return false, err
	}
	for _, f := range filesIn(parent, "receiving-*") {
		if now.Since(f.ModTime()) > abandonedAfter {
			_ = os.RemoveAll(filepath.Join(parent, f.path)) // it only takes space
		}
	}
	work, err := os.MkdirTemp(parent, "receiving-")
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(work)) }()
	r, w := io.Pipe()
	defer func() { _ = r.Close() }() // it ends fetch
	go func() { w.CloseWithError(fetch(apiv1.ArchiveRequest{Unless: work}, w)) }()
	names, err := unpack(r, work)
	if err != nil || len(names) == 0 {
		return false, err
	}
	if err := checkSameOwner(dir, work); err != nil {
		return false, err
	}
	if err := moveIn(dir, work, names); err != nil {
		return false, fsapi.Wrap(fsapi.IO, err, "add the backup to "+dir)
	}
	var bytes int64
	for _, f := range filesIn(dir, "meta/[bc]/*") {
		if slices.Contains(names, f.path) {
			continue
		}
		if bytes += f.Size(); c.Keep == 0 || now.Since(f.ModTime()) > c.Keep || c.KeepBytes > 0 && bytes > int64(c.KeepBytes) {
			err = errors.Join(err, os.Remove(filepath.Join(dir, f.path)))
		}
	}
	return true, err
}

// abandonedAfter is the age at which a half-received backup is taken for the leftover of a crash.
const abandonedAfter = 24 * time.Hour

// checkSameOwner refuses to add the backup in from to one of another store, whose keyring it would replace (D32).
func checkSameOwner(to, from string) error {
	found, err := dirdrive.ReadOwner(osfs.OS{}, to)
	if errors.Is(err, fsapi.NotExist) && len(filesIn(to, "meta/keyring*")) == 0 {
		return nil
	}
	if err != nil {
		return fsapi.Errorf(fsapi.Busy, "%s has a backup whose store is unknown (%v): give another directory", to, err)
	}
	sender, err := dirdrive.ReadOwner(osfs.OS{}, from)
	if err != nil {
		return err
	}
	return sender.CheckSameStore(found, identity.Backup, to)
}

// moveIn moves the named files of the backup in from into the one in to, which keeps its identity if it has one.
func moveIn(to, from string, names []string) error {
	fs := osfs.OS{}
	_, unknown := dirdrive.ReadIdentity(fs, to)
	for _, prefix := range []string{".strake/", "meta/keyring", "meta/c/", "meta/b/"} { // each needs those before it
		for _, name := range names {
			if !strings.HasPrefix(name, prefix) || prefix == ".strake/" && unknown == nil {
				continue
			}
			at := filepath.Join(to, name)
			if err := osfs.MkdirSynced(fs, filepath.Dir(at), 0o700); err != nil {
				return err
			}
			if err := os.Rename(filepath.Join(from, name), at); err != nil {
				return err
			}
			if err := fs.SyncDir(filepath.Dir(at)); err != nil {
				return err
			}
		}
	}
	return nil
}

type foundFile struct {
	os.FileInfo
	path string // relative
}

// filesIn returns what matches a pattern below root and can be read, the newest first.
func filesIn(root, pattern string) (list []foundFile) {
	names, _ := iofs.Glob(os.DirFS(root), pattern) // the pattern is valid
	for _, name := range names {
		if info, err := os.Stat(filepath.Join(root, name)); err == nil {
			list = append(list, foundFile{info, name})
		}
	}
	slices.SortFunc(list, func(a, b foundFile) int { return b.ModTime().Compare(a.ModTime()) })
	return list
}

// unpack writes the files of a tar archive below dir, durably, and returns their names.
func unpack(r io.Reader, dir string) (names []string, err error) {
	for archive := tar.NewReader(r); err == nil; {
		var h *tar.Header
		switch h, err = archive.Next(); {
		case err == io.EOF: //nolint:errorlint // a wrapped one is a broken connection
			_, err = io.Copy(io.Discard, r) // for the sender's verdict
			return names, err
		case err != nil:
		case !filepath.IsLocal(h.Name):
			err = fsapi.Errorf(fsapi.Invalid, "the backup has the invalid name %q", h.Name)
		case h.Typeflag != tar.TypeDir:
			names, err = append(names, h.Name), writeSynced(filepath.Join(dir, h.Name), archive)
		}
	}
	return nil, err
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
