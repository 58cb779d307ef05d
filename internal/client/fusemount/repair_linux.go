package fusemount

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
)

// Repair replaces dead mounts with working ones: first in this namespace, from which they propagate to the host,
// and then in containers. It blocks while the server is unreachable. Tend calls it when it finds a dead mount.
func (m *Mounter) Repair(ctx context.Context) error {
	m.repairMu.Lock()
	defer m.repairMu.Unlock()
	var errs []error
	for _, stack := range m.sharedStacks() {
		// Earlier releases stacked working mounts on dead ones, where one unmount removes them from all peers.
		// Replace such stacks too.
		if top := stack[0]; len(stack) > 1 || !m.probe.Alive(top.At) {
			errs = append(errs, m.report("self", top, m.replace(ctx, top, swap)))
		}
	}
	peers := map[string]bool{}
	for _, stack := range m.sharedStacks() {
		peers[stack[0].Shared] = true
	}
	delete(peers, "")
	errs = append(errs, m.repairIn(ctx, mountinfo.Namespace{PID: "self", Table: mountinfo.Table("self")}, peers))
	for _, t := range mountinfo.Others() {
		errs = append(errs, m.repairIn(ctx, t, peers))
	}
	return errors.Join(errs...)
}

// sharedStacks returns this Mounter's bind mounts whose parent mount has shared propagation, as kubelet's
// directory does. Each stack lists the mounts at one mount point, topmost first.
func (m *Mounter) sharedStacks() (stacks [][]mountinfo.Mount) {
	table, seen := mountinfo.Table("self"), map[string]bool{}
	foreign := func(o mountinfo.Mount) bool { return !m.Has(o) }
	for _, o := range table {
		if !m.Has(o) || m.Keeps(o.At) || seen[o.At] {
			continue
		}
		seen[o.At] = true
		stack, parent := mountinfo.Stack(table, o.At)
		if len(stack) > 0 && parent.Shared != "" && foreign(parent) && !slices.ContainsFunc(stack, foreign) {
			stacks = append(stacks, stack)
		}
	}
	return stacks
}

// swap replaces all mounts at to.At with a bind mount of from. It never exposes the underlying directory, because
// a container that started at that moment would write to the host's disk. If the new mount cannot be inserted
// beneath the old ones, swap puts it on top.
func swap(from string, to mountinfo.Mount) error {
	depth := func() int {
		stack, _ := mountinfo.Stack(mountinfo.Table("self"), to.At)
		return len(stack)
	}
	before := depth()
	if before == 0 { // unmounted in the meantime
		return nil
	}
	if err := mountBeneath(from, to); err != nil || depth() <= before { // no propagation, as in a user namespace
		if depth() == 0 || new(Probe).Alive(to.At) {
			return nil
		}
		return Graft("self", from, to)
	}
	for depth() > 1 {
		if err := unix.Unmount(to.At, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil {
			return os.NewSyscallError("umount", err)
		}
	}
	return nil
}

// repairIn stacks working mounts on the dead ones in a namespace. It skips members of the peer groups in peers,
// which swap has reached by propagation.
func (m *Mounter) repairIn(ctx context.Context, t mountinfo.Namespace, peers map[string]bool) error {
	var errs []error
	graft := func(from string, to mountinfo.Mount) error { return Graft(t.PID, from, to) }
	for _, o := range t.Table {
		if !m.Has(o) || m.Keeps(o.At) || peers[o.Shared] {
			continue
		}
		if top, _ := mountinfo.At(t.Table, o.At); top.ID != o.ID || m.probe.Alive(filepath.Join("/proc", t.PID, "root", o.At)) {
			continue
		}
		inner := func(in mountinfo.Mount) bool { return strings.HasPrefix(in.At, strings.TrimSuffix(o.At, "/")+"/") }
		if i := slices.IndexFunc(t.Table, inner); i >= 0 {
			m.o.Log.Warn("a container has lost a volume, and has other mounts within: start it again", "process", t.PID, "dir", o.At, "within", t.Table[i].At)
			continue
		}
		errs = append(errs, m.report(t.PID, o, m.replace(ctx, o, graft)))
	}
	return errors.Join(errs...)
}

// report logs the outcome of one repair. It returns an error only if a retry may succeed.
func (m *Mounter) report(pid string, o mountinfo.Mount, err error) error {
	switch {
	case errors.Is(err, fsapi.NotExist):
		m.o.Log.Warn("a container has lost a volume whose directory is gone", "process", pid, "dir", o.At, "err", err)
	case err != nil:
		return fmt.Errorf("%s of process %s: %w", o.At, pid, err)
	default:
		m.o.Log.Info("remounted a volume whose process had exited. Programs that had files open must be restarted", "dir", o.At, "process", pid)
	}
	return nil
}

// replace remounts the volume behind the dead mount o, and calls put with a path to o's root in the new mount.
func (m *Mounter) replace(ctx context.Context, o mountinfo.Mount, put func(from string, to mountinfo.Mount) error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	name, err := m.volumeName(o.Source)
	if err != nil {
		return err
	}
	from, err := m.volume(ctx, name)
	if err != nil {
		return err
	}
	root, err := openRoot(from, o)
	if err != nil {
		return err
	}
	defer root.Close()
	return put(fdPath(root), o)
}

// volumeName returns the volume that the source of one of this Mounter's mounts names.
func (m *Mounter) volumeName(source string) (string, error) {
	return url.PathUnescape(strings.TrimSuffix(strings.TrimPrefix(source, m.o.Name+":"), defaultVolumeDir))
}

// openRoot opens the root of the bind mount o, a directory or file, below the mount point volume. It follows no
// symlinks, since a container could have planted one that leads to another container's files.
func openRoot(volume string, o mountinfo.Mount) (*os.File, error) {
	top, err := os.OpenFile(volume, unix.O_PATH, 0)
	if err != nil {
		return nil, err
	}
	defer top.Close()
	name := strings.TrimSuffix(o.Root, "//deleted") // the kernel also adds this suffix when a dead mount fails to revalidate a name
	how := unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS | unix.RESOLVE_BENEATH}
	fd, err := unix.Openat2(int(top.Fd()), path.Join(".", name), &how)
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP) {
		return nil, fsapi.Errorf(fsapi.NotExist, "there is no %s in the Strake volume: %w", name, err)
	}
	if err != nil {
		return nil, os.NewSyscallError("openat2", err)
	}
	return os.NewFile(uintptr(fd), name), nil
}
