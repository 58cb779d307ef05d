package cluster

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/store/kit"
)

// TestOneMasterKey: a kit opens a group that is made later, revoked keys open no copy of its keyring, and its voters
// start it without any voter of group 0.
func TestOneMasterKey(t *testing.T) {
	n := newNetwork(t)
	first := n.trio("hot:2", 0)
	leader, _ := n.home(first...)
	others := []*machine{n.machine(), n.machine()}
	for _, m := range others {
		m.config(door + n.settings)
		m.join(leader)
	}
	leader.drives(5)
	read := func(path ...string) []byte {
		t.Helper()
		data, err := os.ReadFile(filepath.Join(path...))
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	opens := func(kek keyring.KEK, should bool) {
		t.Helper()
		for _, m := range others {
			for _, name := range []string{"groups/1/keyring", "drives/main/.strake/groups/1/meta/keyring"} {
				if _, err := keyring.ParseWith(t.Context(), read(m.data, name), kek); (err == nil) != should {
					t.Errorf("%s on %s, with %s: %v", name, m.host, kek.Name(), err)
				}
			}
		}
	}
	page, password := filepath.Join(t.TempDir(), "kit"), filepath.Join(t.TempDir(), "password")
	leader.run("kit", "create", "-o", page)
	saved, err := kit.Parse(read(page))
	if err == nil {
		err = os.WriteFile(password, []byte("a new password\n"), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	leader.run("cluster", "group", "create")
	n.groups(1, first...)
	leader.run("volume", "create", "photos", "--group", "1")
	old := keyring.Password(read(leader.data, "password"), keyring.Params{})
	leader.run("key", "passwd", "--new-file", password)
	opens(old, false)
	opens(saved.Key.KEK(), true)
	for _, inForce := range [][]string{{"passwd", "--old-file", password, "--new-file", password}, {"wrap", "password", "--new-file", password}, {"protect", "--off"}} {
		leader.in(1).run(append([]string{"key"}, inForce...)...)
	}
	if out := leader.run("kit", "list"); strings.Contains(out, "does not open") {
		t.Error(out)
	}
	leader.run("kit", "remove", saved.Key.ID())
	opens(saved.Key.KEK(), false)
	leader.in(1).run("key", "unwrap", "file") // it is not there
	leader.in(1).refused("is the only wrapping", "key", "unwrap", "password")

	for _, m := range append(first, others...) {
		m.kill()
		if _, err := os.Stat(filepath.Join(m.in(1).data, "password")); err == nil {
			t.Errorf("group 1 has a password of its own on %s", m.host)
		}
	}
	for _, m := range others {
		m.start()
	}
	n.until("group 1 opens its keyring", func() string {
		if out, failure := others[0].in(1).try("key", "list"); !strings.Contains(out, "photos") {
			return out + failure
		}
		return ""
	})
}
