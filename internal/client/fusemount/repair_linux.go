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

// Repair puts living mounts in the place of those whose process has exited: first here, and so on the machine, then in
// containers. It waits for the server. Tend calls it, too.
func (m *Mounter) Repair(ctx context.Context) error {
	m.repairing.Lock()
	defer m.repairing.Unlock()
	var errs []error
	for _, stack := range m.sharedStacks() {
		// Earlier releases left living mounts on dead ones, which all go when one of them is unmounted.
		if top := stack[0]; len(stack) > 1 || !m.probe.Alive(top.At) {
			errs = append(errs, m.report("self", top, m.replace(ctx, top, swap)))
		}
	}
	peers := map[string]bool{}
	for _, stack := range m.sharedStacks() {
		peers[stack[0].Shared] = true
	}
	delete(peers, "")
	errs = append(errs, m.repairIn(ctx, Tenant{"self", mountinfo.Table("self")}, peers))
	for _, t := range Tenants() {
		errs = append(errs, m.repairIn(ctx, t, peers))
	}
	return errors.Join(errs...)
}

// sharedStacks are the mounts of our volumes in directories that this namespace may share with others, such as kubelet's: for
// each place, the uppermost first.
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

// swap makes the mount at from the only one at the place of another. The bare directory never shows: a container that started
// at that moment would write to the machine's disk. Where no mount can go beneath, it goes on top.
func swap(from string, to mountinfo.Mount) error {
	depth := func() int {
		stack, _ := mountinfo.Stack(mountinfo.Table("self"), to.At)
		return len(stack)
	}
	before := depth()
	if before == 0 { // its user has left meanwhile
		return nil
	}
	if err := tuck(from, to); err != nil || depth() <= before { // as in a user namespace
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

// repairIn puts living mounts on top of the dead ones of a namespace, but for those of some peer groups, which swap reaches.
func (m *Mounter) repairIn(ctx context.Context, t Tenant, peers map[string]bool) error {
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

// report logs what came of the repair of a mount. It returns an error if another attempt may help.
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

// replace calls put with a living path of what a mount showed.
func (m *Mounter) replace(ctx context.Context, o mountinfo.Mount, put func(from string, to mountinfo.Mount) error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	name, err := url.PathUnescape(strings.TrimSuffix(strings.TrimPrefix(o.Source, m.o.Name+":"), theDefault))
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
	return put(held(root), o)
}

// openRoot opens the directory or file that a mount showed, in its volume. It follows no symlink: a container could have put
// one there that leads to the files of another.
func openRoot(volume string, o mountinfo.Mount) (*os.File, error) {
	top, err := os.OpenFile(volume, unix.O_PATH, 0)
	if err != nil {
		return nil, err
	}
	defer top.Close()
	name := strings.TrimSuffix(o.Root, "//deleted") // the kernel also says so of a name that a dead process did not confirm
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
