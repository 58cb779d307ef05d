//go:build linux

package model

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

func isRemoteMount(d door) bool {
	m, ok := d.(*mount)
	return ok && m.remote
}

func isOwnMount(d door) bool {
	m, ok := d.(*mount)
	return ok && !m.remote
}

// keeperAfter returns the value of file.keptBy after a door has written f, which is nil for a new file.
func keeperAfter(d door, f *file) *mount {
	if !isRemoteMount(d) || f != nil && f.unsynced && f.keptBy != d {
		return nil
	}
	return d.(*mount)
}

// crash kills a server and starts it again. Files that were closed on remote mounts get no fsync before that: they must survive
// without it (D33).
func crash(w *world, m *machine) error {
	if err := w.inEachVolume(func() error { return syncFiles(w, func(f *file) bool { return f.keptBy == nil }) }); err != nil {
		return err
	}
	m.stop(syscall.SIGKILL)
	if err := start(w, m); err != nil {
		return err
	}
	// A mount that has missed the grace period sends its files a moment later.
	return w.inEachVolume(func() error {
		for _, p := range sorted(w.files) {
			if f := w.files[p]; f.unsynced {
				if err := f.keptBy.fsync(p); err != nil {
					return violated("closed file", "fsync of %s after the crash: %v", p, err)
				}
				f.unsynced = false
			}
		}
		return nil
	})
}

// lateClient closes files on a remote mount, which then stands still until the server has given it up: because the server has
// crashed ("kill"), or because another client wants to "look". All files must arrive, and no conflict copy (D33).
func lateClient(w *world, s step) error {
	const old, newDir = inboxDir + "/old", inboxDir + "/new"
	var oldFiles []string
	for i := range 8 {
		oldFiles = append(oldFiles, fmt.Sprint(inboxDir, "/folder/", i))
	}
	m := w.doors[s.door].(*mount)
	leader, err := w.leader()
	if err != nil {
		return err
	}
	if err := errors.Join(w.mkdirAll(inboxDir+"/folder"), store(w, "rest", old, w.freshContent())); err != nil {
		return err
	}
	want := map[string][]byte{old: w.freshContent(), inboxDir + "/other": w.freshContent(), newDir + "/large": w.freshContent(), newDir + "/small": []byte("small")}
	for _, p := range oldFiles {
		if err := store(w, "rest", p, []byte(p)); err != nil {
			return err
		}
	}
	if err := syncAll(w); err != nil {
		return err
	}
	time.Sleep(2 * time.Second) // a mount leases no directory that another client has just changed
	if err := m.at(newDir, func(local string) error { return os.Mkdir(local, 0o755) }); err != nil {
		return err
	}
	for _, p := range []string{old, inboxDir + "/other", newDir + "/large", newDir + "/small"} { // deferred changes come last
		if err := m.create(p, want[p], false); err != nil {
			return err
		}
	}

	if err := replaceOldFiles(m, oldFiles, want); err != nil {
		return err
	}

	if err := m.client.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	if s.how == "kill" {
		leader.stop(syscall.SIGKILL)
		if err := start(w, leader); err != nil {
			return err
		}
	}
	w.await("the server no longer waits for the mount", func() error {
		if _, err := (restDoor{w}).list(inboxDir); err != nil {
			return err
		}
		return restDoor{w}.put("/barrier", nil)
	})
	if err := m.client.Signal(syscall.SIGCONT); err != nil {
		return err
	}

	if err := harness.Poll(harness.Timeout/2, func() error { return checkInbox(w, want) }); err != nil {
		return violated("closed file", "%v", err)
	}
	if err := m.fsync(old); err != nil {
		return violated("closed file", "all files have arrived, but fsync fails: %v", err)
	}
	return errors.Join(checkInbox(w, want), removeTree(w, inboxDir), readAllVolumes(w))
}

// replaceOldFiles removes the last of some files and renames new versions over the others, which it adds to want.
func replaceOldFiles(m *mount, paths []string, want map[string][]byte) error {
	for _, p := range paths[:len(paths)-1] {
		want[p] = []byte("new " + p)
		if err := errors.Join(m.create(p+".new", want[p], false), os.Rename(m.dir()+p+".new", m.dir()+p)); err != nil {
			return err
		}
	}
	return m.remove(paths[len(paths)-1])
}

// crashInOutage takes the bucket away in the middle of a copy to the server's own mount, and kills the server later. Each file
// whose close had returned must be whole (D33).
func crashInOutage(w *world, s step) error {
	const count, copyTime, crashWindow = 6, 2 * time.Second, 15 * time.Second
	m := w.doors[s.door].(*mount)
	name := func(i int) string { return fmt.Sprint(inboxDir, "/", i) }
	contents := make([][]byte, count)
	for i := range contents {
		contents[i] = w.freshContent()
	}
	if err := errors.Join(makeBucketInbox(w), syncAll(w), m.create(name(0), contents[0], false)); err != nil {
		return err
	}
	host := m.host
	undo := w.provider.Set(servers.DropsConnections)
	closed, ended := make(chan int, count), make(chan struct{})
	go func() {
		defer close(ended)
		for i := 1; i < count && os.WriteFile(m.dir()+name(i), contents[i], 0o644) == nil; i++ {
			closed <- i
		}
	}()
	time.Sleep(copyTime)
	promised := 1 + len(closed)
	time.Sleep(crashWindow)
	if err := host.server.Signal(syscall.SIGKILL); err != nil {
		return err
	}
	_ = unix.Unmount(m.dir(), unix.MNT_FORCE) // it fails for a busy mount, but ends the copy's wait for the next server
	<-ended
	host.stop(syscall.SIGKILL)
	undo()
	if err := start(w, host); err != nil {
		return err
	}
	for i := range promised {
		if err := checkStored(w, name(i), contents[i]); err != nil {
			return err
		}
	}
	// The log lags by up to a second. A kill within it would bring the purged files back in lost+found.
	w.await("the intent log is empty", func() error {
		logs, err := os.ReadDir(host.data() + "/intent")
		if len(logs) > 0 {
			return fmt.Errorf("it has %v", logs)
		}
		return err
	})
	return errors.Join(removeTree(w, inboxDir), awaitHealth(w))
}

// checkInbox checks that inboxDir has these files, and no others.
func checkInbox(w *world, want map[string][]byte) error {
	got, err := restDoor{w}.list(inboxDir)
	if err != nil {
		return err
	}
	if slices.Sort(got); !slices.Equal(got, sorted(want)) {
		return fmt.Errorf("the files are %q, want %q", got, sorted(want))
	}
	for p, data := range want {
		if err := checkStored(w, p, data); err != nil {
			return err
		}
	}
	return nil
}
