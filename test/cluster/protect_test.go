package cluster

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/store/datadir"
)

// boot kills the server, and has the machine forget the passwords in its memory.
func (m *machine) boot() {
	m.kill()
	first := datadir.Layout{Path: m.data}
	for _, dir := range []datadir.Layout{first, first.Group(1), first.Group(2)} {
		if dir.Protected() {
			_ = os.RemoveAll(filepath.Dir(dir.Password())) // the test fails if the node stays unlocked
		}
	}
}

// TestProtectedCluster: no voter or group has the password on its disk, and unlocking one voter starts them all.
func TestProtectedCluster(t *testing.T) {
	n := newNetwork(t)
	all := n.trio("hot:2", 0)
	t.Cleanup(func() {
		for _, m := range all {
			m.boot()
		}
	})
	leader, _ := n.home(all...)
	password, file := filepath.Join(t.TempDir(), "password"), n.file(1<<10)
	if err := os.WriteFile(password, []byte("five words are a password\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	leader.run("cluster", "group", "add")
	n.groups(1, all...)
	leader.in(1).run("volume", "create", "photos", "--policy", "copies=hot:2")
	leader.in(1).run("put", file, "/file", "--volume", "photos")
	leader.run("key", "protect", "--new-file", password)
	leader.run("cluster", "group", "add")
	n.groups(2, all...)

	for _, m := range all {
		m.boot()
		_ = filepath.WalkDir(m.data, func(path string, _ fs.DirEntry, _ error) error {
			if strings.HasPrefix(filepath.Base(path), "password") {
				t.Errorf("%s has %s", m.host, path)
			}
			return nil
		})
	}
	for _, m := range all {
		m.start()
	}
	n.until("status says what to do", func() string {
		if out, failure := all[1].try("status"); !strings.Contains(out, "strake key unlock") {
			return out + failure
		}
		return ""
	})
	all[1].run("key", "unlock", "--password-file", password)
	n.until("the leaders unlock the other voters", func() string {
		for _, m := range all {
			if dir := (datadir.Layout{Path: m.data}); dir.Locked() || dir.Group(1).Locked() || dir.Group(2).Locked() {
				return m.host + " is locked"
			}
		}
		return ""
	})
	all[1].kill()
	next, _ := n.home(slices.Delete(slices.Clone(all), 1, 2)...)
	next.in(1).same("photos", "/file", file)
	next.refused("voter n2 is unreachable", "key", "protect", "--new-file", password)
}
