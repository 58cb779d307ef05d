package access

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// This file serves snapshots to Samba for the "Previous Versions" of Windows. Only a view with ShowSnapshots
// lets a user reach snapshots by path. Such a path is checked like an earlier version of the live path: the
// user needs the rights now, and must have had them when the snapshot was taken.

// Snapshots looks up the snapshots of one volume. local.FS implements it.
type Snapshots interface {
	Snapshots(ctx context.Context) ([]vfs.Snapshot, error)
	Snapshot(ctx context.Context, name string) (vfs.Snapshot, error)
}

const (
	virtualDir   = "/" + vfs.VirtualName
	snapshotsDir = virtualDir + "/snapshots"
	// shadowLayout is how SMB names a previous version, in UTC.
	shadowLayout = "@GMT-2006.01.02-15.04.05"
)

// ShowSnapshots makes v serve the snapshot directory if its principal has PreviousVersions. The entries are
// named by their creation times. Call it before the view is used.
func ShowSnapshots(v *View, s Snapshots) {
	if v.who.PreviousVersions {
		v.snapshots = s
	}
}

// servesSnapshotPath reports whether the view serves snapshots and path is the snapshot directory, its parent,
// or below it.
func (d *decision) servesSnapshotPath(path string) bool {
	return d.v.snapshots != nil && d.Dir == 0 && (path == virtualDir || below(path, snapshotsDir) && !strings.Contains(path, "/"+s3Prefix))
}

// inSnapshot splits a path into the name of its snapshot and the path that it had in the volume.
func (d *decision) inSnapshot(path string) (name, live string, ok bool) {
	rest, ok := strings.CutPrefix(path, snapshotsDir+"/")
	if !ok || !d.servesSnapshotPath(path) {
		return "", "", false
	}
	name, _, _ = strings.Cut(rest, "/")
	return name, rest[len(name):], true
}

// asOfSnapshot calls asOf with the creation time of a snapshot.
func (d *decision) asOfSnapshot(name string) (*decision, error) {
	s, err := d.v.snapshots.Snapshot(d.ctx, name)
	if err != nil {
		return nil, err
	}
	return d.asOf(s.Created)
}

// allowInSnapshot implements allow for a path that satisfies servesSnapshotPath.
func (d *decision) allowInSnapshot(path string, dir bool, actions []string) error {
	if slices.ContainsFunc(actions, func(action string) bool { return !isReadAction(action) }) {
		return fsapi.Errorf(fsapi.Access, "%s is read-only", path)
	}
	name, live, ok := d.inSnapshot(path)
	if !ok {
		return nil
	}
	then, err := d.asOfSnapshot(name)
	if err != nil {
		return err
	}
	at, ino := d.cachedPath, d.cachedIno
	defer func() { d.cachedPath, d.cachedIno = at, ino }()
	then.cachedPath, then.cachedIno = live, ino // the tags and the ACL of that time
	if path != at && !dir {
		_, a, err := d.resolve(fsapi.Root, path)
		if then.cachedIno = a.Ino; unlessMissing(err) != nil {
			return err
		}
	}
	versioned := live
	if dir { // listing old names requires the right to read old versions of any file in the directory
		versioned += "/*"
	}
	for _, when := range []*decision{then, d} {
		if err := when.allow(versioned, false, getObjectVersion); err != nil {
			return err
		}
		if err := when.allow(live, dir, actions...); err != nil {
			return err
		}
	}
	return nil
}

// reachesInSnapshot implements reaches for a path that satisfies servesSnapshotPath.
func (d *decision) reachesInSnapshot(path string, needNamed bool) (named, possible bool) {
	name, live, ok := d.inSnapshot(path)
	if !ok {
		return true, true
	}
	then, err := d.asOfSnapshot(name)
	if err != nil {
		return false, false
	}
	wasNamed, wasPossible := then.reaches(live, needNamed)
	named, possible = d.reaches(live, needNamed)
	return named && wasNamed, possible && wasPossible
}

// shadowNames maps each snapshot that the user may enter to its name in shadowLayout. If several were taken in
// one second, the later ones get the following seconds, which keeps the names unique.
func (d *decision) shadowNames() (map[string]string, error) {
	list, err := d.v.snapshots.Snapshots(d.ctx)
	slices.SortStableFunc(list, func(a, b vfs.Snapshot) int { return a.Created.Compare(b.Created) })
	names := make(map[string]string, len(list))
	var last time.Time
	for _, s := range list {
		t := s.Created.Truncate(time.Second)
		if !t.After(last) {
			t = last.Add(time.Second)
		}
		existed := true
		if last = t; d.User != nil {
			_, existed = d.User.AsOf(s.Created)
		}
		if existed && !s.Deleting {
			names[s.Name] = t.UTC().Format(shadowLayout)
		}
	}
	return names, err
}

// snapshotNamed returns the real name of the snapshot that is shown as shadow, or fsapi.NotExist.
func (d *decision) snapshotNamed(shadow string) (string, error) {
	if shadow == "." || shadow == ".." {
		return shadow, nil
	}
	names, err := d.shadowNames()
	if err != nil {
		return "", err
	}
	for name, shown := range names {
		if shown == shadow {
			return name, nil
		}
	}
	return "", fsapi.Errorf(fsapi.NotExist, "there is no snapshot of the time %q", shadow)
}

// readSnapshots implements Read for the snapshot directory.
func (h *directory) readSnapshots(l *listing, cookie uint64, attrs bool, fn func(fsapi.Dirent) bool) error {
	names, err := l.shadowNames()
	if err != nil {
		return err
	}
	names["."], names[".."] = ".", ".."
	return h.h.Read(l.ctx, cookie, attrs, func(e fsapi.Dirent) bool {
		e.Name = names[e.Name]
		return e.Name == "" || fn(e)
	})
}
