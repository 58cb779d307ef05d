//go:build linux

package model

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/api"
)

// without calls fn while node m is down, or on a single server while some drives are unplugged.
func without(w *world, m *machine, drives []drive, fn func() error) error {
	if w.kind == cluster {
		killNode(w, m)
		if err := fn(); err != nil {
			return err
		}
		return start(w, m)
	}
	m.stop(syscall.SIGKILL)
	if err := errors.Join(each(drives, drive.unplug), start(w, m)); err != nil {
		return err
	}
	if err := fn(); err != nil {
		return err
	}
	m.stop(syscall.SIGKILL)
	return errors.Join(each(drives, drive.plug), start(w, m))
}

// outage writes duplicates of all files while the drives s.name, or node s.n, are down. Each must be readable
// then, and in a cluster be on two of the remaining nodes if its policy has two replicas.
func outage(w *world, s step) error {
	m, down := w.node(s), w.drivesNamed(s.name)
	copies := "hot:1"
	if w.kind == cluster {
		down, copies = m.drives, "hot:2"
	}
	if len(down) == 0 || slices.ContainsFunc(down, func(d drive) bool { return d.bucket }) {
		return errSkip
	}
	if err := errors.Join(makeInbox(w, copies), complete(w, s)); err != nil {
		return err
	}
	err := without(w, m, down, func() error {
		for i, p := range sorted(w.files) {
			name, data := fmt.Sprint(inboxDir, "/", i), w.files[p].data
			if err := store(w, s.door, name, data); err != nil {
				return err
			}
			file, err := explain(w, name)
			if err := errors.Join(checkStored(w, name, data), err); err != nil {
				return err
			}
			for _, segment := range file.Segments {
				if w.kind == cluster && spare(w, segment, down, map[string]string{}) < 1 {
					return violated("acknowledged", "a duplicate of %s depends on one node while %s is down: %+v", p, m.name, segment.Copies)
				}
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return errors.Join(removeTree(w, inboxDir), awaitHealth(w))
}

// pullDisk takes a disk from a running server, and returns it. The status must call it absent and nothing lost, and the store
// must take a file meanwhile (D35).
func pullDisk(w *world, s step) error {
	disks := slices.DeleteFunc(w.drives(), func(d drive) bool { return d.tier != "hot" || d.builtin || d.bucket })
	if len(disks) < 2 {
		return errSkip
	}
	pulled, data := disks[len(disks)-1], w.freshContent()
	if err := errors.Join(makeInbox(w, "hot:2"), complete(w, s), pulled.unplug()); err != nil {
		return err
	}
	status := awaitStatus(w, "the disk is absent", func(s api.Status) bool {
		return slices.ContainsFunc(s.Drives, func(d api.Drive) bool { return d.Name == pulled.name && d.State != "online" })
	})
	if strings.Contains(fmt.Sprint(status.Problems), "from a backup") {
		return violated("status", "drive %s is only absent, and the status says %q", pulled.name, status.Problems)
	}
	if err := errors.Join(store(w, "rest", inboxDir+"/f", data), pulled.plug(), quiesce(w), awaitHealth(w)); err != nil {
		return err
	}
	return errors.Join(checkStored(w, inboxDir+"/f", data), removeTree(w, inboxDir), readBack(w))
}

func makeInbox(w *world, copies string) error {
	return errors.Join(w.mkdirAll(inboxDir), post(w.front, "/v1/admin/policy", api.PolicySet{Volume: w.volumeName, Path: inboxDir, Policy: "copies=" + copies}))
}

// fullDisk has another program fill a disk, and writes a file with the copies s.how. The store may refuse it. If it
// does not, the file must survive the loss of another node, or of a drive that the status calls expendable.
func fullDisk(w *world, s step) error {
	candidates := slices.DeleteFunc(w.drives(), func(d drive) bool { return d.tier != "hot" || d.builtin })
	full := candidates[s.n%len(candidates)]
	if err := errors.Join(makeInbox(w, s.how), complete(w, s), fillDisk(full.disk)); err != nil {
		return err
	}
	w.forgetTrash()
	const name = inboxDir + "/f"
	data := w.freshContent()
	check := func() error { return checkStored(w, name, data) }
	err := store(w, s.door, name, data)
	switch {
	case isFull(err) || isOverQuota(err): // S3 and WebDAV have one status for both
		err = nil
	case err != nil:
	case w.kind == cluster:
		others := slices.DeleteFunc(slices.Clone(w.nodes), func(m *machine) bool { return slices.Contains(m.drives, full) })
		err = without(w, others[len(others)-1], nil, check)
	default:
		losses := survivable(w)
		if i := slices.IndexFunc(losses, func(l loss) bool { return len(l.drives) == 1 && l.drives[0] != full && l.drives[0].tier == "hot" }); i >= 0 {
			err = without(w, w.front, losses[i].drives, check)
		}
	}
	if err := errors.Join(err, os.Remove(full.disk+"/filler"), resizeDisk(full.disk, w.driveSize()), removeTree(w, inboxDir)); err != nil {
		return err
	}
	return awaitHealth(w)
}

// fillDisk leaves no space on a disk. It shrinks the disk first, so that the file "filler" takes little memory.
func fillDisk(dir string) error {
	const slack = 4 << 20
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return err
	}
	size := int(st.Blocks-st.Bfree)*int(st.Bsize) + slack
	if err := resizeDisk(dir, size); err != nil {
		return err
	}
	if err := os.WriteFile(dir+"/filler", make([]byte, size+1), 0o600); !isFull(err) {
		return errors.Join(err, errors.New(dir+" does not get full"))
	}
	return nil
}

func resizeDisk(dir string, size int) error {
	return unix.Mount("disk", dir, "tmpfs", unix.MS_REMOUNT, fmt.Sprint("size=", size))
}
