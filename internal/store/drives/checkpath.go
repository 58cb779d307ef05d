package drives

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/store/datadir"
)

// checkReplacement refuses a place that cannot replace an old drive, before anything is changed
// there. held is the bytes on the old drive.
func (m *Manager) checkReplacement(ctx context.Context, old, rec meta.DriveRecord, req api.DriveReplace, held int64) error {
	if rec.Kind != KindDir {
		if rec.Quota > 0 && rec.Quota < held {
			return errTooSmall(old, rec, held, rec.Quota)
		}
		return nil
	}
	done := make(chan error, 1)
	go func() { done <- m.checkReplacementDir(ctx, old, rec, req, held) }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "look at "+rec.Where)
	case <-m.n.Clock.After(OpenTimeout):
		return errNoResponse(&rec)
	}
}

func errTooSmall(old, rec meta.DriveRecord, held, free int64) error {
	return fsapi.Errorf(fsapi.NoSpace, "%s is too small: drive %s holds %s, and there is room for %s above the reserve",
		rec.Where, old.Name, units.FormatSize(held), units.FormatSize(free))
}

func (m *Manager) checkReplacementDir(ctx context.Context, old, rec meta.DriveRecord, req api.DriveReplace, held int64) error {
	if err := m.checkNewPath(ctx, rec.Where); err != nil {
		return err
	}
	if err := m.checkUnused(rec.Where, old, req.TakeOver); err != nil {
		return err
	}
	if _, notOpen := m.Table.Set.Drive(old.ID); notOpen == nil && old.Kind != KindBucket && !req.SameDisk {
		id, err := dir.ReadIdentity(m.n.FS, old.Where)
		if at := device.Of(rec.Where); err == nil && id.ID == old.ID && at.Disk == device.Of(old.Where).Disk {
			return fsapi.Errorf(fsapi.Invalid, "%s is on the disk that drive %s is on, so that no disk would be replaced: "+
				"is the new one mounted? To move the drive within its disk all the same, say so with --same-disk", rec.Where, old.Name)
		}
	}
	recorded, err := m.o.Meta.Setting(ctx, mountSetting+old.ID.String())
	if err != nil && !errors.Is(err, fsapi.NotExist) && !req.SameDisk {
		return err
	}
	if own := string(recorded); own != "" && own != "/" && !req.SameDisk {
		at := device.Of(rec.Where)
		if at.Mount == "/" {
			return fsapi.Errorf(fsapi.Invalid, "%s is on the disk of the system, and drive %s had one of its own at %s: "+
				"mount the new disk first. To use the system's all the same, say so with --same-disk", rec.Where, old.Name, own)
		}
		if other := m.Table.otherOnDisk(at.Disk, own, old.ID); other != "" {
			return fsapi.Errorf(fsapi.Invalid, "%s is on the disk of drive %s, so that one failure would lose both: "+
				"mount the new disk first, or give its path. To use that disk all the same, say so with --same-disk", rec.Where, other)
		}
	}
	c, err := m.n.FS.StatFS(nearestExisting(m.n.FS.Stat, rec.Where))
	if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "measure "+rec.Where)
	}
	reserve := rec.Reserve
	if reserve == 0 {
		reserve = dir.DefaultReserve
	}
	free := max(c.Avail-max(reserve, 0), 0)
	if rec.Quota > 0 {
		free = min(free, rec.Quota)
	}
	if held > free {
		return errTooSmall(old, rec, held, free)
	}
	return nil
}

// otherOnDisk returns the name of another drive on disk, or "". It ignores the drive old, and the drives that
// already shared old's file system, whose mount point is mount.
func (t *Table) otherOnDisk(disk, mount string, old fsapi.DriveID) (name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, r := range t.capacities {
		if id != old && device.Overlap(r.disk, disk) && r.mount != mount && (name == "" || t.recs[id].Name < name) {
			name = t.recs[id].Name
		}
	}
	return name
}

