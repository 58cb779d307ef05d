package csi

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"strconv"
	"syscall"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// applyGroup gives the files in a directory to a pod's fsGroup, as kubelet does with fsGroupChangePolicy OnRootMismatch:
// nothing happens if the directory itself is as it should be. That is changed last, so a walk that was broken off is repeated.
func applyGroup(ctx context.Context, dir, group string, log *slog.Logger) error {
	gid, err := strconv.ParseUint(group, 10, 32)
	if err != nil || gid == math.MaxUint32 {
		return fsapi.Errorf(fsapi.Invalid, "volume_mount_group %q is not the number of a group", group)
	}
	w := groupWalk{gid: uint32(gid)}
	if err := w.volume(ctx, dir); err != nil {
		return fsapi.Errorf(fsapi.IO, "give the volume's files to fsGroup %s (with squash = \"root\", set driver.fsGroupPolicy=None in the Helm chart): %w", group, err)
	}
	if w.refused > 0 {
		log.Warn("some files cannot be given to the pod's fsGroup", "group", gid, "files", w.refused)
	}
	return nil
}

// groupWalk changes a tree. Pods may change it meanwhile: os.Root keeps their symlinks from leading out of it.
type groupWalk struct {
	gid     uint32
	refused int // files that may not be changed, such as those under retention
}

func (w *groupWalk) volume(ctx context.Context, dir string) error {
	info, err := os.Stat(dir)
	if err != nil || w.has(info) {
		return err
	}
	if m, err := mountedAt(dir); err != nil || m != nil && m.Flags[0] == "ro" {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	return w.change(ctx, root, ".")
}

// groupMode is the mode with which the group may use a file. New files inherit the group of their directory.
func groupMode(mode fs.FileMode) fs.FileMode {
	switch {
	case mode.IsDir():
		return mode | 0o770 | fs.ModeSetgid
	case mode&fs.ModeSymlink != 0:
		return mode
	}
	return mode | 0o660
}

// has reports whether a file needs no change.
func (w *groupWalk) has(info fs.FileInfo) bool {
	st, ok := info.Sys().(*syscall.Stat_t)
	return ok && st.Gid == w.gid && info.Mode() == groupMode(info.Mode())
}

// change changes a name of a directory, after all below it.
func (w *groupWalk) change(ctx context.Context, dir *os.Root, name string) error {
	info, err := dir.Lstat(name)
	if err == nil && info.IsDir() {
		err = w.below(ctx, dir, name)
	}
	if err != nil || w.has(info) {
		return err
	}
	err = dir.Lchown(name, -1, int(w.gid))
	if err == nil && info.Mode()&fs.ModeSymlink == 0 {
		err = dir.Chmod(name, groupMode(info.Mode()))
	}
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) { // kubelet starts the pod all the same
		w.refused++
		return nil
	}
	return err
}

// below changes all that is in a directory.
func (w *groupWalk) below(ctx context.Context, parent *os.Root, name string) error {
	dir, err := parent.OpenRoot(name)
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }()
	f, err := dir.Open(".")
	if err != nil {
		return err
	}
	names, err := f.Readdirnames(0)
	_ = f.Close()
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := w.change(ctx, dir, name); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ESTALE) {
			return err
		}
	}
	return nil
}
