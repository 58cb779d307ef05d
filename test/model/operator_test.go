//go:build linux

package model

import (
	"errors"
	"slices"
	"strings"
	"syscall"

	"github.com/strakefs/strake/internal/core/api"
)

func (w *world) node(s step) *machine { return w.nodes[s.n%len(w.nodes)] }

// start starts the server of a machine, and in a cluster waits until all nodes work together.
func start(w *world, m *machine) error {
	if err := m.start(); err != nil {
		return err
	}
	if w.kind == cluster {
		awaitVoters(w)
	}
	return nil
}

// end stops a server as s.how says: "kill" after everything was synced, anything else in an orderly way.
func end(w *world, m *machine, how string) error {
	if how != "kill" {
		m.stop(syscall.SIGTERM)
		return nil
	}
	err := syncAll(w)
	m.stop(syscall.SIGKILL)
	return err
}

// detachRemotes ends remote mounts, as before their server is rebuilt or replaced.
func detachRemotes(w *world) { w.detach(func(m *mount) bool { return m.remote }) }

func dropCaches(w *world) error { return post(w.front, "/v1/admin/evict", api.Evict{}) }

// readBack reads everything from the drives, not from memory.
func readBack(w *world) error {
	if err := dropCaches(w); err != nil {
		return err
	}
	return readAllVolumes(w)
}

func restart(w *world, s step) error {
	m := w.node(s)
	var err error
	if s.how == "kill" {
		err = crash(w, m)
	} else {
		m.stop(syscall.SIGTERM)
		err = start(w, m)
	}
	if err != nil {
		return err
	}
	return readAllVolumes(w)
}

// destroy asks the status what may be lost, and destroys one such thing: while the server is
// "running" or "off", or when all copies are "complete". It prefers s.name. It reads everything
// back, and replaces what it destroyed.
func destroy(w *world, s step) error {
	if err := syncAll(w); err != nil {
		return err
	}
	if s.how == "complete" {
		if err := complete(w, s); err != nil {
			return err
		}
	}
	if w.kind == cluster {
		return destroyNode(w, s)
	}
	losses := survivable(w)
	if len(losses) == 0 {
		return nil
	}
	l := losses[s.n%len(losses)]
	if i := slices.IndexFunc(losses, func(l loss) bool { return l.name() == s.name }); i >= 0 {
		l = losses[i]
	}
	if err := suffer(w, l, s.how == "off"); err != nil {
		return violated("survival", "the status said that %s may be lost, but: %v", l.name(), err)
	}
	if err := replaceDrives(w, l.drives); err != nil {
		return err
	}
	awaitStatus(w, "the old drives are forgotten", func(s api.Status) bool { return len(s.Drives) == len(w.front.drives) })
	return nil
}

// suffer destroys something, recovers as the manual says, and reads everything back.
func suffer(w *world, l loss, off bool) error {
	m := w.front
	if off = off || l.dataDir; off {
		if l.dataDir {
			detachRemotes(w)
		}
		m.stop(syscall.SIGKILL)
	}
	for _, d := range l.drives {
		delete(w.images, d.disk)
		if err := wipe(d.disk); err != nil {
			return err
		}
	}
	if l.dataDir {
		if err := recoverOn(w, m, byRebuild, except(m.drives, l.drives...), len(l.drives) > 0); err != nil {
			return err
		}
	}
	if off {
		if err := start(w, m); err != nil {
			return err
		}
	}
	return readBack(w)
}

// dropFromBackup records that drives which the backup of the data directory knows are gone.
func (w *world) dropFromBackup(drives ...drive) {
	if w.backedUp = except(w.backedUp, drives...); len(w.backedUp) == 0 && len(drives) > 0 {
		delete(w.images, w.front.disk) // it has no drive to roll forward from
	}
}

