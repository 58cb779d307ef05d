//go:build linux

package rsync

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

const (
	// batchLimit is the size up to which the copier sends files in batches.
	batchLimit = 256 << 10
	// sparseSize is the least size of the files that are mostly holes. All others are smaller.
	sparseSize = 3 << 20

	accessACL, defaultACL = "system.posix_acl_access", "system.posix_acl_default"
)

var (
	fileTypes = []uint32{unix.S_IFREG, unix.S_IFDIR, unix.S_IFLNK, unix.S_IFIFO, unix.S_IFSOCK, unix.S_IFCHR, unix.S_IFBLK}
	// Few names, so that a name that was deleted returns as something else.
	names = []string{
		"a", "b", "A", "cache", "x.tmp", "keep.tmp", ".hidden", "-n", " two words ", "new\nline", "100%41+?#&", `back\slash*`, `"{}'`,
		"caf\u00e9", "cafe\u0301", "caf\xe9", "\xff\xfe", "...", strings.Repeat("n", 255), strings.Repeat("\u65e5", 85),
	}
)

// generator makes and changes a tree. The same seed gives the same changes on every file system.
type generator struct {
	*rand.Rand
	t      *testing.T
	root   string
	stream *rand.ChaCha8
	times  map[unix.Timespec]bool // used so far: no copier notices new content with the old size and time
	log    []string
}

func newGenerator(t *testing.T, root string, seed string) *generator {
	var key [32]byte
	copy(key[:], seed)
	stream := rand.NewChaCha8(key)
	return &generator{Rand: rand.New(stream), t: t, root: root, stream: stream, times: map[unix.Timespec]bool{}}
}

func pick[T any](g *generator, from ...T) T { return from[g.IntN(len(from))] }

func (g *generator) oneIn(n int) bool { return g.IntN(n) == 0 }

func (g *generator) bytes(n int) []byte {
	b := make([]byte, n)
	g.stream.Read(b)
	return b
}

func (g *generator) note(action string, paths ...string) {
	for _, path := range paths {
		action += fmt.Sprintf(" %.100q", strings.TrimPrefix(path, g.root+"/"))
	}
	g.log = append(g.log, action)
}

// find returns the full path of an entry below the root whose type is accepted, or "".
func (g *generator) find(accept func(fs.FileMode) bool) string {
	var found []string
	must(g.t, filepath.WalkDir(g.root, func(path string, d fs.DirEntry, err error) error {
		if err == nil && path != g.root && accept(d.Type()) {
			found = append(found, path)
		}
		return err
	}))
	if found == nil {
		return ""
	}
	return pick(g, found...)
}

func anyType(fs.FileMode) bool  { return true }
func notDir(m fs.FileMode) bool { return !m.IsDir() }

// freePath returns an unused path, in a directory that is not below outside.
func (g *generator) freePath(outside string) string {
	dir := g.find(fs.FileMode.IsDir)
	if dir == "" || g.oneIn(6) || len(dir)-len(g.root) > 600 || outside != "" && strings.HasPrefix(dir+"/", outside+"/") {
		dir = g.root
	}
	for name := pick(g, names...); ; name = fmt.Sprint("f", g.IntN(1000)) {
		if _, err := os.Lstat(dir + "/" + name); errors.Is(err, fs.ErrNotExist) {
			return dir + "/" + name
		}
	}
}

func (g *generator) typeOf(path string) uint32 {
	var st unix.Stat_t
	must(g.t, unix.Lstat(path, &st))
	return st.Mode & unix.S_IFMT
}

func (g *generator) cp(flags, from, to string) {
	if out, err := exec.Command("cp", flags, from, to).CombinedOutput(); err != nil {
		g.t.Fatalf("cp %s: %v: %s", flags, err, out)
	}
}

// populate fills the root with entries of every type.
func (g *generator) populate() {
	must(g.t, os.MkdirAll(g.root, 0o755))
	for range 4 {
		g.create(g.freePath(""), unix.S_IFDIR)
	}
	for _, fileType := range fileTypes {
		path := g.freePath("")
		if g.create(path, fileType); fileType != unix.S_IFDIR && g.oneIn(2) {
			g.link(path, g.freePath(""))
		}
	}
	for range 15 {
		g.create(g.freePath(""), unix.S_IFREG)
	}
	g.change(10)
	g.decorate(g.root)
}

