package extract

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// The staging directory, and the endings of the names in it. Each name begins with the id of a file.
const (
	stagingName = fsapi.TempPrefix + "extract"

	partSuffix   = ".part"   // the file, until it is complete
	offsetSuffix = ".offset" // the offset up to which the part is durable, in decimal with a newline
	linkSuffix   = ".link"   // a hard link to a complete file, for its further names
	tempSuffix   = ".temp"   // a further name, before it is moved to its path
)

// staging is the private directory in which files are assembled. Safe for concurrent use.
type staging struct {
	fd   int
	id   fileID
	path string

	// Properties of the file system.
	foldsCase bool
	timeError time.Duration // by how much it may round a modification time
}

func openStaging(root int, rootPath string) (_ *staging, err error) {
	s := &staging{path: filepath.Join(rootPath, stagingName)}
	if errors.Is(unix.Flock(root, unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK) { // not every file system has locks
		return nil, fsapi.Errorf(fsapi.Busy, "another 'strake extract' is writing to %s: wait for it, or name another directory with --to", rootPath)
	}
	if err = retry(func() error { return unix.Mkdirat(root, stagingName, 0o700) }); err == nil || errors.Is(err, unix.EEXIST) {
		s.fd, err = openDirAt(root, stagingName)
	}
	if err != nil {
		return nil, fmt.Errorf("create %s: %w", s.path, err)
	}
	dropInheritedACLs(s.fd)
	if err = s.probe(); err == nil {
		err = s.prune(true)
	}
	if err != nil {
		closeDir(s.fd)
		return nil, fmt.Errorf("prepare %s: %w", s.path, err)
	}
	return s, nil
}

// probe measures the file system's timestamp precision and case sensitivity, and checks that this user owns the
// staging directory.
func (s *staging) probe() error {
	const name = "probe" + tempSuffix
	if err := s.create(name, 0); err != nil {
		return err
	}
	defer s.remove(name)
	odd := time.Unix(1_000_000_001, 999_999_999)
	terr := setTimes(s.fd, name, odd, odd)
	file, ferr := lstatAt(s.fd, name)
	self, derr := lstatAt(s.fd, ".")
	if err := cmp.Or(ferr, derr); err != nil {
		return err
	}
	if file.Uid != self.Uid {
		return errors.New("it belongs to another user: remove it")
	}
	if off := odd.Sub(time.Unix(file.Mtim.Unix())).Abs(); terr == nil && off < 2*time.Second {
		s.timeError = off
	}
	_, err := lstatAt(s.fd, strings.ToUpper(name))
	s.id, s.foldsCase = idOf(&self), err == nil
	return nil
}

// prune removes the staged files. keepPartial spares those that can be resumed.
func (s *staging) prune(keepPartial bool) error {
	return eachName(s.fd, func(name string) {
		switch suffix := path.Ext(name); suffix {
		case partSuffix, offsetSuffix:
			if !keepPartial || !s.has(strings.TrimSuffix(name, suffix)+offsetSuffix) {
				s.remove(name)
			}
		case linkSuffix, tempSuffix:
			s.remove(name)
		}
	})
}

func (s *staging) close(root int, keepPartial bool) error {
	err := s.prune(keepPartial)
	closeDir(s.fd)
	_ = unix.Unlinkat(root, stagingName, unix.AT_REMOVEDIR) // it stays unless it is empty
	return err
}

func (s *staging) has(name string) bool {
	_, err := lstatAt(s.fd, name)
	return err == nil
}

// remove ignores errors: if the name stays, creating it again fails.
func (s *staging) remove(name string) {
	_ = retry(func() error { return unix.Unlinkat(s.fd, name, 0) })
}

// with opens a staged file for fn.
func (s *staging) with(name string, flags int, fn func(*os.File) error) error {
	f, err := openAt(s.fd, name, flags)
	if err != nil {
		return err
	}
	return cmp.Or(fn(f), f.Close())
}

const createFlags = unix.O_WRONLY | unix.O_CREAT | unix.O_EXCL

// create replaces name with an empty sparse file of the given size.
func (s *staging) create(name string, size int64) error {
	s.remove(name)
	return s.with(name, createFlags, func(f *os.File) error { return f.Truncate(size) })
}

// resumeOffset returns up to which byte an earlier run has written the part of a file; 0 if none has.
func (s *staging) resumeOffset(id string, size int64) (off int64) {
	var text []byte
	err := s.with(id+offsetSuffix, unix.O_RDONLY, func(f *os.File) (err error) {
		text, err = io.ReadAll(io.LimitReader(f, 32))
		return err
	})
	digits, whole := strings.CutSuffix(string(text), "\n")
	if err != nil || !whole {
		return 0
	}
	off, err = strconv.ParseInt(digits, 10, 64)
	if st, serr := lstatAt(s.fd, id+partSuffix); err != nil || serr != nil || st.Size != size || off < 0 || off > size {
		return 0
	}
	return off
}

// checkpoint syncs the part of a file, and then records that it is complete up to an offset.
func (s *staging) checkpoint(id string, off int64) error {
	if err := s.with(id+partSuffix, unix.O_WRONLY, (*os.File).Sync); err != nil {
		return err
	}
	err := s.with(id+tempSuffix, createFlags, func(f *os.File) error {
		_, err := fmt.Fprintln(f, off)
		return cmp.Or(err, f.Sync())
	})
	if err != nil {
		return err
	}
	return s.move(id+tempSuffix, slot{dir: s.fd, name: id + offsetSuffix})
}

// move renames a staged file. It replaces what is there.
func (s *staging) move(name string, to slot) error {
	return retry(func() error { return unix.Renameat(s.fd, name, to.dir, to.name) })
}

// link gives a file a further name in the staging directory.
func (s *staging) link(from slot, name string) error {
	return retry(func() error { return unix.Linkat(from.dir, from.name, s.fd, name, 0) })
}

// equals reports whether a staged file has the content of a regular file of the same size.
func (s *staging) equals(name string, other slot) (same bool, err error) {
	theirs, err := openAt(other.dir, other.name, unix.O_RDONLY)
	if err != nil {
		return false, err
	}
	defer theirs.Close()
	var device io.ReaderAt = theirs // the page cache would hide damage; osfs opens only by name
	if f, err := (osfs.OS{}).OpenFile(fmt.Sprint("/dev/fd/", theirs.Fd()), os.O_RDONLY|unix.O_NONBLOCK|osfs.NoCache, 0); err == nil {
		defer f.Close()
		device = f
	}
	size := other.existing.Size
	a, b := make([]byte, min(size, 1<<20)), make([]byte, min(size, 1<<20))
	err = s.with(name, unix.O_RDONLY, func(ours *os.File) error {
		for off := int64(0); ; off += int64(len(a)) {
			if off = min(nextData(ours, off, size), nextData(theirs, off, size)); off >= size {
				same = true
				return nil
			}
			n := min(int64(len(a)), size-off)
			_, aerr := ours.ReadAt(a[:n], off)
			_, berr := device.ReadAt(b[:n], off)
			if err := cmp.Or(aerr, berr); err != nil || !bytes.Equal(a[:n], b[:n]) {
				return err
			}
		}
	})
	return same, err
}

// nextData skips the hole at an offset, if the file system knows of one.
func nextData(f *os.File, off, size int64) int64 {
	next, err := f.Seek(off, unix.SEEK_DATA)
	switch {
	case err == nil:
		return next
	case errors.Is(err, unix.ENXIO):
		return size
	}
	return off
}