// replaceDrives puts an empty disk, or the emptied bucket, in the place of each destroyed one.
func replaceDrives(w *world, drives []drive) (err error) {
	w.dropFromBackup(drives...)
	for _, d := range drives {
		if d.bucket {
			err = wipe(d.disk)
		} else {
			err = newDisk(d.disk, w.driveSize())
		}
		if err != nil {
			return err
		}
		if err := post(w.front, "/v1/admin/drives/replace", api.DriveReplace{Name: d.name, Path: d.path()}); err != nil {
			return err
		}
	}
	return nil
}

// loseMachine loses the data directory. The drives have everything after a flush, and a bucket
// that has the metadata after every fsync.
func loseMachine(w *world, s step) error {
	err := syncAll(w)
	if err == nil && w.kind != bucket {
		err = flush(w, s)
	}
	if err != nil {
		return err
	}
	return suffer(w, loss{dataDir: true}, true)
}

func saveImages(w *world, disks []string) (err error) {
	for _, disk := range disks {
		w.images[disk] = w.shelf(disk)
		err = errors.Join(err, copyDisk(disk, w.images[disk]))
	}
	return err
}

func loadImages(w *world, disks []string) (err error) {
	for _, disk := range disks {
		err = errors.Join(err, copyDisk(w.images[disk], disk))
	}
	return err
}

// image copies disks of a machine, while its server is "running" or "off".
func image(w *world, m *machine, disks []string, how string) error {
	save := func() error { return saveImages(w, disks) }
	if how != "off" {
		return m.frozen(save)
	}
	m.stop(syscall.SIGTERM)
	if err := save(); err != nil {
		return err
	}
	return start(w, m)
}

// restoreImage puts the old copy of disks back while their machine is off. Nothing may be missing
// afterwards, and gc must not delete what the old copy does not know.
// If mayAsk, the server may be read-only until the operator does what its status says.
func restoreImage(w *world, m *machine, disks []string, mayAsk bool) error {
	if err := loadImages(w, disks); err != nil {
		return err
	}
	if err := start(w, m); err != nil {
		return err
	}
	// The copy of a stopped server learns that it is old from the first drive that answers.
	status := awaitStatus(w, "all drives are there", func(s api.Status) bool {
		return readOnly(s) != "" || !slices.ContainsFunc(s.Drives, func(d api.Drive) bool { return d.State != "online" })
	})
	if advice := readOnly(status); advice != "" {
		if !mayAsk {
			return violated("rollback", "the drives have everything, but: %s", advice)
		}
		if err := followAdvice(w, m, advice); err != nil {
			return violated("rollback", "%s: that fails: %v", advice, err)
		}
	}
	if err := readAllVolumes(w); err != nil {
		return violated("rollback", "after the old copy came back: %v", err)
	}
	// The first sweep may run before the restored drive is repaired. It then skips the unrecorded parts of
	// incomplete segments, and the status warns of them until the next sweep.
	if err := errors.Join(collect(w, step{}), complete(w, step{}), collect(w, step{})); err != nil {
		return err
	}
	return readBack(w)
}

// readOnly is the problem that says why the server is read-only; "" if it is not.
func readOnly(s api.Status) string {
	for _, problem := range s.Problems {
		if strings.Contains(problem, "server is read-only") {
			return problem
		}
	}
	return ""
}

// followAdvice runs the first command that a problem names.
func followAdvice(w *world, m *machine, advice string) error {
	_, command, _ := strings.Cut(advice, "'strake ")
	command, _, _ = strings.Cut(command, "'")
	if strings.HasPrefix(command, "meta restore") { // the story may have lifted a retention since the backup
		command += " --lose-retained"
	}
	w.restored = true // a take-over keeps the old keys for an undo, too
	offline := strings.Contains(advice, "stop this server")
	if offline {
		command += " --config " + m.config()
		m.stop(syscall.SIGTERM)
	}
	if err := m.command(strings.Fields(strings.ReplaceAll(command, `"`, ""))...); err != nil {
		return err
	}
	if offline {
		return start(w, m)
	}
	awaitStatus(w, "the server writes again", func(s api.Status) bool { return s.Ready && readOnly(s) == "" })
	return nil
}

