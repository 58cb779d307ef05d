package recovery

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// This file decides whether a recovery may use a data directory, and makes room in it. It deletes nothing.

// asidePrefix begins the name of the directory to which a recovery moves what it has found in a data directory.
const asidePrefix = "before-"

// staysInPlace reports whether an entry of the data directory is no part of a former store.
func (r *kitRebuild) staysInPlace(path string) bool {
	name := filepath.Base(path)
	own := []string{r.run.Dir.Password(), r.run.Dir.Reserve(), r.run.Dir.Recovering(), dirTarget{r.run}.stagingDir()}
	prefixed := strings.HasPrefix(name, asidePrefix) || strings.HasPrefix(name, scratchPrefix)
	ofThisRun := slices.Contains(own, path) || slices.Contains([]string{"lock", "run", "protected"}, name)
	atTop := filepath.Dir(path) == r.run.Dir.Path
	if atTop && (ofThisRun || prefixed) {
		return true
	}
	needed := append(r.Places(), r.run.Config.File, r.run.Config.Data.PasswordFile, r.run.Config.Keys.File)
	return slices.ContainsFunc(needed, func(p string) bool { return leadsTo(path, p) })
}

// leadsTo reports whether path is target or a directory above it, however links and mounts let the two be spelled.
func leadsTo(path, target string) bool {
	if target == path || strings.HasPrefix(target, path+"/") {
		return true
	}
	entry, err := os.Stat(path)
	if err != nil || target == "" {
		return false
	}
	if target, err = filepath.EvalSymlinks(target); err != nil { // a URL, for one
		return false
	}
	for ; target != filepath.Dir(target); target = filepath.Dir(target) {
		if fi, err := os.Stat(target); err == nil && os.SameFile(fi, entry) {
			return true
		}
	}
	return false
}

// leftovers returns the paths in the data directory that must make room.
func (r *kitRebuild) leftovers() (list []string, err error) {
	inside := filepath.Dir(r.run.Dir.MainDrive())
	for _, parent := range []string{inside, r.run.Dir.Path} {
		names, err := osfs.Contents(r.run.FS, parent)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return nil, fsapi.Wrap(fsapi.IO, err, "look into "+parent)
		}
		for _, name := range names {
			if path := filepath.Join(parent, name); path != inside && !r.staysInPlace(path) {
				list = append(list, path)
			}
		}
	}
	return list, nil
}

func (r *kitRebuild) mayHave(path string) bool { return osfs.MayExist(r.run.FS, path) }

// refuseStore fails unless the data directory is empty or its contents can safely be moved aside. That is true
// of an empty store, of a cache, of an interrupted recovery, and of this store if no server has changed its
// metadata.
func (r *kitRebuild) refuseStore(ctx context.Context) error {
	left, err := r.leftovers()
	refuse := func(what, advice string) error {
		return fsapi.Errorf(fsapi.Exist, "%s holds %s, and nothing was changed: %s", r.run.Dir.Path, what, advice)
	}
	const other = "give another directory with --data"
	switch {
	case err != nil || len(left) == 0 || osfs.Exists(r.run.FS, r.run.Dir.Recovering()):
		return err
	case r.mayHave(r.run.Dir.Voter()):
		return refuse("a voter of a cluster", other)
	case !r.mayHave(r.run.Dir.Keyring()):
		return refuse(filepath.Base(left[0])+" but no Strake store", "give an empty directory with --data")
	}
	same := false
	if keys, err := keyring.OpenWith(ctx, r.run.FS, r.run.Dir.Keyring(), r.kit.Key.KEK(), r.master.KEK()); err == nil {
		same, _ = true, keys.Close() // it only wipes
	}
	if names, _ := osfs.Contents(r.run.FS, r.run.Dir.Meta()); len(names) == 0 { // what cannot be read is kept aside, too
		if same || osfs.Exists(r.run.FS, filepath.Join(r.run.Dir.Path, config.KeptEngineFile)) {
			return nil
		}
		return refuse("the keyring of another store, or one older than the kit", other)
	}
	switch unused, err := r.unused(ctx, same); {
	case err == nil && unused:
		return nil
	case same:
		return refuse("this store already", "start it with 'strake serve'. If its metadata is damaged, move "+r.run.Dir.Meta()+
			" out of the directory, and run this command again")
	}
	return refuse("another store that is in use", other)
}

// unused reports whether the metadata in the data directory can be set aside. Metadata of the same store must
// come from a recovery that no server has used yet. That of another store must have no files, snapshots or
// trash.
func (r *kitRebuild) unused(ctx context.Context, same bool) (unused bool, err error) {
	e, err := r.run.Pebble(ctx)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, e.Close()) }()
	m, err := meta.OpenReadOnly(ctx, e, meta.Options{})
	if err != nil {
		return false, err
	}
	if same {
		return drives.Unserved(ctx, m)
	}
	vols, err := m.Volumes(ctx)
	if err != nil || len(vols) != 1 {
		return len(vols) == 0, err
	}
	if snapshots, err := m.Snapshots(ctx, vols[0].ID); err != nil || len(snapshots) > 0 {
		return false, err
	}
	err = m.View(ctx, vols[0].ID, func(tx *meta.Tx) error {
		trash, err := tx.ListTrash(nil, 1)
		if err == nil && len(trash) == 0 {
			unused, err = tx.IsEmptyDir(fsapi.RootIno)
		}
		return err
	})
	return unused, err
}

// clear marks the data directory as being recovered, and moves the leftovers aside. Until Finish or Resume, no server
// starts on it, and a repeated recovery treats its contents as its own unfinished work.
func (r *kitRebuild) clear() (err error) {
	r.begun = true
	if r.run.Config.Group == 0 {
		if r.lock, err = r.run.Dir.LockRecovery(r.run.FS); err != nil {
			return err
		}
		if err := r.run.Dir.MarkRecovery(r.run.FS, nil); err != nil {
			return err
		}
	}
	left, err := r.leftovers()
	if err != nil || len(left) == 0 {
		return err
	}
	aside := filepath.Join(r.run.Dir.Path, asidePrefix+datadir.Timestamp(time.Now()))
	if err := r.moveAside(left, aside); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "move what is in "+r.run.Dir.Path+" aside")
	}
	r.req.Notify("what was in the data directory is now in " + aside + "; delete it when all is well")
	return nil
}

func (r *kitRebuild) moveAside(paths []string, aside string) error {
	if err := osfs.MkdirSynced(r.run.FS, aside, 0o700); err != nil {
		return err
	}
	password, err := r.run.Dir.ReadPassword(r.run.FS) // both keyrings need it
	if err != nil {
		return err
	}
	if err := (datadir.Layout{Path: aside}).WritePassword(r.run.FS, datadir.StoredPassword{Disk: password.Disk}); err != nil {
		return err
	}
	for _, path := range paths {
		if !r.mayHave(path) { // moving a vital file, such as the keyring, removes its temporary files
			continue
		}
		to := aside + strings.TrimPrefix(path, r.run.Dir.Path)
		if err := osfs.MkdirSynced(r.run.FS, filepath.Dir(to), 0o700); err != nil {
			return err
		}
		if err := r.run.FS.Rename(path, to); err != nil {
			return err
		}
	}
	return errors.Join(r.run.FS.SyncDir(aside), r.run.FS.SyncDir(r.run.Dir.Path))
}
