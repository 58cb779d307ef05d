package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
	"unicode"

	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store/drives"
)

// machine probes the local file systems with a timeout, since any of them may hang. Safe for concurrent use.
type machine struct {
	fs    osfs.FS
	clock clock.Clock

	mu   sync.Mutex
	hung map[string]int // number of abandoned probes still running, by path; guarded by mu
}

func newMachine(fsys osfs.FS, c clock.Clock) *machine {
	return &machine{fs: fsys, clock: c, hung: map[string]int{}}
}

// folder is the result of probing a directory, which need not exist.
type folder struct {
	device.Place
	system   device.FileSystem
	path     string // where a drive would go: the directory itself, or ownFolder in it
	capacity osfs.Capacity
	notDir   bool
	missing  bool
	denied   error // why the server cannot write to path, or nil
}

// probeTimeout is long enough for a disk to spin up.
const probeTimeout = 10 * time.Second

// probe examines a directory, and returns fsapi.TimedOut if that hangs. Further probes of the directory fail at
// once until the abandoned one returns, so that blocked goroutines do not pile up.
func (m *machine) probe(ctx context.Context, dir string) (folder, error) {
	errHung := fsapi.Errorf(fsapi.TimedOut, "%s does not answer: check its disk or NAS", dir)
	m.mu.Lock()
	hung := m.hung[dir] > 0
	m.mu.Unlock()
	if hung {
		return folder{}, errHung
	}
	done := make(chan folder, 1)
	go func() { done <- m.examine(dir) }()
	select {
	case f := <-done:
		return f, nil
	case <-ctx.Done():
		errHung = fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "look at "+dir)
	case <-m.clock.After(probeTimeout):
	}
	m.count(dir, 1)
	go func() { <-done; m.count(dir, -1) }()
	return folder{}, errHung
}

func (m *machine) count(dir string, n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.hung[dir] += n; m.hung[dir] == 0 {
		delete(m.hung, dir)
	}
}

// ownFolder is the subdirectory that holds a drive if the chosen directory is a mount point or has other files.
const ownFolder = "strake"

func (m *machine) examine(dir string) folder {
	fi, err := m.fs.Stat(dir)
	if err == nil && !fi.IsDir() {
		return folder{notDir: true}
	}
	f := folder{Place: device.Of(dir), path: dir, missing: errors.Is(err, fs.ErrNotExist)}
	if drive, others := m.contents(dir); !drive && (others || f.Mount == dir) {
		f.path = filepath.Join(dir, ownFolder)
	}
	f.system = device.FileSystemAt(f.Mount)
	at := f.path
	for ; at != filepath.Dir(at); at = filepath.Dir(at) {
		if _, err := m.fs.Stat(at); !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	const writeAndSearch = 0o3
	f.denied = syscall.Access(at, writeAndSearch)
	f.capacity, _ = m.fs.StatFS(at) // on failure the disk is listed without a size
	return f
}

// contents reports whether a directory is a drive, and whether it holds anything else.
func (m *machine) contents(dir string) (drive, others bool) {
	names, _ := m.fs.ReadDir(dir) // an unreadable directory is rejected later, with the reason
	for _, name := range names {
		drive, others = drive || name == ".strake", others || !osfs.Litter(name)
	}
	return drive, others
}

func (f *folder) inMemory() bool { return drives.InMemory(f.system) }

func (f *folder) onSystemDisk() bool { return device.Overlap(f.Disk, device.Of("/").Disk) }

// problem explains why the server cannot store files in the folder, and how to fix that. It returns "" if it can.
func (f *folder) problem() string {
	name := strconv.Itoa(os.Geteuid())
	if u, err := user.LookupId(name); err == nil {
		name = u.Username
	}
	switch {
	case mountinfo.Mount{Type: f.system.Type}.Strake():
		return "This is a mount of Strake itself. Choose a folder on a disk."
	case f.denied == nil:
		return ""
	case runtime.GOOS == "darwin" && f.Mount == "/" && errors.Is(f.denied, syscall.EROFS):
		return "macOS keeps the top of the system disk read-only. Give a folder in your home folder."
	case runtime.GOOS == "darwin" && errors.Is(f.denied, syscall.EPERM):
		return "macOS does not let the server use it. In System Settings, Privacy & Security, give strake Full Disk Access, and restart the server."
	case errors.Is(f.denied, syscall.EROFS):
		return fmt.Sprintf("It is read-only for the server. Mount it for writing: sudo mount -o remount,rw %s. "+
			"If the server's systemd unit has ProtectSystem= or ProtectHome=, add the folder to ReadWritePaths= there.", quoted(f.Mount))
	case !errors.Is(f.denied, fs.ErrPermission):
		return fmt.Sprintf("It cannot be used: %v.", f.denied)
	case f.system.Network:
		return fmt.Sprintf("The server, which runs as %s, may not write there. "+
			"Allow that on the NAS (NFS treats root as a guest unless told otherwise), or mount the share for that user.", name)
	}
	return fmt.Sprintf("The server, which runs as %s, may not write there. Make a folder for it: sudo install -d -o %[1]s %s", name, quoted(f.path))
}

// quoted quotes a path for a shell, if necessary.
func quoted(path string) string {
	if strings.ContainsFunc(path, func(r rune) bool {
		return r != '/' && r != '-' && r != '.' && r != '_' && !unicode.IsLetter(r) && !unicode.IsDigit(r)
	}) {
		return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
	}
	return path
}