// nearestExisting returns path, or its nearest ancestor that exists.
func nearestExisting(stat func(string) (fs.FileInfo, error), path string) string {
	for ; path != filepath.Dir(path); path = filepath.Dir(path) {
		if _, err := stat(path); err == nil {
			break
		}
	}
	return path
}

// checkNewPath refuses a path for a new drive that is not a directory, or is below a mount point
// where nothing is mounted: the drive would end up on the wrong disk.
func (m *Manager) checkNewPath(ctx context.Context, path string) error {
	if err := CheckNewPath(m.n, path); err != nil {
		return err
	}
	for at, name := range m.mountPoints(ctx) {
		if inside(path, at) && !device.Mounted(at) {
			return fsapi.Errorf(fsapi.NoDevice, "nothing is mounted at %s, where the disk of drive %s was, "+
				"so that %s would be on another disk: mount the new disk first", at, name, path)
		}
	}
	return nil
}

// CheckNewPath refuses a path for a new drive that is not a directory, or whose disk this machine
// knows to be unmounted. A typed path must have an existing parent. One in the configuration file
// need not: such files are written before the machine is set up.
func CheckNewPath(n *datadir.Node, path string) error {
	fi, err := n.FS.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		above := filepath.Dir(path)
		if _, err := n.FS.Stat(above); errors.Is(err, fs.ErrNotExist) && !inside(path, n.Dir.Path) && !n.Config.HasDrive(path) {
			return fsapi.Errorf(fsapi.NoDevice, "there is no directory %s: correct the path, or mount the disk first. "+
				"If %s is what you want, make it: mkdir -p '%[2]s'", above, path)
		}
	case err != nil:
		return fsapi.Wrap(fsapi.IO, err, "look at "+path)
	case fi.Mode()&os.ModeDevice != 0:
		return fsapi.Errorf(fsapi.Invalid, "%s is a device: make a file system on it, mount that, and give its directory", path)
	case !fi.IsDir():
		return fsapi.Errorf(fsapi.NotDir, "%s is not a directory", path)
	}
	if at := device.Missing(path); at != "" {
		return fsapi.Errorf(fsapi.NoDevice, "nothing is mounted at %s, so that %s would be on another disk: mount the disk first", at, path)
	}
	return nil
}

// creationNote returns a note for the user that names the disk on which a new drive's directory is created.
// Call it before creating the directory. It returns "" if path exists or is inside the data directory.
func creationNote(n *datadir.Node, path string) string {
	if _, err := n.FS.Stat(path); !errors.Is(err, fs.ErrNotExist) || inside(path, n.Dir.Path) {
		return ""
	}
	if at := device.Of(path).Mount; at != "" {
		return path + " was not there, and was made on the disk that is mounted at " + at
	}
	return path + " was not there, and was made"
}

// InitDir makes a missing or empty directory a drive, after proving that its file system can hold one. The data directory needs
// no proof, since the metadata asks more of it. note is for the user, and is logged; it is "" if the directory existed.
func InitDir(ctx context.Context, n *datadir.Node, name, path string) (id dir.Identity, note string, err error) {
	id, note = dir.Identity{ID: NewID(), Created: n.Clock.Now(), Role: identity.Drive}, creationNote(n, path)
	if path == n.Dir.MainDrive() {
		err = dir.Init(n.FS, path, id)
	} else {
		err = dir.InitProven(ctx, n.FS, path, id)
	}
	if err == nil && note != "" {
		n.Log.Warn("a drive got a new directory: see that it is on the disk that you want", "drive", name, "made", note)
	}
	return id, note, err
}

func inside(path, dir string) bool {
	rel, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(rel)
}

