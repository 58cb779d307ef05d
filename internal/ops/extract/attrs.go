package extract

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	accessACL  = "system.posix_acl_access"
	defaultACL = "system.posix_acl_default"
)

// dropInheritedACLs removes the ACLs that a new directory has inherited from the destination. They could grant
// access to the extracted files that the originals did not.
func dropInheritedACLs(dir int) {
	_ = unix.Fremovexattr(dir, accessACL) // most directories have none
	_ = unix.Fremovexattr(dir, defaultACL)
}

func typeBits(t fsapi.FileType) uint32 {
	switch t {
	case fsapi.TypeDirectory:
		return unix.S_IFDIR
	case fsapi.TypeSymlink:
		return unix.S_IFLNK
	case fsapi.TypeCharDev:
		return unix.S_IFCHR
	case fsapi.TypeBlockDev:
		return unix.S_IFBLK
	case fsapi.TypeFIFO:
		return unix.S_IFIFO
	case fsapi.TypeSocket:
		return unix.S_IFSOCK
	}
	return unix.S_IFREG
}

func setTimes(dir int, name string, atime, mtime time.Time) error {
	a, aerr := unix.TimeToTimespec(atime)
	m, merr := unix.TimeToTimespec(mtime)
	if err := cmp.Or(aerr, merr); err != nil {
		return err
	}
	return retry(func() error { return unix.UtimesNanoAt(dir, name, []unix.Timespec{a, m}, unix.AT_SYMLINK_NOFOLLOW) })
}

// attrTarget is a local file or directory whose attributes are to be restored.
type attrTarget struct {
	dir      int
	name     string
	chmod    func(mode uint32) error
	setxattr func(name string, value []byte) error
}

func dirTarget(fd int) attrTarget {
	return attrTarget{
		dir: fd, name: ".",
		chmod:    func(mode uint32) error { return unix.Fchmod(fd, mode) },
		setxattr: func(name string, value []byte) error { return unix.Fsetxattr(fd, name, value, 0) },
	}
}

func (s *staging) target(file string) attrTarget {
	return attrTarget{
		dir: s.fd, name: file,
		chmod: func(mode uint32) error { return unix.Fchmodat(s.fd, file, mode, 0) },
		setxattr: func(name string, value []byte) error {
			return unix.Lsetxattr(s.pathOf(file), name, value, 0)
		},
	}
}

// apply sets as many attributes as it can. The owner comes first, since chown clears set-id bits and
// capabilities. ACL and mode come last, since they may take this user's access away.
func (t attrTarget) apply(in *inode) error {
	var errs []error
	try := func(what string, call func() error) bool {
		err := retry(call)
		if err != nil {
			errs = append(errs, fmt.Errorf("cannot set %s: %w", what, err))
		}
		return err == nil
	}
	mode := in.Mode
	chown := func() error { return unix.Fchownat(t.dir, t.name, int(in.Uid), int(in.Gid), unix.AT_SYMLINK_NOFOLLOW) }
	var owned bool
	if user := os.Geteuid(); user == 0 {
		owned = try("the owner", chown)
	} else {
		owned = int(in.Uid) == user && chown() == nil
	}
	if !owned && in.Type != fsapi.TypeDirectory { // a set-id program would run as the user who extracted it
		mode &^= unix.S_ISUID | unix.S_ISGID
	}
	try("the times", func() error { return setTimes(t.dir, t.name, in.Atime, in.Mtime) })
	for _, name := range slices.Sorted(maps.Keys(in.xattrs)) {
		if name != accessACL && !strings.HasPrefix(name, "user.strake.") && !strings.HasPrefix(name, "trusted.strake.") { // skip Strake's own attributes
			try(name, func() error { return t.setxattr(name, in.xattrs[name]) })
		}
	}
	if acl := in.xattrs[accessACL]; acl != nil && !try("the ACL", func() error { return t.setxattr(accessACL, acl) }) {
		mode &= 0o700 // the mode alone might let in users whom the ACL kept out
	}
	if in.Type != fsapi.TypeSymlink {
		try("the mode", func() error { return t.chmod(mode) })
	}
	return errors.Join(errs...)
}
