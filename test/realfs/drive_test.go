//go:build linux

package realfs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/drivetest"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/test/harness"
)

func openDrive(t *testing.T, path string) *dir.Drive {
	d, err := dir.Open(dir.Options{Path: path, Reserve: -1, Owner: &identity.Owner{Store: identity.StoreID{1}}})
	must(t, err)
	t.Cleanup(func() { d.Close() })
	return d
}

func newDrive(t *testing.T, on *disk) *dir.Drive {
	must(t, dir.InitProven(t.Context(), osfs.OS{}, on.drive, dir.Identity{ID: 1}))
	return openDrive(t, on.drive)
}

func TestConformance(t *testing.T) {
	harness.NightlyOnly(t)
	forEach(t, fileSystems(), func(t *testing.T, f fileSystem) {
		on, n := f.make(t), 0
		drivetest.Run(t, func(t *testing.T) drive.Drive {
			n++
			must(t, dir.Init(osfs.OS{}, fmt.Sprint(on.drive, n), dir.Identity{ID: 1}))
			return openDrive(t, fmt.Sprint(on.drive, n))
		}, drivetest.Capabilities{Reopen: func(t *testing.T, _ drive.Drive) drive.Drive { return openDrive(t, fmt.Sprint(on.drive, n)) }})
	})
}

const blob = "seg/00/film"

var film = drivetest.Bytes(1, 300_000)

func readFilm(ctx context.Context, d drive.Drive, name string) error {
	got, err := drivetest.Get(ctx, d, name)
	if err == nil && !bytes.Equal(got, film) {
		return fsapi.Errorf(fsapi.Corrupt, "%s has other bytes", name)
	}
	return err
}

func putFilm(ctx context.Context, d drive.Drive, name string) error {
	return drivetest.Put(ctx, d, name, film, int64(len(film)), len(film))
}

// TestDrive takes one drive on each file system through every outage, and then damages it.
func TestDrive(t *testing.T) {
	forEach(t, fileSystems(), func(t *testing.T, f fileSystem) {
		on, ctx := f.make(t), t.Context()
		d := newDrive(t, on)
		must(t, putFilm(ctx, d, blob))
		for _, o := range outages {
			t.Log(o.name)
			survive(t, d, on, o)
		}
		must(t, readFilm(ctx, d, blob))
		on.flip(film[200_000:200_032])
		if err := readFilm(drive.Uncached(ctx), d, blob); fsapi.FailureOf(err) != fsapi.FailureCorrupt {
			t.Errorf("a check of a damaged blob that is in the page cache: %v", err)
		}
	})
}

func survive(t *testing.T, d *dir.Drive, on *disk, o outage) {
	ctx := t.Context()
	must(t, readFilm(ctx, d, blob)) // so that it is open, and cached
	unfinished, err := d.Create(ctx, "seg/00/unfinished-"+o.name, 0)
	must(t, err)
	defer unfinished.Abort()
	last := "seg/" + o.name + "/last"
	must(t, putFilm(ctx, d, last))

	_, err = osfs.ReadFile(osfs.Uncached(osfs.OS{}), dir.Private(on.drive)+"/drive") // exfat-fuse repeats its last answer
	must(t, err)

	watched := *on
	watched.cut = func() {
		if on.cut(); !o.unnoticed && !on.hangs {
			expectOutage(t, d)
		}
	}
	if o.begin(t, &watched); !o.unnoticed {
		expectOutage(t, d)
	}
	o.end(t, on)

	must(t, readFilm(ctx, d, blob))
	must(t, readFilm(drive.Uncached(ctx), d, last))
	if _, err := d.Stat(ctx, "absent"); !errors.Is(err, fsapi.NotExist) {
		t.Errorf("%s: a probe afterwards: %v", o.name, err)
	}
	must(t, putFilm(ctx, d, "seg/00/"+o.name))
	must(t, readFilm(drive.Uncached(ctx), d, "seg/00/"+o.name))
	expectLocked(t, on, o.name)
}

// expectLocked requires that the drive holds its lock. Unlike dir.Locked, it tells a free lock from an open that has failed.
func expectLocked(t *testing.T, on *disk, after string) {
	t.Helper()
	lock, err := osfs.OS{}.Lock(dir.Private(on.drive) + "/lock")
	if err == nil {
		must(t, lock.Close())
	}
	// On SMB, an open that a reconnect interrupts fails with the same errno.
	if failed, ok := errors.AsType[*fs.PathError](err); !ok || failed.Op != "lock" || !errors.Is(err, unix.EWOULDBLOCK) {
		t.Errorf("%s: the drive is not locked again: a second lock returns %v", after, err)
	}
}

// expectOutage requires that no call succeeds, and that none says anything about the data.
func expectOutage(t *testing.T, d drive.Drive) {
	t.Helper()
	ctx := t.Context()
	expect := func(call string, err error) {
		if fsapi.FailureOf(err) != fsapi.FailureUnavailable {
			t.Errorf("%s during the outage is %v: %v", call, fsapi.FailureOf(err), err)
		}
	}
	_, err := d.Stat(ctx, "absent")
	expect("probe", err)
	var calls sync.WaitGroup // on a share, each waits for timeouts
	defer calls.Wait()
	calls.Go(func() { expect("check", readFilm(drive.Uncached(ctx), d, blob)) })
	calls.Go(func() { expect("list", d.List(ctx, "", "", func(drive.Blob) error { return nil })) })
	calls.Go(func() { expect("put", putFilm(ctx, d, "seg/01/late")) })
	calls.Go(func() { expect("replace", d.Replace(ctx, "pointer", nil)) })
	calls.Go(func() { expect("delete", d.Delete(ctx, blob)) })
}

