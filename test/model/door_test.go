//go:build linux

package model

import (
	"errors"
	"io/fs"
	"strings"
	"syscall"

	public "github.com/strakefs/strake/client"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/netfs"
)

// door is a client of one protocol. Paths are absolute in the volume. What else a door can do is
// in the interfaces below, and the generator picks among the doors that can.
type door interface {
	// reaches reports whether the door can address a path.
	reaches(p string) bool
	read(p string) ([]byte, error)
}

// newDoors returns the clients of a volume. Use them only while it is the current one.
func newDoors(w *world, v *volume) map[string]door {
	root := v.prefix("/")
	doors := map[string]door{
		"rest":   restDoor{w},
		"cli":    cliDoor{w},
		"s3":     s3Door{w},
		"webdav": davDoor{w},
		"nfs":    netDoor{netfs.NFS{Export: w.export("2049", root)}, root},
		"9p":     newNinepDoor(w, root),
	}
	mounts := []string{"mount1", "remote1"}
	if v.volumeName == mainVolume || v.volumeName == w.primary {
		doors["nfs4"], doors["nbd"] = newNFS4Door(w, root), nbdDoor{w}
		mounts = append(mounts, "mount2", "remote2")
	}
	for _, name := range mounts {
		doors[name] = &mount{w: w, volume: v.volumeName, name: name + v.prefix("-"), remote: strings.HasPrefix(name, "remote")}
	}
	return doors
}

type (
	// lister returns the paths of all files below a directory, in any order.
	lister interface {
		list(dir string) ([]string, error)
	}
	// putter replaces a file by a new one, durably and in one step.
	putter interface {
		put(p string, data []byte) error
	}
	// creator opens a file with O_CREAT and O_TRUNC, and writes it.
	creator interface {
		create(p string, data []byte, sync bool) error
	}
	patcher interface {
		patch(p string, off int, data []byte, sync bool) error
	}
	truncater interface {
		truncate(p string, size int) error
	}
	remover interface{ remove(p string) error }
	renamer interface{ rename(from, to string) error }
	linker  interface{ link(from, to string) error }
	// copier makes a new file that shares the content of another.
	copier interface{ copy(from, to string) error }
	opener interface {
		open(p string) (handle, error)
	}
	attributeReader interface {
		attributes(p string) (attributes, error)
	}
	chmodder interface {
		chmod(p string, mode uint32) error
	}
	// xattrSetter removes the attribute if value is empty.
	xattrSetter interface {
		setXattr(p, name, value string) error
	}
	symlinker  interface{ symlink(target, p string) error }
	linkReader interface {
		readlink(p string) (string, error)
	}
)

// handle is a file that is open for reading and writing.
type handle interface {
	// tryLock takes a write lock of the whole file, unless another has it.
	tryLock() (bool, error)
	unlock() error
	// size is where lseek(SEEK_END) gets to.
	size() (int, error)
	// readAt is short at the end of the file.
	readAt(off, n int) ([]byte, error)
	writeAt(off int, data []byte) error
	Close() error
}

func can[Ability any](d door) bool {
	_, ok := d.(Ability)
	return ok
}

// entry is a name in a directory.
type entry struct {
	name string
	dir  bool
}

// walk lists the files below dir. It leaves out what S3 keeps for itself.
func walk(dir string, readDir func(string) ([]entry, error)) (files []string, err error) {
	entries, err := readDir(dir)
	for _, e := range entries {
		switch p := dir + "/" + e.name; {
		case e.name == "." || e.name == ".." || strings.HasPrefix(e.name, ".s3~"):
		case e.dir:
			more, moreErr := walk(p, readDir)
			files, err = append(files, more...), errors.Join(err, moreErr)
		default:
			files = append(files, p)
		}
	}
	return files, err
}

// Doors return an errno, a kind of fsapi, or for streamed answers and commands only text.

func isMissing(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, fsapi.NotExist)
}

func isRetained(err error) bool {
	return errors.Is(err, fs.ErrPermission) || errors.Is(err, fsapi.Immutable) || says(err, "retention")
}

func isOverQuota(err error) bool {
	return errors.Is(err, syscall.EDQUOT) || errors.Is(err, fsapi.Quota) || errors.Is(err, public.ErrQuota) || says(err, "may hold") || says(err, "its quota")
}

func isFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, fsapi.NoSpace) || errors.Is(err, public.ErrNoSpace)
}

func says(err error, words string) bool {
	var text streamError
	return errors.As(err, &text) && strings.Contains(string(text), words)
}

// isRetryable reports whether an HTTP door has answered 503, or NFSv3 JUKEBOX, as it does while a delegation is recalled.
func isRetryable(err error) bool {
	return errors.Is(err, fsapi.CodeOutage) || errors.Is(err, public.ErrUnavailable) || errors.Is(err, netfs.ErrJukebox)
}
