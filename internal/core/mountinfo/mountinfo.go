// Package mountinfo reads the kernel's mount table. It never calls into a mounted file system, so it cannot hang
// on a dead server. About Strake's own mounts it knows only how to recognize them.
package mountinfo

import (
	"slices"
	"strings"
)

// Mount is a line of the kernel's table of mounts (proc(5), mountinfo).
type Mount struct {
	ID     string // "" on macOS
	Parent string // ID of the mount that this one is on
	Shared string // peer group (mount_namespaces(7)); "": none
	Dev    string // MAJOR:MINOR; on macOS st_dev, in decimal
	Root   string // the directory of the file system that is mounted
	At     string // mount point
	Flags  []string
	Type   string // of the file system
	Source string
	Super  []string // options of the file system
}

var escapes = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

// Unescape undoes how the kernel writes blanks and backslashes in names, as getmntent(3) does.
func Unescape(s string) string { return escapes.Replace(s) }

// Read returns the mount table of a process, where pid may be "self". Use At to find the visible one among
// several mounts at a directory.
func Read(pid string) ([]Mount, error) { return read(pid) }

// On macOS a Strake process mounts a volume by NFS, from a socket named NFSSocket. Such a mount has the type NFSType.
const (
	NFSSocket = "strake-nfs.sock"
	NFSType   = "nfs.strake"
)

// Strake reports whether a Strake process of this machine serves the mount.
func (m Mount) Strake() bool { return m.Type == "fuse.strake" || m.Type == NFSType }

// Socket returns the path of the NFSSocket in the source of a mount, which is "<PATH>:/"; "": there is none.
func (m Mount) Socket() string {
	rest, ok := strings.CutPrefix(m.Source, "<")
	if path, _, _ := strings.Cut(rest, ">:"); ok && strings.HasSuffix(path, "/"+NFSSocket) {
		return path
	}
	return ""
}

func parse(text string) (list []Mount) {
	for line := range strings.Lines(text) {
		f := strings.Split(strings.TrimSuffix(line, "\n"), " ") // the source may be empty
		i := slices.Index(f, "-")
		if i < 6 || len(f) < i+4 {
			continue
		}
		list = append(list, Mount{
			ID: f[0], Parent: f[1], Shared: peerGroup(f[6:i]), Dev: f[2], Root: Unescape(f[3]), At: Unescape(f[4]), Flags: strings.Split(f[5], ","),
			Type: f[i+1], Source: Unescape(f[i+2]), Super: strings.Split(f[i+3], ","),
		})
	}
	return list
}

// peerGroup returns the peer group among the optional fields of a line, or "".
func peerGroup(fields []string) string {
	for _, f := range fields {
		if group, ok := strings.CutPrefix(f, "shared:"); ok {
			return group
		}
	}
	return ""
}

// Table is like Read, but returns an empty table after an error.
func Table(pid string) []Mount {
	list, _ := Read(pid)
	return list
}

// At returns the topmost mount whose mount point is dir.
func At(table []Mount, dir string) (m Mount, ok bool) {
	for _, o := range table {
		if o.At == dir && !slices.ContainsFunc(table, o.covered) { // a later one may be beneath an earlier one
			m, ok = o, true
		}
	}
	return m, ok
}

// covered reports whether another mount is on top of m.
func (m Mount) covered(by Mount) bool { return by.At == m.At && by.Parent == m.ID && by.ID != m.ID }

// Stack returns the mounts at a directory, the uppermost first, and the mount that has the directory, if the table shows it.
func Stack(table []Mount, dir string) (stack []Mount, parent Mount) {
	m, ok := At(table, dir)
	for ok && m.At == dir && len(stack) < len(table) { // a table that changed while it was read may have a cycle
		stack = append(stack, m)
		i := slices.IndexFunc(table, func(o Mount) bool { return o.ID == m.Parent && o.ID != m.ID })
		if i < 0 {
			return stack, Mount{}
		}
		m = table[i]
	}
	return stack, m
}

// Same reports whether two mounts show the same files of the same server. The server may have
// been started again between them.
func (m Mount) Same(o Mount) bool {
	return m.Type == o.Type && m.Source == o.Source && m.Root == o.Root && m.super9p() == o.super9p()
}

// super9p returns the aname option of a 9P mount. It selects the exported tree, and is not part of the source.
func (m Mount) super9p() string {
	i := slices.IndexFunc(m.Super, func(s string) bool { return m.Type == "9p" && strings.HasPrefix(s, "aname=") })
	if i < 0 {
		return ""
	}
	return m.Super[i]
}