// A drive that sleeps, or only holds backups, gets no probes.
func TestIdleDriveLetsGo(t *testing.T) {
	forEach(t, []fileSystem{ext4, xfs}, func(t *testing.T, f fileSystem) {
		on := f.make(t)
		d := newDrive(t, on)
		must(t, errors.Join(putFilm(t.Context(), d, blob), readFilm(t.Context(), d, blob)))
		run(t, "xfs_io -x -c shutdown %s", on.at) // as Linux does when a device is removed
		pull(t, on)
		remount(t, on)
		must(t, readFilm(t.Context(), d, blob))
	})
}

// A disk with errors may mount only read-only, and its data must then be rescued.
func TestOpenOnReadOnlyDisk(t *testing.T) {
	t.Parallel()
	on, ctx := ext4.make(t), t.Context()
	d := newDrive(t, on)
	must(t, errors.Join(putFilm(ctx, d, blob), d.Close()))
	run(t, "mount -o remount,ro %s", on.at)
	if _, err := dir.Open(dir.Options{Path: on.drive, Owner: &identity.Owner{Store: identity.StoreID{2}}}); !errors.Is(err, fsapi.Busy) {
		t.Errorf("another store opens it: %v", err)
	}
	d, err := dir.Open(dir.Options{Path: on.drive, Reserve: -1, Owner: &identity.Owner{Store: identity.StoreID{1}, Incarnation: identity.NewIncarnation()}})
	must(t, err)
	defer d.Close()
	must(t, readFilm(ctx, d, blob))
	if _, readOnly := d.Released(); !readOnly || putFilm(ctx, d, "seg/00/early") == nil {
		t.Error("the drive does not count as read-only")
	}
	run(t, "mount -o remount,rw %s", on.at)
	must(t, putFilm(ctx, d, "seg/00/late"))
}

// The old mount never answers again, not even to close a file.
func TestHungMountIsReplaced(t *testing.T) {
	far, ctx := tempDir(t), t.Context()
	var last *exec.Cmd
	mount := func(_, at string) *exec.Cmd {
		last = exec.Command(harness.Tool(t, "mergerfs"), "-f", "-o", "minfreespace=1M", far, at)
		return last
	}
	next, old := newServed(t, mount), newServed(t, mount)
	d := newDrive(t, old)
	must(t, errors.Join(putFilm(ctx, d, blob), readFilm(ctx, d, blob), unix.Unmount(old.at, unix.MNT_DETACH)))
	must(t, errors.Join(last.Process.Signal(unix.SIGSTOP), unix.Mount(next.at, old.at, "", unix.MS_BIND, "")))
	defer old.cut()
	must(t, errors.Join(putFilm(ctx, d, "seg/00/next"), readFilm(ctx, d, blob)))
}

// A file server may keep the lock that a drive has released during an outage. The test's lock stands for that one.
func TestLockOutlivesOutage(t *testing.T) {
	ctx := t.Context()
	lockAfterOutage := func(on *disk, d *dir.Drive, meanwhile func()) {
		must(t, putFilm(ctx, d, blob))
		detach(t, on)
		expectOutage(t, d)
		remount(t, on)
		meanwhile()
		lock, err := osfs.OS{}.Lock(on.drive + "/.strake/lock")
		must(t, err)
		t.Cleanup(func() { lock.Close() })
	}

	share := newSSHFS(t)
	d := newDrive(t, share)
	lockAfterOutage(share, d, func() {})
	if _, err := dir.Open(dir.Options{Path: share.drive}); !errors.Is(err, fsapi.Busy) || !strings.Contains(err.Error(), "rename "+share.drive) {
		t.Errorf("a new process cannot know whose lock it is, but gets: %v", err)
	}
	must(t, putFilm(ctx, d, "seg/00/next"))
	expectLocked(t, share, "a leaked lock")

	taken := newSSHFS(t)
	d = newDrive(t, taken)
	lockAfterOutage(taken, d, func() {
		other, err := dir.Open(dir.Options{Path: taken.drive, Owner: &identity.Owner{Store: identity.StoreID{2}}, TakeOver: true})
		must(t, err)
		must(t, other.Close())
	})
	if err := putFilm(ctx, d, "seg/00/next"); err == nil || !dir.Locked(osfs.OS{}, taken.drive) {
		t.Errorf("the lock of the new owner was broken: %v", err)
	}

	local := ext4.make(t)
	d = newDrive(t, local)
	lockAfterOutage(local, d, func() {})
	if err := putFilm(ctx, d, "seg/00/next"); !errors.Is(err, fsapi.Busy) {
		t.Errorf("the lock on a local disk was broken: %v", err)
	}
}

func TestRefusals(t *testing.T) {
	for reason, newDisk := range map[string]func() *disk{
		"--vfs-cache-mode off": func() *disk { return newRclone(t, "writes") },
		"read-only file system": func() *disk {
			d := ext4.make(t)
			run(t, "mount -o remount,ro %s", d.at)
			return d
		},
	} {
		on := newDisk()
		if err := dir.InitProven(t.Context(), osfs.OS{}, on.drive, dir.Identity{ID: 1}); err == nil || !strings.Contains(err.Error(), reason) {
			t.Errorf("want a refusal with %q: %v", reason, err)
		}
		if _, err := os.Stat(on.drive); !osfs.Absent(err) {
			t.Errorf("%s: the refused directory stays: %v", reason, err)
		}
	}
}
