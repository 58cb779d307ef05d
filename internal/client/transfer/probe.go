package transfer

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
)

// probeACL is u::rw-,u:1:---,g::---,m::---,o::--- in the kernel's form.
const probeACL = "\x02\x00\x00\x00" + "\x01\x00\x06\x00\xff\xff\xff\xff" + "\x02\x00\x00\x00\x01\x00\x00\x00" +
	"\x04\x00\x00\x00\xff\xff\xff\xff" + "\x10\x00\x00\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff"

// Capabilities implements Tree by trying them on an empty file. The type of a file system does not tell
// them: they depend on how it was made and mounted, and some drivers accept what they do not store.
func (l *Local) Capabilities(ctx context.Context) Capabilities {
	can := posixCapabilities(os.Geteuid() == 0, ownGroups())
	root, err := l.Stat(ctx, "")
	id := rand.Text()
	name, link := tempPrefix+id, tempPrefix+rand.Text()
	want := &Entry{Type: fsapi.TypeRegular, Uid: 1, Gid: 1, Mode: 0o741, Mtime: time.Unix(1e9+1, 987654321)}
	if err == nil {
		err = applySteps(ctx, l, Step{Op: OpCreate, Path: name, Entry: want})
	}
	if err != nil {
		can = l.guess(can)
		can.ReadOnly = errors.Is(err, syscall.EROFS)
		return can
	}
	defer func() { // the next copy removes anything that this leaves
		for _, s := range []Step{{Op: OpRemove, Path: name}, {Op: OpRemove, Path: link}, {Op: OpTimes, Entry: root}} {
			_ = applySteps(ctx, l, s)
		}
	}()
	// works reports whether a step takes effect. An error of a full or failing disk does not count as lack of
	// support.
	works := func(s Step, effect func(got *Entry) bool) bool {
		s.Path, s.Entry = name, want
		if err := applySteps(ctx, l, s); err != nil {
			return !slices.Contains([]fsapi.Kind{fsapi.NotSupported, fsapi.NotPermitted, fsapi.Access, fsapi.Invalid}, fsapi.KindOf(err))
		}
		got, err := l.Stat(ctx, name)
		return err != nil || effect(got)
	}
	works(Step{Op: OpTimes}, func(got *Entry) bool {
		can.Resolution = resolution(want.Mtime, got.Mtime)
		return true
	})
	can.Modes = works(Step{Op: OpChmod}, func(got *Entry) bool { return got.Mode == want.Mode })
	can.HardLinks = works(Step{Op: OpLink, Name: link}, func(got *Entry) bool { return got.Nlink == 2 })
	can.Xattrs = slices.DeleteFunc(slices.Clone(can.Xattrs), func(prefix string) bool {
		s := Step{Op: OpSetXattr, Name: prefix + "probe", Data: []byte(probeACL)}
		if prefix == aclPrefix {
			s.Name = accessACL
		}
		return !works(s, func(got *Entry) bool { return got.Xattrs[s.Name] != nil })
	})
	can.Owners = can.Modes
	if can.Superuser {
		can.Owners = works(Step{Op: OpChown}, func(got *Entry) bool { return got.Uid == want.Uid })
	}
	_, err = l.Stat(ctx, tempPrefix+strings.ToLower(id))
	can.FoldsCase = err == nil
	return can
}

// guess derives the capabilities from the file system's type, if it is read-only or full and so cannot be
// probed.
func (l *Local) guess(can Capabilities) Capabilities {
	table := mountinfo.Table("self")
	for dir, below := l.root, ""; dir != below; dir, below = filepath.Dir(dir), dir {
		if m, ok := mountinfo.At(table, dir); ok {
			if slices.Contains([]string{"vfat", "msdos", "exfat", "ntfs", "ntfs3", "fuseblk"}, m.Type) {
				return Capabilities{Superuser: can.Superuser, Resolution: 2 * time.Second}
			}
			break
		}
	}
	return can
}

// resolution returns the unit of time that explains why set was stored as got.
func resolution(set, got time.Time) time.Duration {
	for _, unit := range []time.Duration{2 * time.Second, time.Second, 10 * time.Millisecond, time.Millisecond, time.Microsecond, 100} {
		if got.UnixNano()%int64(unit) == 0 && set.Sub(got).Abs() < unit {
			return unit
		}
	}
	return time.Nanosecond
}

func ownGroups() []uint32 {
	list, _ := os.Getgroups() // Windows has none
	groups := []uint32{uint32(os.Getegid())}
	for _, gid := range list {
		groups = append(groups, uint32(gid))
	}
	return groups
}
