package settings

import (
	"bytes"
	"errors"
	"log/slog"
	"maps"
	"os"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/datadir"
)

func machine(t *testing.T, file string) *datadir.Node {
	t.Helper()
	c, err := config.Parse([]byte(file), os.Getenv)
	if err != nil {
		t.Fatal(err)
	}
	c.Data.Dir = t.TempDir()
	return new(datadir.New(c, slog.New(slog.DiscardHandler)))
}

var all = config.Shared{"s3.listen": "0.0.0.0:7421", "nfs.listen": "0.0.0.0:2049", "webhook": `[{name = "a", url = "https://hook/s3cr3t"}]`}

// A secret reaches only nodes with keys, and the disk only of those that store keys. A node starts with what it has cached.
func TestWhoGetsWhat(t *testing.T) {
	for name, c := range map[string]struct {
		m             member.Member
		knows, stores bool
		s3, nfs       string
	}{
		"voter":   {member.Member{Voter: true}, true, true, "0.0.0.0:7421", "0.0.0.0:2049"},
		"gateway": {member.Member{Role: member.RoleGateway}, true, false, "0.0.0.0:7421", "0.0.0.0:2049"},
		"storage": {member.Member{}, false, false, "0.0.0.0:7421", "auto"},
		"witness": {member.Member{Role: member.RoleWitness, Voter: true}, false, false, "auto", "auto"},
	} {
		dir := machine(t, "")
		n := NewNode(dir)
		state := n.Apply(t.Context(), For(&c.m, all, []string{"n1"}))
		cached, _ := os.ReadFile(dir.Dir.Settings())
		if knows, stores := len(n.Live.Now().Webhooks) > 0, bytes.Contains(cached, []byte("s3cr3t")); knows != c.knows || stores != c.stores {
			t.Errorf("%s knows the secret: %v, and stores it: %v", name, knows, stores)
		}
		if strings.Contains(state.Values["webhook"], "s3cr3t") {
			t.Errorf("%s tells the secret", name)
		}
		if now := OpenNode(dir).Live.Now(); now.S3.Listen != c.s3 || now.NFS.Listen != c.nfs {
			t.Errorf("%s starts with S3 at %s and NFS at %s", name, now.S3.Listen, now.NFS.Listen)
		}
		n.Apply(t.Context(), For(&c.m, nil, []string{"n1"}))
		if _, err := os.Stat(dir.Dir.Settings()); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s has a cache without settings: %v", name, err)
		}
	}
}

func FuzzRecord(f *testing.F) {
	key := make([]byte, 32)
	good, err := seal(key, all)
	if err != nil || bytes.Contains(good, []byte("s3cr3t")) {
		f.Fatalf("%q, %v", good, err)
	}
	for _, b := range [][]byte{good, good[:len(good)-1], good[:saltLen], nil} {
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := unseal(key, b)
		if err == nil && !maps.Equal(s, all) || err != nil && (bytes.Equal(b, good) || !errors.Is(err, fsapi.Corrupt)) {
			t.Errorf("%v, %v", s, err)
		}
	})
}

func TestAdopt(t *testing.T) {
	own := machine(t, "[rest]\nlisten = \":7420\"\n[s3]\nlisten = \"192.0.2.1:7421\"\n[nfs]\nlisten = \"off\"\n[cache]\nchunks = \"64MiB\"")
	set, notes := Adopt(&own.Config)
	if !maps.Equal(set, map[string]string{"rest.listen": ":7420", "nfs.listen": "off"}) || !strings.Contains(strings.Join(notes, "\n"), "strake config set s3.listen=0.0.0.0:7421") {
		t.Errorf("%v, %q", set, notes)
	}
}

func TestDifferences(t *testing.T) {
	const s3, nfs = "[s3]\nlisten = \":7421\"\n", "[nfs]\nlisten = \":2049\"\n"
	voter := member.Member{Name: "n2", Voter: true}
	for _, c := range []struct {
		first, second string
		m             member.Member
		want          string // the keys of warnings
	}{
		{s3, s3, voter, ""},
		{s3, "", voter, "s3.listen"},
		{s3, "", member.Member{Role: member.RoleFull}, "s3.listen"},
		{s3, "", member.Member{Role: member.RoleGateway}, ""},
		{s3, "", member.Member{}, ""},
		{s3, "[s3]\nlisten = \"192.0.2.2:9000\"", voter, ""},
		{"[s3]\nlisten = \"127.0.0.1:1\"", "[tls]\nmode = \"own\"", voter, ""},
		{s3, s3 + "region = \"eu\"\n[tls]\nmode = \"own\"", voter, "tls.mode s3.region"},
		{s3 + "tls_cert = \"/a\"\ntls_key = \"/a\"", s3 + "tls_cert = \"/b\"\ntls_key = \"/b\"", voter, ""},
		{nfs + "[[export]]\npath = \"/\"", nfs + "[[export]]\npath = \"/\"\nread_only = true", voter, "export"},
		{"[[notify.webhook]]\nname = \"a\"\nurl = \"https://hook/s3cr3t\"", "", voter, "notify.webhook"},
	} {
		var keys []string
		for _, p := range Differences([]Report{
			{member.Member{Name: "n1", Voter: true}, NewNode(machine(t, c.first)).State()}, {c.m, NewNode(machine(t, c.second)).State()},
		}) {
			if p.Level == problem.Warning {
				keys = append(keys, p.Subject)
			}
			if strings.Contains(p.Line, "s3cr3t") || !strings.Contains(p.Line, "on n1") || !strings.Contains(p.Line, "strake config set") {
				t.Error(p.Line)
			}
		}
		if got := strings.Join(keys, " "); got != c.want {
			t.Errorf("%q and %q on %+v: %q, want %q", c.first, c.second, c.m, got, c.want)
		}
	}
}
