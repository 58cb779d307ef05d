package csi

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/client/fusemount"
	"github.com/strakefs/strake/internal/client/kernelmount"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
)

// sameTree reports whether two mounts expose the same directory. All NFSv3 mounts of one server share a
// superblock, so only their sources differ.
func sameTree(m, o *mountinfo.Mount) bool {
	return m.Dev == o.Dev && m.Root == o.Root && m.Source == o.Source
}

// mountedAt returns the topmost mount at path, or nil if path is not a mount point.
func mountedAt(path string) (*mountinfo.Mount, error) {
	if parent, err := filepath.EvalSymlinks(filepath.Dir(path)); err == nil {
		path = filepath.Join(parent, filepath.Base(path))
	}
	list, err := mountinfo.Read("self")
	if top, ok := mountinfo.At(list, path); ok {
		return &top, nil
	}
	return nil, err
}

// mountFlags lists the options that mount(2) takes as flags rather than in its data argument. A bind mount has
// no other options.
var mountFlags = map[string]struct {
	set, clear uintptr
}{
	"ro": {syscall.MS_RDONLY, 0}, "rw": {0, syscall.MS_RDONLY}, "sync": {syscall.MS_SYNCHRONOUS, 0}, "dirsync": {syscall.MS_DIRSYNC, 0},
	"nosuid": {syscall.MS_NOSUID, 0}, "suid": {0, syscall.MS_NOSUID}, "nodev": {syscall.MS_NODEV, 0}, "dev": {0, syscall.MS_NODEV},
	"noexec": {syscall.MS_NOEXEC, 0}, "exec": {0, syscall.MS_NOEXEC}, "noatime": {syscall.MS_NOATIME, 0}, "atime": {0, syscall.MS_NOATIME},
	"nodiratime": {syscall.MS_NODIRATIME, 0}, "relatime": {syscall.MS_RELATIME, 0}, "strictatime": {syscall.MS_STRICTATIME, 0},
	"defaults": {},
}

// parseMountOptions splits options in the syntax of mount(8) into the flags and data arguments of mount(2).
func parseMountOptions(options string) (flags uintptr, text string) {
	var rest []string
	for o := range strings.SplitSeq(options, ",") {
		w, ok := mountFlags[o]
		flags = flags&^w.clear | w.set
		if !ok && o != "" {
			rest = append(rest, o)
		}
	}
	return flags, strings.Join(rest, ",")
}

// dialTimeout limits connecting to a server. The driver dials before it mounts, because the kernel would wait
// minutes for an unreachable server.
const dialTimeout = 10 * time.Second

// mountKernel mounts an export with the kernel's NFS or 9P client. It calls mount(2) directly, because the
// container has no mount helpers.
func mountKernel(ctx context.Context, t kernelmount.Target, log *slog.Logger) error {
	dial, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	c, err := new(net.Dialer).DialContext(dial, "tcp", net.JoinHostPort(t.Host, strconv.Itoa(t.Port)))
	if err != nil {
		return fsapi.Errorf(fsapi.IO, "no %s server answers: %w", t.Via, err)
	}
	address, _, _ := net.SplitHostPort(c.RemoteAddr().String()) // a TCP address always has a port
	_ = c.Close()
	t.Apart = true
	plan, err := kernelmount.This().Plan(ctx, t)
	if err != nil {
		return err
	}
	err = plan.Try(ctx, func(p kernelmount.Plan) error { return mountPlan(ctx, t, p, address) })
	if plan.Refusal != nil {
		log.Info("mounted a volume with NFS version 3, as version 4 failed", "err", plan.Refusal)
	}
	return mountError(err, t)
}

// mountPlan makes one attempt at the server's address, and returns the error of mount(2).
func mountPlan(ctx context.Context, t kernelmount.Target, plan kernelmount.Plan, address string) error {
	options := plan.Options
	// The plan adds nolock if it finds no statd program, as in any container. The host may still run one.
	impliedNolock := strings.Contains(options, ",nolock") && !strings.Contains(t.Options, "lock")
	if t.Locks && impliedNolock && hasStatd(ctx, "127.0.0.1:111") {
		options = strings.Replace(options, ",nolock", "", 1)
	}
	flags, text := parseMountOptions(options)
	if t.Via == kernelmount.NFS && !strings.Contains(text, ",addr=") {
		text += ",addr=" + address
	}
	err := syscall.Mount(plan.Source, t.Dir, t.Via, flags, text)
	if t.Via == kernelmount.NineP && (errors.Is(err, syscall.EPROTONOSUPPORT) || errors.Is(err, syscall.EINVAL)) {
		_ = exec.CommandContext(ctx, "modprobe", "9pnet_fd").Run() // older kernels do not load it by themselves
		err = syscall.Mount(plan.Source, t.Dir, t.Via, flags, text)
	}
	return err
}

