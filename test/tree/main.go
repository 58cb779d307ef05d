// Command tree prints a line for everything below a directory: all that a file
// system keeps of it but inode numbers and the times that change by themselves.
package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

func main() {
	if err := tree(os.Stdout, os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "tree:", err)
		os.Exit(1)
	}
}

func tree(w io.Writer, root string) error {
	first := map[uint64]string{} // the first name of each file that has several
	return walk(root, func(path string, d fs.DirEntry) error {
		info, err := d.Info()
		if err != nil {
			return err
		}
		st := info.Sys().(*syscall.Stat_t)
		name := strings.TrimPrefix(path[len(root):], "/")
		line := fmt.Sprintf("%q %s %o %d:%d", name, info.Mode().Type(), st.Mode&0o7777, st.Uid, st.Gid)
		if name != "" { // the root changes with what is beside the tree
			line += fmt.Sprintf(" %d.%09d", st.Mtim.Sec, st.Mtim.Nsec)
		}
		switch {
		case info.Mode().IsRegular():
			sum, err := content(path)
			if err != nil {
				return err
			}
			line += fmt.Sprintf(" links=%d size=%d %s", st.Nlink, st.Size, sum)
			if st.Nlink > 1 {
				if first[st.Ino] == "" {
					first[st.Ino] = name
				}
				line += fmt.Sprintf(" is=%q", first[st.Ino])
			}
		case info.Mode()&fs.ModeSymlink != 0:
			to, err := os.Readlink(path)
			if err != nil {
				return err
			}
			line += fmt.Sprintf(" to=%q", to)
		case info.Mode()&fs.ModeDevice != 0:
			line += fmt.Sprintf(" rdev=%d", st.Rdev)
		}
		attrs, err := xattrs(path)
		if err != nil {
			return err
		}
		_, err = fmt.Fprintln(w, line+attrs)
		return err
	})
}

// walk is filepath.WalkDir that also enters the old versions and unfinished uploads of a bucket, which mounts do not list.
func walk(root string, fn func(path string, d fs.DirEntry) error) error {
	hidden := []string{".s3~uploads", ".s3~versions"}
	return filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains(hidden, d.Name()) && path != root:
			return fs.SkipDir
		}
		if err := fn(path, d); err != nil || !d.IsDir() {
			return err
		}
		for _, name := range hidden {
			if info, err := os.Lstat(path + "/" + name); err == nil && info.IsDir() {
				if err := walk(path+"/"+name, fn); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// content is a hash of a file's data. Holes are not read.
func content(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	h := sha256.New()
	for at := int64(0); ; {
		from, err := f.Seek(at, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			return fmt.Sprintf("%x", h.Sum(nil)), nil
		}
		if err != nil {
			return "", err
		}
		to, err := f.Seek(from, unix.SEEK_HOLE)
		if err != nil {
			return "", err
		}
		if err := hashRange(h, f, from, to); err != nil {
			return "", err
		}
		at = to
	}
}

// hashRange hashes each block that holds anything, with its offset, so that it
// does not matter where a hole begins.
func hashRange(h io.Writer, f *os.File, from, to int64) error {
	const block = 4096
	buf, zero := make([]byte, block), make([]byte, block)
	for at := from / block * block; at < to; at += block {
		n, err := f.ReadAt(buf, at)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if !slices.Equal(buf[:n], zero[:n]) {
			fmt.Fprintf(h, "%d:%d:", at, n)
			_, _ = h.Write(buf[:n])
		}
	}
	return nil
}

func xattrs(path string) (string, error) {
	buf := make([]byte, 64<<10)
	n, err := unix.Llistxattr(path, buf)
	if err != nil {
		if errors.Is(err, unix.ENOTSUP) {
			return "", nil
		}
		return "", err
	}
	names := strings.FieldsFunc(string(buf[:n]), func(r rune) bool { return r == 0 })
	slices.Sort(names)
	var b strings.Builder
	for _, name := range names {
		n, err := unix.Lgetxattr(path, name, buf)
		if err != nil {
			return "", err
		}
		fmt.Fprintf(&b, " %s=%q", name, buf[:n])
	}
	return b.String(), nil
}