// create makes an entry with random content and attributes. Devices are never opened.
func (g *generator) create(path string, fileType uint32) {
	g.note(fmt.Sprintf("create %o", fileType), path)
	switch fileType {
	case unix.S_IFREG:
		g.write(path)
	case unix.S_IFDIR:
		must(g.t, os.Mkdir(path, 0o755))
	case unix.S_IFLNK:
		must(g.t, os.Symlink(pick(g, pick(g, names...), ".", "../a/", "/no/such//file", strings.Repeat("long/", 200)), path))
	default:
		// Linux reserves these major numbers for local use. Each type has its own, because rsync takes a block device for
		// unchanged if a character device with the same number has its name.
		major := uint32(60)
		if fileType == unix.S_IFBLK {
			major = 120
		}
		must(g.t, unix.Mknod(path, fileType|0o644, int(unix.Mkdev(major, pick[uint32](g, 0, 7, 256, 1<<20-1)))))
	}
	g.decorate(path)
}

// write gives a file new content, in place.
func (g *generator) write(path string) {
	size, pieces := g.IntN(5000), 0
	switch g.IntN(24) {
	case 0, 1:
		size = 0
	case 2, 3:
		size = batchLimit - 1 + g.IntN(3)
	case 4:
		size = batchLimit + g.IntN(1<<20)
	case 5:
		size, pieces = sparseSize+g.IntN(1<<20), 1+g.IntN(3)
	case 6:
		size, pieces = 1+g.IntN(batchLimit), 1+g.IntN(3)
	}
	f, err := os.Create(path)
	must(g.t, err)
	if pieces == 0 {
		_, err = f.Write(g.bytes(size))
	} else {
		err = f.Truncate(int64(size))
	}
	for ; err == nil && pieces > 1; pieces-- {
		data := g.bytes(min(size, 1+g.IntN(9000)))
		_, err = f.WriteAt(data, int64(pick(g, 0, size-len(data), g.IntN(size-len(data)+1))))
	}
	must(g.t, errors.Join(err, f.Close()))
}

// flipByte changes the content of a file but not its size. It reports false for an empty file.
func (g *generator) flipByte(path string) bool {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	must(g.t, err)
	defer f.Close()
	info, err := f.Stat()
	must(g.t, err)
	if info.Size() == 0 {
		return false
	}
	b, at := []byte{0}, pick(g, 0, info.Size()-1, g.Int64N(info.Size()))
	_, err = f.ReadAt(b, at)
	must(g.t, err)
	_, err = f.WriteAt([]byte{^b[0]}, at)
	must(g.t, err)
	return true
}

// decorate sets some attributes, in an order in which none clears another.
func (g *generator) decorate(path string) {
	for _, set := range []func(string){g.chown, g.setACL, g.chmod, g.setXattr, g.setXattr} {
		if g.oneIn(3) {
			set(path)
		}
	}
	g.touch(path)
}

func (g *generator) chown(path string) {
	ids := []int{0, 1000, 65534, 100000, 1<<31 + 5}
	must(g.t, os.Lchown(path, pick(g, ids...), pick(g, ids...)))
}

func (g *generator) chmod(path string) {
	if g.typeOf(path) != unix.S_IFLNK {
		must(g.t, unix.Chmod(path, pick(g, 0, 0o444, 0o555, 0o600, 0o4755, 0o2755, 0o6711, 0o1777, g.Uint32N(0o10000))))
	}
}

// touch sets a time between 1902 and 2400, which ext4 can store.
func (g *generator) touch(path string) {
	const year = 365 * 24 * 3600
	mtime := unix.Timespec{
		Sec:  pick(g, 1_700_000_000, 1_700_000_000, g.Int64N(60*year), 0, -1, -g.Int64N(68*year), 1<<31, 1<<32, 300*year+g.Int64N(130*year)),
		Nsec: pick(g, 0, 999_999_999, g.Int64N(100), g.Int64N(1e9), g.Int64N(1e9)),
	}
	if g.times[mtime] {
		g.touch(path)
		return
	}
	g.times[mtime] = true
	setMtime(g.t, path, mtime)
}

func setMtime(t *testing.T, path string, mtime unix.Timespec) {
	t.Helper()
	must(t, unix.UtimesNanoAt(unix.AT_FDCWD, path, []unix.Timespec{{Nsec: unix.UTIME_OMIT}, mtime}, unix.AT_SYMLINK_NOFOLLOW))
}

// setOrRemove sets an extended attribute or, if the entry has it, sometimes removes it.
func (g *generator) setOrRemove(path, name string, value []byte) {
	if _, err := unix.Lgetxattr(path, name, nil); g.oneIn(2) && err == nil {
		must(g.t, unix.Lremovexattr(path, name))
	} else if err := unix.Lsetxattr(path, name, value, 0); err != nil {
		g.t.Fatalf("set %q of %q: %v", name, path, err)
	}
}