// checkUnused refuses a directory that holds anything, or belongs to another store.
func (m *Manager) checkUnused(path string, old meta.DriveRecord, takeOver bool) error {
	id, err := dir.ReadIdentity(m.n.FS, path)
	switch {
	case err == nil && id.ID == old.ID:
		return fsapi.Errorf(fsapi.Exist, "%s is drive %s itself: mount the new disk there first, or give another path", path, old.Name)
	case err == nil && m.Table.Recorded(id.ID):
		return fsapi.Errorf(fsapi.Exist, "%s is drive %s already: give the path of a new disk", path, m.Table.Label(id.ID))
	case err == nil:
		found, err := dir.ReadOwner(m.n.FS, path)
		if err == nil && !takeOver {
			err = m.n.Owner().CheckSameStore(found, identity.Drive, path)
		}
		if err != nil && !errors.Is(err, fsapi.NotExist) {
			return err
		}
	case !errors.Is(err, fsapi.NotExist):
		return err
	}
	names, err := m.n.FS.ReadDir(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fsapi.Wrap(fsapi.IO, err, "look into "+path)
	}
	if i := slices.IndexFunc(names, func(name string) bool { return name != ".strake" && !osfs.Litter(name) }); i >= 0 && !takeOver {
		return fsapi.Errorf(fsapi.NotEmpty, "%s holds %q: give an empty directory on the new disk", path, names[i])
	}
	return nil
}

// mountSetting is the prefix of the settings that hold the mount point of a drive's disk, as text.
// The drive's id follows.
const mountSetting = "drive.mount."

// mountPoints maps the last known mount points of the drives' disks to the drives' names.
func (m *Manager) mountPoints(ctx context.Context) map[string]string {
	at := map[string]string{}
	err := m.o.Meta.Settings(ctx, mountSetting, func(name string, value []byte) bool {
		id, err := fsapi.ParseDriveID(name[len(mountSetting):])
		if err == nil && m.Table.Recorded(id) {
			at[string(value)] = m.Table.Label(id)
		}
		return true
	})
	if err != nil {
		m.n.Log.Warn("cannot read the recorded mount points of drives", "err", err)
	}
	return at
}

// recordMounts remembers where the disks of open drives are mounted.
func (t *Table) recordMounts(ctx context.Context) {
	t.mu.Lock()
	at := map[fsapi.DriveID]string{}
	for id, r := range t.capacities {
		if r.mount != "" && !r.recorded {
			at[id], r.recorded = r.mount, true
		}
	}
	t.mu.Unlock()
	for id, mount := range at {
		if was, err := t.o.Meta.Setting(ctx, mountSetting+id.String()); err == nil && string(was) == mount {
			continue
		}
		if err := t.o.Meta.PutSetting(ctx, mountSetting+id.String(), []byte(mount)); err != nil && ctx.Err() == nil {
			t.n.Log.Warn("cannot record the mount point of a drive", "drive", t.Label(id), "err", err)
		}
	}
}

// systemDirs are the directories in which nobody expects a disk of its own.
var systemDirs = []string{"/home", "/opt", "/private", "/root", "/tmp", "/Users", "/usr", "/var"}

// UnmountedWarning warns of a new drive's directory that is on the system disk, although its path suggests another, as
// /mnt/disk2/strake does. It returns "" for any other place. CheckNewPath refuses only what fstab(5) proves to be a mistake.
func (m *Manager) UnmountedWarning(ctx context.Context, path string) string {
	if !filepath.IsAbs(path) || inside(path, m.n.Dir.Path) {
		return ""
	}
	text, _ := within(ctx, m.n.Clock, OpenTimeout, func() (string, error) { // adding the drive reports a disk that hangs
		if _, err := dir.ReadIdentity(m.n.FS, path); !errors.Is(err, fsapi.NotExist) || m.checkNewPath(ctx, path) != nil {
			return "", nil // it is a drive already, or will be refused
		}
		return unmountedWarning(path, device.Of(path).Mount), nil
	}, func(string) {})
	return text
}

// unmountedWarning is UnmountedWarning for a path on the file system at mount.
func unmountedWarning(path, mount string) string {
	if mount != "/" || slices.ContainsFunc(systemDirs, func(dir string) bool { return inside(path, dir) }) {
		return ""
	}
	return path + " is on the system disk. If it is meant to be on another disk, that one is not mounted: " +
		"the drive's data then fills the system disk, and is lost with it."
}
