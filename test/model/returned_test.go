//go:build linux

package model

import (
	"errors"
	"slices"
	"strings"
	"syscall"

	"github.com/strakefs/strake/internal/core/api"
)

// returnOldDisk adds a disk again that was given up, with the segments, metadata and keyring that it had then.
func returnOldDisk(w *world, s step) error {
	old := w.oldDisk
	if old == nil {
		return errSkip
	}
	w.oldDisk = nil
	d := drive{name: w.nextDriveName(), tier: old.tier, disk: w.diskOf(w.nextDriveName())}
	if err := errors.Join(newDisk(d.disk, w.driveSize()), copyDisk(old.disk, d.disk), attachDrive(w, d)); err != nil {
		return err
	}
	if err := restart(w, s); err != nil {
		return err
	}
	if err := collect(w, s); err != nil {
		return err
	}
	return awaitHealth(w)
}

// returnOldNode starts a node that was removed, with the disks that it had. The cluster must go on unharmed.
func returnOldNode(w *world, _ step) error {
	m := w.oldNode
	if m == nil {
		return errSkip
	}
	w.oldNode = nil
	w.floating.remove(m)
	if err := loadImages(w, m.disks()); err != nil {
		return err
	}
	if _, err := m.intrude(); err != nil {
		return err
	}
	data := w.freshContent()
	err := errors.Join(store(w, "rest", inboxDir+"/f", data), readBack(w))
	m.stop(syscall.SIGKILL)
	for _, disk := range m.disks() {
		err = errors.Join(err, wipe(disk))
	}
	return errors.Join(err, checkStored(w, inboxDir+"/f", data), removeTree(w, inboxDir))
}

// returnNewerDisk recovers from a disk that had dropped out, and then brings the others back, which know of a later file.
// The status must report them, extract must find that file, and after a take-over the store must be healthy.
func returnNewerDisk(w *world, s step) error {
	m := w.front
	stale, newer := m.drives[:1], m.drives[1:]
	detachRemotes(w)
	if err := saveKit(w, s); err != nil {
		return err
	}
	if _, err := prepareLoss(w, nil); err != nil {
		return err
	}
	const name = inboxDir + "/later"
	later := w.clone()
	later.put(name, &file{data: w.freshContent()})
	m.stop(syscall.SIGTERM)
	if err := errors.Join(each(stale, drive.unplug), start(w, m)); err != nil {
		return err
	}
	if err := errors.Join(makeInbox(w, "hot:1"), store(w, "rest", name, later.files[name].data)); err != nil {
		return err
	}
	m.stop(syscall.SIGTERM)
	if err := errors.Join(each(stale, drive.plug), each(newer, drive.unplug), recoverOn(w, m, s.how, stale, true)); err != nil {
		return err
	}
	if err := start(w, m); err != nil {
		return err
	}
	m.stop(syscall.SIGTERM)
	if err := errors.Join(each(newer, drive.plug), start(w, m)); err != nil {
		return err
	}
	status := awaitStatus(w, "all drives answer", func(s api.Status) bool {
		return !slices.ContainsFunc(s.Drives, func(d api.Drive) bool { return d.State == "offline" })
	})
	for _, d := range newer {
		if !reportsNewer(status, d) {
			return violated("newer", "drive %s has a file that the recovery did not find, and the status says %q", d.name, status.Problems)
		}
	}
	if err := errors.Join(collect(w, s), readBack(w)); err != nil {
		return err
	}
	if err := checkExtract(w, later, []string{w.kitFile(), "--history", newer[0].path()}); err != nil {
		return err
	}
	for _, d := range newer {
		if reportsNewer(awaitStatus(w, "the server is ready", func(s api.Status) bool { return s.Ready }), d) {
			if err := m.command("drive", "set", d.name, "--take-over"); err != nil {
				return err
			}
		}
	}
	return errors.Join(forgetLost(w, false), awaitHealth(w))
}

func reportsNewer(s api.Status, d drive) bool {
	return slices.ContainsFunc(s.Problems, func(p string) bool { return strings.Contains(p, d.name+" has newer metadata") })
}