func backUp(w *world, s step) error {
	w.rebuilt, w.backedUp = false, slices.DeleteFunc(w.drives(), func(d drive) bool { return d.bucket })
	return image(w, w.node(s), w.node(s).disks(), s.how)
}

// rollBack restores a data directory. On a single machine, the drives have the newest metadata
// after a flush. In a cluster, the node takes its drive along, so it must be expendable.
func rollBack(w *world, s step) error {
	m := w.node(s)
	if w.images[m.disk] == "" {
		return errSkip
	}
	detachRemotes(w)
	if err := flush(w, s); err != nil {
		return err
	}
	if w.kind == cluster {
		if nodes, err := expendableNodes(w); !slices.Contains(nodes, m) {
			return err
		}
	}
	if s.how == "kill" {
		m.stop(syscall.SIGKILL)
	} else {
		m.stop(syscall.SIGTERM)
	}
	// Background work may have followed the flush, and a rebuild begins another history.
	return restoreImage(w, m, m.disks(), s.how == "kill" || w.rebuilt)
}

func backUpDrive(w *world, s step) error { return image(w, w.front, []string{w.diskOf(s.name)}, s.how) }

// rollBackDrive restores a drive from an older image, if the status says that it may be lost.
func rollBackDrive(w *world, s step) error {
	disk := w.diskOf(s.name)
	if w.images[disk] == "" {
		return errSkip
	}
	if err := syncAll(w); err != nil {
		return err
	}
	if !slices.ContainsFunc(survivable(w), func(l loss) bool { return len(l.drives) == 1 && l.drives[0].disk == disk }) {
		return nil
	}
	signal := syscall.SIGKILL
	if slices.ContainsFunc(w.front.drives, func(d drive) bool { return d.disk == disk && d.bucket }) {
		signal = syscall.SIGTERM // an image from the last seconds before a crash is not noticed: docs/guides/recovery.md
	}
	w.front.stop(signal)
	return restoreImage(w, w.front, []string{disk}, false)
}

// copyMachine makes a machine with copies of the disks of a running one.
func copyMachine(w *world, m *machine) (*machine, error) {
	drives := slices.DeleteFunc(slices.Clone(m.drives), func(d drive) bool { return d.builtin })
	if w.kind == cluster {
		for i := range drives {
			drives[i].disk = w.shelf(drives[i].disk + ".clone")
		}
	}
	twin, err := newMachine(w, drives)
	if err != nil {
		return nil, err
	}
	return twin, m.frozen(func() (err error) {
		for i, disk := range m.disks() {
			err = errors.Join(err, copyDisk(disk, twin.disks()[i]))
		}
		return err
	})
}

// cloneMachine starts a copy of a running machine beside it. The copy of a single server reaches
// the same drives. It may refuse to start; the original must go on unharmed.
func cloneMachine(w *world, s step) error {
	m := w.node(s)
	twin, err := copyMachine(w, m)
	if err != nil {
		return err
	}
	newer := func(salt int) error { // in a segment that the copy does not know
		if w.retained("/one/newer") {
			return nil
		}
		return put(w, step{door: "rest", path: "/one/newer", size: 600_000, salt: 1000*w.machines + salt})
	}
	if err := newer(1); err != nil {
		return err
	}
	ready, err := twin.intrude()
	if err != nil {
		return err
	}
	if ready && w.kind != cluster {
		_ = post(twin, "/v1/admin/gc", api.GC{SkipDelay: true}) // it should refuse
	}
	err = errors.Join(newer(2), readBack(w))
	twin.stop(syscall.SIGKILL)
	if err = errors.Join(err, readBack(w)); err != nil {
		return violated("clone", "after a clone of %s was started: %v", m.name, err)
	}
	if w.kind == cluster {
		awaitVoters(w)
	}
	return wipe(twin.disk)
}
