package dir

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path"
	"syscall"

	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Identity is the record in .strake/drive that marks a directory as a particular drive.
type Identity = identity.Identity

// Private returns the subdirectory of a drive that holds no blobs. Other packages may store files there, as
// package remote does with "term".
func Private(root string) string { return path.Join(root, privateDir) }

func recordsOf(fsys osfs.FS, root string) identity.Records {
	return identity.RecordsIn(ditto.Disk{FS: fsys}, Private(root))
}

// ReadIdentity reads the identity of the drive at root. It returns fsapi.NotExist if there is none, which may
// mean that the disk is not mounted.
func ReadIdentity(fsys osfs.FS, root string) (Identity, error) {
	id, err := parseIdentity(recordsOf(fsys, root).Identity.LoadFirst(), root)
	if fsapi.IsMediaError(err) && device.Shared(root) { // not a dead disk
		err = fsapi.Errorf(fsapi.NoDevice, "%v", err)
	}
	if errors.Is(err, fsapi.NotExist) && holdsData(fsys, root) {
		err = fsapi.Errorf(fsapi.NotExist, "%w. It has segments: if the right disk is there, 'strake drive set NAME --take-over' writes its identity again", err)
	}
	return id, err
}

func parseIdentity(s ditto.State, root string) (Identity, error) {
	switch {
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

// ReadOwner reads the owner record of the drive at root. It returns fsapi.NotExist if the drive has no owner.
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
	if err := d.enter(ctx, reading, "check the records", ""); err != nil {
		return nil, err
	}
	defer d.leave()
	d.recordsMu.Lock()
	found, err := recordsOf(osfs.Uncached(d.fs), d.opts.Path).Check(d.info.ID, d.opts.Owner, repair)
	d.recordsMu.Unlock()
	if err != nil || len(found) > 0 {
		err = cmp.Or(d.probe(), err)
	}
	if err != nil {
		return nil, err
	}
	return d.damage.Report(found), nil
}

// Release removes the owner record of the drive id at root. It changes nothing, and returns fsapi.NotExist or
// fsapi.Stale, if root holds no drive or a different one.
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

// claim checks that Options.Owner may use the drive. Unless the drive is read-only, it then repairs damaged
// copies of the records and updates the owner record. The caller holds the lock file, if the disk can be written.
func (d *Drive) claim() error {
	o := &d.opts
	if o.Owner == nil {
		return nil
	}
	records := recordsOf(d.fs, o.Path)
	owner := records.Owner.Load()
	found, err := parseOwner(owner, o.Path)
	mustWrite, aerr := o.openRequest().Admit(context.Background(), found, err)
	if aerr != nil || o.ReadOnly {
		return aerr
	}
	d.damage.Note(append(records.Identity.Load().Check(true), owner.Check(!mustWrite)...))
	if !mustWrite {
		return nil
	}
	werr := records.Owner.Write(identity.AppendOwner(nil, *o.Owner))
	alreadyOwned := err == nil && found.Store == o.Owner.Store && !o.TakeOver
	if alreadyOwned && (kindOf(werr) == fsapi.NoSpace || errors.Is(werr, syscall.EROFS)) {
		// A full or read-only disk must still open, so that its blobs can be read. Keep the stored incarnation.
		mine := *o.Owner
		mine.Incarnation = found.Incarnation
		o.Owner = &mine
		return nil
	}
	return fsapi.Wrap(kindOf(werr), werr, "claim drive in "+o.Path)
}

// restoreOnTakeOver writes the identity again, if it is lost and Options.TakeOver allows that.
func (o *Options) restoreOnTakeOver() error {
	return o.openRequest().RestoreIdentity(recordsOf(o.FS, o.Path), o.Expect, func() bool {
		return holdsData(o.FS, o.Path) && osfs.MkdirSynced(o.FS, Private(o.Path), 0o700) == nil // it may have gone with a branch of a union
	})
}

func holdsData(fsys osfs.FS, root string) bool {
	return identity.HoldsData(func(prefix string) bool { return osfs.Exists(fsys, path.Join(root, prefix)) })
}

func (o *Options) openRequest() identity.OpenRequest {
	return identity.OpenRequest{
		Owner: o.Owner, Role: o.Role, Where: o.Path, TakeOver: o.TakeOver, ReadOnly: o.ReadOnly, BeforeClaim: o.Claiming,
	}
}

// Init creates a drive in a missing or empty directory. It writes the identity last, so a crash leaves either a
// complete drive or none. It returns fsapi.Exist for an existing drive, and fsapi.NotEmpty for other content.
func Init(fsys osfs.FS, root string, id Identity) error {
	if id.ID == 0 {
		return fsapi.Errorf(fsapi.Invalid, "make drive in %s: id zero is not a drive", root)
	}
	if err := checkEmpty(fsys, root); err != nil {
		return err
	}
	private := path.Join(root, privateDir)
	for _, dir := range []string{root, private, path.Join(private, tempDir)} {
		if err := osfs.MkdirSynced(fsys, dir, 0o700); err != nil {
			return fsapi.Wrap(kindOf(err), err, "make drive")
		}
	}
	err := recordsOf(fsys, root).Identity.Write(identity.Append(nil, id))
	if err != nil {
		return fsapi.Wrap(kindOf(err), err, "make drive")
	}
	return nil
}

func checkEmpty(fsys osfs.FS, root string) error {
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
			groups, err := fsys.ReadDir(path.Join(Private(root), "groups"))
			if err != nil && !osfs.Absent(err) {
				return fsapi.Wrap(kindOf(err), err, "make drive")
			}
			if len(groups) > 0 {
				return fsapi.Errorf(fsapi.NotEmpty, "make drive in %s: it holds drives of metadata groups in %s; give an empty directory",
					root, privateDir)
			}
		default:
			return fsapi.Errorf(fsapi.NotEmpty, "make drive in %s: it holds %q; give an empty directory", root, name)
		}
	}
	return nil
}
