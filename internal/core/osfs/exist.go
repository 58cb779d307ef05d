package osfs

import (
	"errors"
	"io/fs"
	"syscall"
)

// Absent reports whether err proves that a file does not exist. An I/O error or a refusal is no such proof (D28).
func Absent(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// MayExist returns false only if name is known to be absent. Use it where a wrong "no" would do the harm.
func MayExist(fsys FS, name string) bool {
	_, err := fsys.Stat(name)
	return !Absent(err)
}

// Exists returns true only if name is known to exist. Use it where a wrong "yes" would do the harm.
func Exists(fsys FS, name string) bool {
	_, err := fsys.Stat(name)
	return err == nil
}
