package dir

import (
	"context"
	"errors"
	"io/fs"
	"path"

	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Identity is what tells a drive from any other directory. It is the text of
// .strake/drive.
type Identity = identity.Identity

// Private is the directory of a drive that is not for blobs. Others may keep files of their own in it:
// package remote has one called term.
func Private(root string) string { return path.Join(root, privateDir) }

func recordsOf(fsys osfs.FS, root string) identity.Records {
	return identity.RecordsIn(ditto.Disk{FS: fsys}, Private(root))
}

// ReadIdentity reads who the drive in a directory is. fsapi.NotExist: there is
// none; it may be a mount point with nothing mounted.
func ReadIdentity(fsys osfs.FS, root string) (Identity, error) {
	switch s := recordsOf(fsys, root).Identity.LoadFirst(); {
	case s.Err == nil:
		return identity.Parse(s.Data)
	case ditto.Missing(s.Err):
		return Identity{}, fsapi.Errorf(fsapi.NotExist, "no Strake drive in %s (is it mounted?)", root)
	case errors.Is(s.Err, fsapi.Corrupt):
		return Identity{}, identity.DamageError(s.Source, s.Err)
	default:
		return Identity{}, fsapi.Wrap(kindOf(s.Err), s.Err, "read drive identity")
	}
}

// ReadOwner reads which store the drive in a directory belongs to.
// fsapi.NotExist: to none.
func ReadOwner(fsys osfs.FS, root string) (identity.Owner, error) {
	return parseOwner(recordsOf(fsys, root).Owner.Load(), root)
}

func parseOwner(s ditto.State, root string) (identity.Owner, error) {
	if ditto.Missing(s.Err) {
		return identity.Owner{}, fsapi.Errorf(fsapi.NotExist, "%s belongs to no store", root)
	}
	if s.Err != nil {
		return identity.Owner{}, fsapi.Wrap(kindOf(s.Err), s.Err, "read the owner of a drive in "+s.Source)
	}
	return identity.ParseOwner(s.Data)
}

// CheckRecords implements drive.RecordChecker.
func (d *Drive) CheckRecords(ctx context.Context, repair bool) ([]ditto.Finding, error) {
	if d.opts.ReadOnly {
		return nil, nil
	}
	if err := d.enter(ctx, "check the records", ""); err != nil {
		return nil, err
	}
	defer d.leave()
	d.checking.Lock()
	defer d.checking.Unlock()
	found, err := recordsOf(d.fs, d.opts.Path).Check(d.info.ID, d.opts.Owner, repair)
	if err != nil {
		return nil, err
	}
	return d.damage.Report(found), nil
}

// Release lets the drive in a directory belong to no store. fsapi.NotExist or Stale:
// the drive is not there, or another one is, which stays as it is.
func Release(fsys osfs.FS, root string, id fsapi.DriveID) error {
	found, err := ReadIdentity(fsys, root)
	if err != nil {
		return err
	}
	if found.ID != id {
		return fsapi.Errorf(fsapi.Stale, "%s holds drive %s now, not %s: another disk is mounted there", root, found.ID, id)
	}
	if err := recordsOf(fsys, root).Owner.Remove(); err != nil {
		return fsapi.Wrap(kindOf(err), err, "release drive in "+root)
	}
	return nil
}

// claim makes the directory belong to the store that opens it, and then repairs its records. The lock is held.
func (d *Drive) claim() error {
	o := &d.opts
	if o.Owner == nil {
		return nil
	}
	records := recordsOf(d.fs, o.Path)
	owner := records.Owner.Load()
	found, err := parseOwner(owner, o.Path)
	mark, aerr := o.opening().Admit(context.Background(), found, err)
	if aerr != nil || o.ReadOnly {
		return aerr
	}
	d.damage.Note(append(records.Identity.Load().Check(true), owner.Check(!mark)...))
	if !mark {
		return nil
	}
	werr := records.Owner.Write(identity.AppendOwner(nil, *o.Owner))
	if kindOf(werr) == fsapi.NoSpace && err == nil && found.Store == o.Owner.Store && !o.TakeOver {
		// What is there can be read, and removed, as it was claimed last.
		mine := *o.Owner
		mine.Incarnation = found.Incarnation
		o.Owner = &mine
		return nil
	}
	return fsapi.Wrap(kindOf(werr), werr, "claim drive in "+o.Path)
}

func (o *Options) opening() identity.OpenRequest {
	return identity.OpenRequest{Owner: o.Owner, Role: o.Role, Where: o.Path, TakeOver: o.TakeOver, ReadOnly: o.ReadOnly, BeforeClaim: o.Claiming}
}

// Init makes a directory, which need not exist and must be empty, a drive. The
// identity is written last and durably: without it there is no drive.
func Init(fsys osfs.FS, root string, id Identity) error {
	if id.ID == 0 {
		return fsapi.Errorf(fsapi.Invalid, "make drive in %s: id zero is not a drive", root)
	}
	names, err := fsys.ReadDir(root)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fsapi.Wrap(kindOf(err), err, "make drive")
	}
	for _, name := range names {
		switch {
		case osfs.Litter(name):
		case name == privateDir:
			if old, err := ReadIdentity(fsys, root); !errors.Is(err, fsapi.NotExist) {
				return fsapi.Errorf(fsapi.Exist, "%s is already drive %s", root, old.ID)
			}
			if groups, _ := fsys.ReadDir(path.Join(Private(root), "groups")); len(groups) > 0 { // mostly there is no such directory
				return fsapi.Errorf(fsapi.NotEmpty, "make drive in %s: it holds drives of metadata groups in %s; give an empty directory", root, privateDir)
			}
		default:
			return fsapi.Errorf(fsapi.NotEmpty, "make drive in %s: it holds %q; give an empty directory", root, name)
		}
	}
	private := path.Join(root, privateDir)
	for _, dir := range []string{root, private, path.Join(private, tempDir)} {
		if err := osfs.MkdirSynced(fsys, dir, 0o700); err != nil {
			return fsapi.Wrap(kindOf(err), err, "make drive")
		}
	}
	err = recordsOf(fsys, root).Identity.Write(identity.Append(nil, id))
	if err != nil {
		return fsapi.Wrap(kindOf(err), err, "make drive")
	}
	return nil
}