func (g *generator) setXattr(path string) {
	choice := []string{"trusted.a", "security.test"}
	switch g.typeOf(path) {
	case unix.S_IFREG:
		if g.oneIn(5) { // chown and write clear it
			g.setOrRemove(path, "security.capability", []byte("\x00\x00\x00\x02\x00\x20"+strings.Repeat("\x00", 14)))
			return
		}
		fallthrough
	case unix.S_IFDIR:
		choice = append(choice, "user.a", "user.A", "user.odd name=\xff")
	}
	g.setOrRemove(path, pick(g, choice...), g.bytes(pick(g, 0, 1, 20, 500)))
}

func (g *generator) setACL(path string) {
	name, fileType := accessACL, g.typeOf(path)
	if fileType == unix.S_IFDIR && !g.oneIn(3) {
		name = defaultACL
	}
	if fileType != unix.S_IFLNK {
		g.setOrRemove(path, name, acl(g.Uint32N(0o1000), 1000+g.Uint32N(3)))
	}
}

// acl encodes a POSIX ACL that has the permissions of mode, and names a user and a group with the number id.
func acl(mode, id uint32) []byte {
	const owner, user, owningGroup, group, mask, other, noID = 1, 2, 4, 8, 16, 32, 1<<32 - 1
	b := binary.LittleEndian.AppendUint32(nil, 2)
	for _, e := range [][3]uint32{{owner, mode >> 6, noID}, {user, 6, id}, {owningGroup, 4, noID}, {group, 5, id}, {mask, mode >> 3, noID}, {other, mode, noID}} {
		b = binary.LittleEndian.AppendUint32(b, e[0]|e[1]&7<<16)
		b = binary.LittleEndian.AppendUint32(b, e[2])
	}
	return b
}

func (g *generator) link(from, to string) {
	g.note("link", from, to)
	must(g.t, os.Link(from, to))
}

// separate replaces a name with a copy that differs only in its inode.
func (g *generator) separate(path string) {
	temp := filepath.Dir(path) + "/separate"
	g.cp("-a", path, temp)
	must(g.t, os.Rename(temp, path))
}

// linkTree does to a directory what rsnapshot does.
func (g *generator) linkTree(dir string) {
	to := g.freePath(dir)
	g.note("cp -al", dir, to)
	g.cp("-al", dir, to)
}

// change makes n random changes.
func (g *generator) change(n int) {
	type change struct {
		name   string
		weight int
		accept func(fs.FileMode) bool
		apply  func(path string)
	}
	var changes []change
	for _, c := range []change{
		{"add beside", 4, anyType, func(string) { g.create(g.freePath(""), pick(g, unix.S_IFREG, pick(g, fileTypes...))) }},
		{"rewrite", 2, fs.FileMode.IsRegular, func(path string) { g.write(path); g.touch(path) }},
		{"change a byte of", 2, fs.FileMode.IsRegular, func(path string) { g.flipByte(path); g.touch(path) }},
		{"replace", 3, anyType, g.replace},
		{"replace", 1, func(m fs.FileMode) bool { return !m.IsRegular() }, g.replace},
		{"delete", 2, anyType, func(path string) { must(g.t, os.RemoveAll(path)) }},
		{"rename", 2, anyType, func(path string) {
			to := g.freePath(path)
			g.note("  to", to)
			must(g.t, os.Rename(path, to))
		}},
		{"add a name to", 3, notDir, func(path string) { g.link(path, g.freePath("")) }},
		{"turn into a link", 2, notDir, func(path string) {
			if other := g.find(notDir); other != path {
				must(g.t, os.Remove(path))
				g.link(other, path)
			}
		}},
		{"separate", 3, notDir, g.separate},
		{"snapshot", 1, fs.FileMode.IsDir, g.linkTree},
		{"chown", 1, anyType, g.chown},
		{"chmod", 1, anyType, g.chmod},
		{"touch", 1, anyType, g.touch},
		{"change an xattr of", 2, anyType, g.setXattr},
		{"change an ACL of", 1, anyType, g.setACL},
		{"change an ACL of", 1, fs.FileMode.IsDir, g.setACL},
	} {
		changes = append(changes, slices.Repeat([]change{c}, c.weight)...)
	}
	var path string
	for range n {
		// Some changes pile up on one entry, such as a link that is broken and then gets another mode.
		c := pick(g, changes...)
		if info, err := os.Lstat(path); !g.oneIn(4) || err != nil || !c.accept(info.Mode()) {
			path = g.find(c.accept)
		}
		if path != "" {
			g.note(c.name, path)
			c.apply(path)
		}
	}
}

// replace puts an entry of any type in the place of another.
func (g *generator) replace(path string) {
	must(g.t, os.RemoveAll(path))
	fileType := pick(g, pick(g, fileTypes[:3]...), pick(g, fileTypes...))
	if g.create(path, fileType); fileType == unix.S_IFDIR {
		g.create(path+"/"+pick(g, names...), unix.S_IFREG)
	}
}
