//go:build linux

package model

import (
	"errors"
	"os"
	"os/exec"

	"golang.org/x/sys/unix"
)

// extract copies the volume, or the snapshot s.name, out of the drives: with the kit if s.how says so, otherwise with the password or key file.
func extract(w *world, s step) error {
	want, args := w.tree, []string{"--no-search"}
	if s.name != "" {
		var ok bool
		if want, ok = w.snapshots[s.name]; !ok {
			return errSkip
		}
		args = append(args, "--snapshot", s.name)
	}
	if s.how == byKit {
		if err := saveKit(w, s); err != nil {
			return err
		}
		args = append(args, w.kitFile())
	} else if w.keyFile != "" {
		args = append(args, "--key-file", w.keyFile)
	} else {
		args = append(args, "--password-file", w.passwordFile())
	}
	if w.kind == bucket && s.how != byKit {
		args = append(args, "--bucket", bucketURL)
	}
	if _, err := prepareLoss(w, nil); err != nil {
		return err
	}
	return checkExtract(w, want, append(args, driveFlags(w.drives())...))
}

// checkExtract runs 'strake extract' on a machine without a data directory, and compares its output with a tree.
func checkExtract(w *world, want tree, args []string) error {
	out := localDir(w.root + "/extracted")
	defer os.RemoveAll(string(out))
	if err := run(exec.Command(w.program, append([]string{"extract", "-V", w.volumeName, "--to", string(out)}, args...)...)); err != nil {
		return err
	}
	if err := compareListings(out, "extract", want); err != nil {
		return err
	}
	return compareTree(out, "extract", "", want)
}

// localDir is a copy of the volume in a directory.
type localDir string

func (localDir) reaches(string) bool             { return true }
func (d localDir) read(p string) ([]byte, error) { return os.ReadFile(string(d) + p) }

func (d localDir) list(dir string) ([]string, error) {
	return walk(dir, func(dir string) (list []entry, err error) {
		entries, err := os.ReadDir(string(d) + dir)
		for _, e := range entries {
			list = append(list, entry{e.Name(), e.IsDir()})
		}
		return list, err
	})
}

func (d localDir) readlink(p string) (string, error) { return os.Readlink(string(d) + p) }

func (d localDir) attributes(p string) (attributes, error) {
	var st unix.Stat_t
	err := unix.Stat(string(d)+p, &st)
	a, value := attributes{mode: st.Mode & 0o7777}, make([]byte, 100)
	for _, name := range xattrNames {
		n, getErr := unix.Getxattr(string(d)+p, name, value)
		if a = a.withXattr(name, string(value[:max(n, 0)])); !errors.Is(getErr, unix.ENODATA) {
			err = errors.Join(err, getErr)
		}
	}
	return a, err
}
