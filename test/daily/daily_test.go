//go:build linux

package daily

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// verb is one request of a client.
type verb string

const (
	put        verb = "put"
	mkdir      verb = "mkdir"
	link       verb = "link"
	move       verb = "move"
	copyFile   verb = "copy a file"
	copyFolder verb = "copy a folder"
	remove     verb = "remove"
	removeTree verb = "remove a folder"
	restore    verb = "restore"
)

// step is a verb with its arguments. A path in an action is relative to the cell's directory in the place, or begins with ~
// for the cell's directory in the client's private folder.
type step struct {
	verb     verb
	path, to string // to is the content of a put
}

// action is a row of the table. given lists the files that the owner makes first: "name/" is a folder, "name=other" a hard
// link, and "name!" has mode 0640.
type action struct {
	name  string
	given []string
	steps []step
}

// large does not fit in the one transaction of a small upload.
var large = strings.Repeat("0123456789abcdef", 70_000)

func folder(at string) []string { return []string{at + "/", at + "/a", at + "/sub/", at + "/sub/b"} }

func linked(at string) []string { return []string{at + "/", at + "/a", at + "/b=" + at + "/a"} }

var actions = []action{
	{"create a file", nil, []step{{put, "new", "new"}}},
	{"create a large file", nil, []step{{put, "new", large}}},
	{"create a folder", nil, []step{{mkdir, "d", ""}, {put, "d/new", "new"}}},
	{"create a hard link", []string{"f"}, []step{{link, "f", "g"}}},
	{"replace a file", []string{"f", "private!"}, []step{{put, "f", "new"}, {put, "private", "new"}}},
	{"replace with a large file", []string{"private!"}, []step{{put, "private", large}}},
	{"replace a hard link", linked("d"), []step{{put, "d/b", "new"}}},
	{"move a file in", []string{"~/f"}, []step{{move, "~/f", "g"}}},
	{"move a folder in", folder("~/d"), []step{{move, "~/d", "e"}}},
	{"move a folder out", folder("d"), []step{{move, "d", "~/e"}}},
	{"move hard links", linked("d"), []step{{move, "d/a", "d/c"}, {move, "d", "e"}}},
	{"move hard links in", linked("~/d"), []step{{move, "~/d", "e"}}},
	{"move hard links out", linked("d"), []step{{move, "d", "~/e"}}},
	{"copy a file", []string{"f"}, []step{{copyFile, "f", "g"}}},
	{"copy a folder", folder("d"), []step{{copyFolder, "d", "e"}}},
	{"copy a hard link", linked("d"), []step{{copyFile, "d/b", "g"}}},
	{"delete", append(linked("d"), "f"), []step{{remove, "f", ""}, {remove, "d/a", ""}}},
	{"delete a folder", folder("d"), []step{{removeTree, "d", ""}}},
	{"restore a file", []string{"private!"}, []step{{remove, "private", ""}, {restore, "private", ""}}},
	{"restore a hard link", linked("d"), []step{{remove, "d/b", ""}, {restore, "d/b", ""}}},
	{"restore a folder with hard links", linked("d"), []step{{removeTree, "d", ""}, {restore, "d", ""}}},
	{"restore a folder", folder("d"), []step{{removeTree, "d", ""}, {restore, "d", ""}}},
}

// place is a column of the table, with the permissions of what is created there.
type place struct {
	path         string // "": the client's private folder
	file, folder string
}

var (
	private = place{"", "644", "755"}
	places  = []place{private, {"/family", "644", "755"}, {"/inbox", "664 +guest", "775 +guest +default"}}
)

// cell is an action of one client in one place.
type cell struct {
	action
	place
	dir, home string
}

func (c *cell) resolve(p string) string {
	if rest, ok := strings.CutPrefix(p, "~"); ok {
		return c.home + rest
	}
	return c.dir + "/" + p
}

// inode is what the test compares of a file.
type inode struct{ rights, content string }

// tree is the expected state, by path. Hard links share an inode.
type tree map[string]*inode

func (t tree) describe() map[string]string {
	links, out := map[*inode]int{}, map[string]string{}
	for _, in := range t {
		links[in]++
	}
	for p, in := range t {
		out[p] = description(ownerID, ownerID, in.rights, links[in], in.content)
	}
	return out
}

func description(uid, gid uint32, rights string, links int, content string) string {
	return fmt.Sprintf("%d:%d, mode %s, %d names, %d bytes %.12q", uid, gid, rights, links, len(content), content)
}

// below returns the part of t at and below dir, by the rest of the path.
func (t tree) below(dir string) tree {
	out := tree{}
	for p, in := range t {
		if p == dir || strings.HasPrefix(p, dir+"/") {
			out[p[len(dir):]] = in
		}
	}
	return out
}