// mountError translates an error of mount(2) into one that names the next step.
func mountError(err error, t kernelmount.Target) error {
	where := t.Path + " of " + t.Host
	switch {
	case err == nil:
		return nil
	case errors.Is(err, syscall.ENODEV):
		return fsapi.Errorf(fsapi.NotSupported, "the kernel of this node has no %s client: "+
			"install the package with all modules of its kernel, or choose another protocol in the storage class", t.Via)
	case errors.Is(err, syscall.EPROTONOSUPPORT) && t.Via == kernelmount.NFS:
		return fsapi.Errorf(fsapi.NotSupported, "mount %s: %s (mountOptions in the storage class)", where, kernelmount.VersionHint)
	case errors.Is(err, syscall.EPROTONOSUPPORT):
		return fsapi.Errorf(fsapi.NotSupported, "the kernel of this node lacks a part of its %s client: "+
			"run `modprobe 9pnet_fd` there at each start", t.Via)
	case errors.Is(err, syscall.ENOENT):
		return fsapi.Errorf(fsapi.NotExist, "there is no %s", where)
	case errors.Is(err, syscall.EACCES), errors.Is(err, syscall.EPERM):
		return fsapi.Errorf(fsapi.Access, "this node may not mount %s: an [[export]] of the server must name it; "+
			"the server's log says why it refuses", where)
	case errors.Is(err, syscall.EINVAL):
		return fsapi.Errorf(fsapi.Invalid, "the kernel refuses the mount options of %s: "+
			"its log says which (mountOptions in the storage class)", where)
	}
	return fsapi.Errorf(fsapi.IO, "mount %s: %w", where, err)
}

// bind bind-mounts a directory or device on to. An existing mount there is assumed to be from an earlier call.
// It is made read-only if necessary, but never writable: that returns fsapi.Exist.
func bind(from, to string, readOnly bool) error {
	existing, err := mountedAt(to)
	if err != nil {
		return err
	}
	if existing == nil {
		if err := makeTarget(from, to); err != nil {
			return err
		}
		if err := bindIsolated(from, to, readOnly); err != nil {
			return fsapi.Errorf(fsapi.IO, "mount %s: %w", to, err)
		}
		if existing, err = mountedAt(to); err != nil || existing == nil {
			return fsapi.Errorf(fsapi.IO, "%s is missing from the mount table after mounting: %w", to, err)
		}
	}
	if (existing.Flags[0] == "ro") == readOnly {
		return nil
	}
	if !readOnly {
		return fsapi.Errorf(fsapi.Exist, "%s is mounted already, for reading only", to)
	}
	flags, _ := parseMountOptions(strings.Join(existing.Flags, ",")) // a remount clears the flags that it omits
	if err := syscall.Mount("", to, "", syscall.MS_BIND|syscall.MS_REMOUNT|syscall.MS_RDONLY|flags, ""); err != nil {
		return fsapi.Errorf(fsapi.IO, "make %s read-only: %w", to, err)
	}
	return nil
}

// bindIsolated makes a bind mount that shares no peer group with the mounts of other pods. It sets read-only
// before attaching, because a later remount would not propagate to the host. On Linux before 5.12, which can do
// neither, it makes a plain bind mount.
func bindIsolated(from, to string, readOnly bool) error {
	var flags []string
	if readOnly {
		flags = []string{"ro"}
	}
	tree, err := fusemount.Clone(from, flags...)
	if errors.Is(err, syscall.ENOSYS) {
		return syscall.Mount(from, to, "", syscall.MS_BIND, "")
	}
	if err != nil {
		return err
	}
	defer tree.Close()
	return tree.Attach(to)
}

// makeTarget creates the mount point: a file if from is a device, and otherwise a directory.
func makeTarget(from, to string) error {
	if !strings.HasPrefix(from, "/dev/") {
		return os.MkdirAll(to, 0o750)
	}
	if err := os.MkdirAll(filepath.Dir(to), 0o750); err != nil {
		return err
	}
	f, err := os.OpenFile(to, os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	return f.Close()
}

// unmount removes every mount that is stacked on path.
func unmount(path string) error {
	for {
		m, err := mountedAt(path)
		if err != nil || m == nil {
			return err
		}
		const noFollow = 8 // UMOUNT_NOFOLLOW
		err = syscall.Unmount(path, noFollow)
		if errors.Is(err, syscall.EBUSY) && isDeadMount(new(fusemount.Probe), path) { // a dead mount has nothing to flush
			err = syscall.Unmount(path, noFollow|syscall.MNT_DETACH)
		}
		if errors.Is(err, syscall.EBUSY) {
			return fsapi.Errorf(fsapi.Busy, "%s is in use", path)
		}
		if err != nil {
			return fsapi.Errorf(fsapi.IO, "unmount %s: %w", path, err)
		}
	}
}

// removeTarget removes a mount point. It fails on a directory that is not empty.
func removeTarget(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fsapi.Errorf(fsapi.IO, "remove the mount point: %w", err)
	}
	return nil
}
