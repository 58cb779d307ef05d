package access

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A user does not reach snapshots by path, except through a view with ShowSnapshots. There a path in a snapshot is
// judged like an earlier version of the same path: the user needs the rights now, and had them when it was taken.

// Snapshots are those of one volume, as local.FS has them.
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

// ShowSnapshots has v serve the directory of snapshots, if its principal has PreviousVersions. The entries are
// named by their times. Call it before the view is used.
func ShowSnapshots(v *View, s Snapshots) {
	if v.who.PreviousVersions {
		v.snapshots = s
	}
}

// showsPast reports whether a path is the directory of snapshots, above it or in it, in a view that serves those.
func (d *decision) showsPast(path string) bool {
	return d.v.snapshots != nil && d.Dir == 0 && (path == virtualDir || below(path, snapshotsDir) && !strings.Contains(path, "/"+ownPrefix))
}

// inSnapshot splits a path into the name of its snapshot and the path that it had in the volume.
func (d *decision) inSnapshot(path string) (name, live string, ok bool) {
	rest, ok := strings.CutPrefix(path, snapshotsDir+"/")
	if !ok || !d.showsPast(path) {
		return "", "", false
	}
	name, _, _ = strings.Cut(rest, "/")
	return name, rest[len(name):], true
}

// whenTaken is the decision for the time of a snapshot.
func (d *decision) whenTaken(name string) (*decision, error) {
	s, err := d.v.snapshots.Snapshot(d.ctx, name)
	if err != nil {
		return nil, err
	}
	return d.asOf(s.Created)
}

// allowPast is allow for a path of showsPast.
func (d *decision) allowPast(path string, dir bool, actions []string) error {
	if slices.ContainsFunc(actions, func(action string) bool { return !reads(action) }) {
		return fsapi.Errorf(fsapi.Access, "%s is read-only", path)
	}
	name, live, ok := d.inSnapshot(path)
	if !ok {
		return nil
	}
	then, err := d.whenTaken(name)
	if err != nil {
		return err
	}
	at, ino := d.at, d.ino
	defer func() { d.at, d.ino = at, ino }()
	then.at, then.ino = live, ino // the tags and the ACL of that time
	if path != at && !dir {
		_, a, err := d.resolve(fsapi.Root, path)
		if then.ino = a.Ino; unlessMissing(err) != nil {
			return err
		}
	}
	versioned := live
	if dir { // earlier names are for those who may read any earlier file there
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

// leadsPast is leads for a path of showsPast.
func (d *decision) leadsPast(path string, byName bool) (named, possible bool) {
	name, live, ok := d.inSnapshot(path)
	if !ok {
		return true, true
	}
	then, err := d.whenTaken(name)
	if err != nil {
		return false, false
	}
	wasNamed, wasPossible := then.leads(live, byName)
	named, possible = d.leads(live, byName)
	return named && wasNamed, possible && wasPossible
}

// shadowNames maps the name of each snapshot that the user may enter to that of its time. Of several in one second, the
// later ones get the next seconds.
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

// snapshotNamed is the snapshot that a name in their directory stands for: fsapi.NotExist.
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

// readSnapshots is Read of the directory of snapshots.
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