// prepare returns the shell commands that make the cell's files, and adds those to want.
func (c *cell) prepare(want tree) (dirs, commands []string) {
	dirs = []string{"." + c.dir, "." + c.home}
	for _, entry := range c.given {
		name, other, isLink := strings.Cut(strings.TrimRight(entry, "/!"), "=")
		p, at := c.resolve(name), c.place
		if strings.HasPrefix(name, "~") {
			at = private
		}
		switch {
		case isLink:
			commands, want[p] = append(commands, "ln ."+c.resolve(other)+" ."+p), want[c.resolve(other)]
		case strings.HasSuffix(entry, "/"):
			dirs, want[p] = append(dirs, "."+p), &inode{rights: at.folder}
		default:
			commands, want[p] = append(commands, "printf "+path.Base(p)+" >."+p), &inode{at.file, path.Base(p)}
			if strings.HasSuffix(entry, "!") {
				want[p].rights = "640" + at.file[len("644"):]
			}
		}
	}
	return dirs, commands
}

// expect applies the cell's steps to want, and returns them with whole paths.
func (c *cell) expect(want tree, inPlace bool) (steps []step) {
	var deleted tree
	for _, s := range c.steps {
		if s.path = c.resolve(s.path); s.verb != put && s.to != "" {
			s.to = c.resolve(s.to)
		}
		steps = append(steps, s)
		source := want.below(s.path)
		switch s.verb {
		case put:
			if want[s.path] == nil {
				want[s.path] = &inode{rights: c.file}
			} else if !inPlace {
				want[s.path] = new(*want[s.path])
			}
			want[s.path].content = s.to
		case mkdir:
			want[s.path] = &inode{rights: c.folder}
		case link:
			want[s.to] = want[s.path]
		case copyFile, copyFolder:
			for rest, in := range source {
				want[s.to+rest] = new(*in)
			}
		case move:
			for rest, in := range source {
				delete(want, s.path+rest)
				want[s.to+rest] = in
			}
		case remove, removeTree:
			for rest := range source {
				delete(want, s.path+rest)
			}
			deleted = source
		case restore:
			for rest, in := range deleted {
				want[s.path+rest] = in
			}
		}
	}
	return steps
}

func TestDailyActions(t *testing.T) {
	if !harness.OwnSamba(t) {
		return
	}
	h := newHousehold(t)
	for i, c := range h.clients() {
		t.Run(c.who.name+"/"+c.door, func(t *testing.T) { h.runCells(t, c, fmt.Sprint("client", i)) })
	}
	h.run(t, "fsck", "--online", "--shallow") // it recounts the quotas
}

// runCells runs all cells of a client, in directories called top.
func (h *household) runCells(t *testing.T, c client, top string) {
	var cells []cell
	var dirs, commands, private []string
	var steps, restores []step
	want := tree{}
	for i, p := range places {
		for _, a := range actions {
			if slices.ContainsFunc(a.steps, func(s step) bool { return slices.Contains(c.lacks, s.verb) }) {
				continue
			}
			name := path.Join(top, strings.ReplaceAll(a.name, " ", "-"))
			one := cell{a, p, path.Join(p.path, name), path.Join(c.who.home, name+fmt.Sprint(i))}
			if p.path == "" {
				one.dir = path.Join(c.who.home, name)
			}
			d, cmds := one.prepare(want)
			cells, dirs, commands = append(cells, one), append(dirs, d...), append(commands, cmds...)
			for _, entry := range a.given {
				if name, ok := strings.CutSuffix(entry, "!"); ok {
					private = append(private, "."+one.resolve(name))
				}
			}
			for _, s := range one.expect(want, c.writesInPlace()) {
				if s.verb == restore {
					restores = append(restores, s)
				} else {
					steps = append(steps, s)
				}
			}
		}
	}
	h.shell(t, h.mount, asOwner, slices.Concat([]string{"mkdir -p " + strings.Join(dirs, " ")}, commands, []string{"chmod 640 " + strings.Join(private, " ")}))
	c.do(t, steps)
	c.restore(t, restores)
	expected := want.describe()
	for _, one := range cells {
		got := h.observe(t, one.dir)
		maps.Copy(got, h.observe(t, one.home))
		for p := range expected {
			if _, ok := got[p]; !ok && (strings.HasPrefix(p, one.dir+"/") || strings.HasPrefix(p, one.home+"/")) {
				t.Errorf("%s: %s is missing", one.name, p)
			}
		}
		for p := range got {
			if got[p] != expected[p] {
				t.Errorf("%s: %s\n got %s\nwant %s", one.name, p, got[p], expected[p])
			}
		}
	}
}
