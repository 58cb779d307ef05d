//go:build linux

package rsync

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// damage is one way in which a copy can be wrong.
type damage struct {
	kind   string // as --verify names it
	accept func(entry) bool
	// apply gets the full path of an accepted entry. It returns the paths that --verify may list; nil: only that one.
	apply func(path string, e entry) []string
}

// addVictims gives the source an entry for every kind of damage, with names that no pattern excludes.
func (r *trial) addVictims() {
	at := r.root + "/victim-"
	r.create(at+"symlink", unix.S_IFLNK)
	r.create(at+"device", unix.S_IFCHR)
	r.create(at+"linked", pick[uint32](r.generator, unix.S_IFREG, unix.S_IFLNK, unix.S_IFIFO))
	r.link(at+"linked", at+"linked-too")
	must(r.t, os.WriteFile(at+"twin", r.bytes(1+r.IntN(2*batchLimit)), 0o644))
	r.cp("-a", at+"twin", at+"twin-too")
}

func (r *trial) damages() []damage {
	// A change to a file with several names would show at all of them.
	single := func(types ...uint32) func(entry) bool {
		return func(e entry) bool { return len(e.names) == 1 && slices.Contains(types, e.fileType()) }
	}
	plain := func(kind string, accept func(entry) bool, apply func(path string, e entry) error) damage {
		return damage{kind, accept, func(path string, e entry) []string { must(r.t, apply(path, e)); return nil }}
	}
	const file, dir, symlink, fifo, device = unix.S_IFREG, unix.S_IFDIR, unix.S_IFLNK, unix.S_IFIFO, unix.S_IFCHR
	// recreate replaces an entry with one that has the same owner and mode.
	recreate := func(path string, e entry, create func() error) error {
		must(r.t, os.Remove(path))
		must(r.t, create())
		return os.Lchown(path, int(e.UID), int(e.GID))
	}
	comparedDir := func(e entry) bool { // "a/**" keeps each directory a, and excludes all that is put into it
		return single(dir)(e) && (filepath.Base(e.names[0]) != "a" || !slices.Contains(r.excludes, "--exclude=a/**"))
	}
	return []damage{
		plain("missing", single(file, symlink, fifo, device), func(path string, _ entry) error { return os.Remove(path) }),
		{"extra", comparedDir, func(path string, e entry) []string {
			must(r.t, os.WriteFile(path+"/extra", nil, 0o644))
			return []string{filepath.Join(e.names[0], "extra")}
		}},
		plain("type", single(file, symlink), func(path string, e entry) error {
			return recreate(path, e, func() error { return unix.Mkfifo(path, e.Mode&0o777) })
		}),
		plain("content", func(e entry) bool { return single(file)(e) && !strings.HasPrefix(e.Content, "0/") }, func(path string, _ entry) error {
			r.flipByte(path)
			return nil
		}),
		plain("target", single(symlink), func(path string, e entry) error {
			return recreate(path, e, func() error { return os.Symlink("X"+e.Content[1:], path) })
		}),
		plain("device", single(device, unix.S_IFBLK), func(path string, e entry) error {
			return recreate(path, e, func() error { return unix.Mknod(path, e.Mode, int(unix.Mkdev(61, 1))) })
		}),
		plain("owner", single(fileTypes...), func(path string, e entry) error { return os.Lchown(path, int(e.UID+1), -1) }),
		plain("group", single(fileTypes...), func(path string, e entry) error { return os.Lchown(path, -1, int(e.GID+1)) }),
		plain("mode", single(file, dir, fifo, device), func(path string, e entry) error { return unix.Chmod(path, e.Mode&0o7777^1<<r.IntN(12)) }),
		plain("mtime", single(fileTypes...), func(path string, e entry) error {
			setMtime(r.t, path, unix.Timespec{Sec: e.Mtime.Sec, Nsec: e.Mtime.Nsec ^ 1})
			return nil
		}),
		plain("acl", single(file, dir, fifo), func(path string, e entry) error {
			if e.fileType() == dir && r.oneIn(2) {
				return unix.Setxattr(path, defaultACL, acl(e.Mode, 4242), 0)
			}
			return unix.Setxattr(path, accessACL, acl(e.Mode, 4242), 0)
		}),
		plain("xattr", single(fileTypes...), func(path string, e entry) error {
			if strings.Contains(e.Xattrs, `"trusted.a"`) && r.oneIn(2) {
				return unix.Lremovexattr(path, "trusted.a")
			}
			return unix.Lsetxattr(path, "trusted.a", []byte("damaged"), 0)
		}),
		{"links", func(e entry) bool { return len(e.names) > 1 }, func(path string, e entry) []string {
			r.separate(path)
			return e.names
		}},
		{"links", func(e entry) bool { return e.names[0] == "victim-twin" }, func(path string, _ entry) []string {
			must(r.t, os.Remove(path))
			must(r.t, os.Link(path+"-too", path))
			return []string{"victim-twin", "victim-twin-too"}
		}},
		// The copy is damaged by a deletion at the source.
		plain("leftover", func(e entry) bool { return e.names[0] == "victim-device" }, func(string, entry) error {
			must(r.t, os.Remove(r.root+"/victim-device"))
			setMtime(r.t, r.root, r.want["."].Mtime)
			r.rsync()
			return nil
		}),
	}
}

