//go:build linux

package model

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
)

// hotDrive returns the index of the hot drive s.name of a single server, or -1.
func hotDrive(w *world, s step) int {
	return slices.IndexFunc(w.front.drives, func(d drive) bool { return d.name == s.name && d.tier == "hot" })
}

// whileEmptying calls begin, which starts to move data off a disk, and then finish, which waits for that and takes the disk
// away. Files with a single copy are written before and in between. They and all others must survive.
func whileEmptying(w *world, s step, disk drive, begin, finish func() error) error {
	written := map[string][]byte{}
	write := func() (name string, err error) {
		name = fmt.Sprint(inboxDir, "/", len(written))
		written[name] = w.freshContent()
		return name, store(w, s.door, name, written[name])
	}
	if err := errors.Join(makeInbox(w, "hot:1"), syncAll(w)); err != nil {
		return err
	}
	for range 2 * len(w.drives()) { // until the disk has the only copy of something, if placement allows it
		name, err := write()
		if err != nil {
			return err
		}
		file, err := explain(w, name)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(file.Segments, func(seg api.ExplainSegment) bool { return spare(w, seg, []drive{disk}, map[string]string{}) < 0 }) {
			break
		}
	}
	if err := begin(); err != nil {
		return err
	}
	if _, err := write(); err != nil {
		return err
	}
	if err := finish(); err != nil {
		return err
	}
	err := readBack(w)
	for name, data := range written {
		err = errors.Join(err, compare(restDoor{w}, "rest", name, &file{data: data}))
	}
	if err != nil {
		return violated("emptied", "the store said that the disk of %s may be pulled, but: %v", disk.name, err)
	}
	return removeTree(w, inboxDir)
}

// awaitDrives waits until no drive in the list is pending. It collects garbage meanwhile: a dead segment is not
// moved, and would keep its drive for gc.delay.
func awaitDrives(w *world, what string, pending func(api.Drive) bool) {
	w.await(what, func() error {
		list, err := get[api.Drives](w, "/v1/admin/drives", api.Empty{})
		if i := slices.IndexFunc(list.Drives, pending); i >= 0 {
			d := list.Drives[i]
			return errors.Join(fmt.Errorf("%s is %s: %s", d.Name, d.State, d.Note), collect(w, step{}))
		}
		return err
	})
}

// evacuate adds a drive, empties the drive s.name, wipes its disk and removes it without force. An empty disk then
// takes its name, which the configuration file and later steps use.
func evacuate(w *world, s step) error {
	i := hotDrive(w, s)
	if i < 0 {
		return errSkip
	}
	d := w.front.drives[i]
	begin := func() error {
		return errors.Join(addDrive(w, step{}), post(w.front, "/v1/admin/drives/evacuate", api.Named{Name: d.name}))
	}
	err := whileEmptying(w, s, d, begin, func() error {
		awaitDrives(w, "the disk may be pulled", func(listed api.Drive) bool {
			return listed.Name == d.name && !strings.Contains(listed.Note, "nothing is on it")
		})
		w.front.drives = except(w.front.drives, d)
		return scrapDisk(w, d)
	})
	if err != nil {
		return err
	}
	if err := post(w.front, "/v1/admin/drives/remove", api.DriveRemove{Name: d.name}); err != nil {
		return err
	}
	if err := errors.Join(newDisk(d.disk, w.driveSize()), attachDrive(w, d)); err != nil {
		return err
	}
	return awaitHealth(w)
}

// replaceLiveDrive moves the working drive s.name to a new disk, and wipes the old disk once the store has forgotten it.
func replaceLiveDrive(w *world, s step) error {
	i := hotDrive(w, s)
	if i < 0 {
		return errSkip
	}
	m, old := w.front, w.front.drives[i]
	begin := func() error {
		d := &m.drives[i]
		d.disk += "-new"
		config, err := os.ReadFile(m.config())
		if err := errors.Join(err, newDisk(d.disk, w.driveSize())); err != nil {
			return err
		}
		return errors.Join(
			post(m, "/v1/admin/drives/replace", api.DriveReplace{Name: d.name, Path: d.path()}),
			os.WriteFile(m.config(), bytes.ReplaceAll(config, []byte(old.path()), []byte(d.path())), 0o600),
		)
	}
	err := whileEmptying(w, s, old, begin, func() error {
		awaitDrives(w, "the old drive is forgotten", func(listed api.Drive) bool { return len(w.drivesNamed(listed.Name)) == 0 })
		return scrapDisk(w, old)
	})
	if err != nil {
		return err
	}
	return awaitHealth(w)
}

// scrapDisk wipes the disk of a drive that the store no longer needs.
func scrapDisk(w *world, d drive) error {
	delete(w.images, d.disk)
	w.dropFromBackup(d)
	return wipe(d.disk)
}
