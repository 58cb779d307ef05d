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

// applyGroupAttribute is the volume attribute that lets an fsGroup change the files of a volume with a path.
const applyGroupAttribute = "applyFSGroup"

// keepsGroups reports whether a volume is a directory that existed before. Its files belong to people outside the cluster, and
// nothing could bring back their groups and modes.
func keepsGroups(attributes map[string]string) bool {
	apply, _ := strconv.ParseBool(attributes[applyGroupAttribute])
	return attributes["path"] != "" && !apply
}

var errHasFiles = errors.New("the directory is not empty")

// applyGroup applies a pod's fsGroup to the tree at dir, as kubelet does with fsGroupChangePolicy
// OnRootMismatch: it does nothing if the root already has the right group and mode. The root is changed last,
// so an interrupted walk is repeated. With onlyIfEmpty, it leaves a tree that has files as it is.
func applyGroup(ctx context.Context, dir, group string, onlyIfEmpty bool, log *slog.Logger) error {
	gid, err := strconv.ParseUint(group, 10, 32)
	if err != nil || gid == math.MaxUint32 {
		return fsapi.Errorf(fsapi.Invalid, "volume_mount_group %q is not the number of a group", group)
	}
	w := groupWalk{gid: uint32(gid), onlyIfEmpty: onlyIfEmpty}
	if err := w.run(ctx, dir); errors.Is(err, errHasFiles) {
		log.Warn("the pod's fsGroup is not applied to existing files. If the pod cannot use them, give it their group in "+
			"supplementalGroups, or set the volume attribute "+applyGroupAttribute+`: "true"`, "group", gid)
	} else if err != nil {
		return fsapi.Errorf(fsapi.IO, "give the volume's files to fsGroup %s (with squash = \"root\", "+
			"set driver.fsGroupPolicy=None in the Helm chart): %w", group, err)
	}
	if w.refused > 0 {
		log.Warn("some files cannot be given to the pod's fsGroup", "group", gid, "files", w.refused)
	}
	return nil
}

// groupWalk sets the group and mode throughout a tree. Pods may modify the tree concurrently, so it uses
// os.Root, which keeps their symlinks from escaping.
type groupWalk struct {
	gid         uint32
	onlyIfEmpty bool // return errHasFiles instead of changing them
	refused     int  // files that may not be changed, such as those under retention
}

func (w *groupWalk) run(ctx context.Context, dir string) error {
	info, err := os.Stat(dir)
	if err != nil || w.matches(info) {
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
	return w.apply(ctx, root, ".")
}

// groupMode adds group and owner access to mode. Directories get setgid, so that new files inherit the group.
func groupMode(mode fs.FileMode) fs.FileMode {
	switch {
	case mode.IsDir():
		return mode | 0o770 | fs.ModeSetgid
	case mode&fs.ModeSymlink != 0:
		return mode
	}
	return mode | 0o660
}

// matches reports whether a file already has the right group and mode.
func (w *groupWalk) matches(info fs.FileInfo) bool {
	st, ok := info.Sys().(*syscall.Stat_t)
	return ok && st.Gid == w.gid && info.Mode() == groupMode(info.Mode())
}

// apply updates one entry of dir, after its descendants.
func (w *groupWalk) apply(ctx context.Context, dir *os.Root, name string) error {
	info, err := dir.Lstat(name)
	if err == nil && info.IsDir() {
		err = w.applyToChildren(ctx, dir, name)
	}
	if err != nil || w.matches(info) {
		return err
	}
	err = dir.Lchown(name, -1, int(w.gid))
	if err == nil && info.Mode()&fs.ModeSymlink == 0 {
		err = dir.Chmod(name, groupMode(info.Mode()))
	}
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) { // kubelet also tolerates these
		w.refused++
		return nil
	}
	return err
}

// applyToChildren calls apply for each entry of a directory, ignoring entries that vanish meanwhile.
func (w *groupWalk) applyToChildren(ctx context.Context, parent *os.Root, name string) error {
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
	if w.onlyIfEmpty && len(names) > 0 {
		return errHasFiles
	}
	for _, name := range names {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := w.apply(ctx, dir, name); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ESTALE) {
			return err
		}
	}
	return nil
}