// verifyDamages requires that --verify passes on a right copy, and that it finds a quarter of
// the damages, one at a time. A run with --checksum must repair each.
func (r *trial) verifyDamages(seed int) {
	before := walk(r.t, r.dest)
	erasable := len(walk(r.t, r.root)) == len(before) // or else something was excluded
	if rep := r.run(nil, "--verify-only"); rep.exit != 0 || rep.Erasable != erasable || len(rep.Differences) != 0 {
		r.t.Fatalf("--verify-only of a right copy, exit status %d:\n%s", rep.exit, rep.output)
	}
	r.requireUntouched(before)
	for i, d := range r.damages() {
		if i%4 == seed%4 {
			r.verifyDamage(d, erasable)
			r.copyAgain("--checksum")
		}
	}
}

func (r *trial) verifyDamage(d damage, erasable bool) {
	right := r.want
	victim := pick(r.generator, right.matching(d.accept)...)
	r.note("damage the copy: "+d.kind, victim)
	allowed := d.apply(filepath.Join(r.dest, victim), right[victim])
	if allowed == nil {
		allowed = []string{victim}
	}
	// Undo the side effects on times.
	if parent := filepath.Dir(victim); parent != victim {
		setMtime(r.t, filepath.Join(r.dest, parent), right[parent].Mtime)
	}
	if d.kind != "mtime" && d.kind != "missing" {
		setMtime(r.t, filepath.Join(r.dest, victim), right[victim].Mtime)
	}

	kind, exit := d.kind, 1
	switch {
	case kind == "leftover" && r.way != migrate: // sync does not know what it brought
		kind = "extra"
	case kind == "extra" && r.way == migrate: // listed, but not the migration's business
		exit = 0
		defer os.Remove(filepath.Join(r.dest, allowed[0]))
	}
	rep, found := r.run(nil, "--verify-only"), false
	for _, diff := range rep.Differences {
		found = found || diff.Kind == kind
		// JSON has no bytes that are not UTF-8.
		if !slices.ContainsFunc(allowed, func(path string) bool { return string([]rune(path)) == filepath.Clean(diff.Path) }) {
			r.t.Errorf("--verify lists %q, which is not damaged", diff.Path)
		}
	}
	if r.t.Failed() || !found || rep.exit != exit || rep.Erasable {
		r.t.Fatalf("want %q of %q and exit status %d, got %d:\n%s", kind, allowed, exit, rep.exit, rep.output)
	}
}
