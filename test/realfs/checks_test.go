//go:build linux

package realfs

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/test/harness"
)

// flipLargest damages the largest file that matches a pattern, and leaves its good content in the page cache.
func flipLargest(t *testing.T, on *disk, pattern string) {
	t.Helper()
	run(t, "sync --file-system %s", on.at)
	names, err := filepath.Glob(pattern)
	must(t, err)
	var largest []byte
	for _, name := range names {
		if data, _ := os.ReadFile(name); len(data) > len(largest) {
			largest = data
		}
	}
	if len(largest) == 0 {
		t.Fatalf("no file matches %s", pattern)
	}
	block := len(bytes.TrimRight(largest, "\x00")) / 2 &^ 4095
	on.flip(largest[block:min(block+256, len(largest))])
}

func randomBytes(n int) []byte {
	data := make([]byte, n)
	rand.Read(data)
	return data
}

// checkedServer is a server whose checks are tested.
type checkedServer struct {
	*harness.Process
	t             *testing.T
	machine       *harness.Machine
	program, data string
}

func startChecked(t *testing.T, m *harness.Machine, data, config string) *checkedServer {
	s := &checkedServer{t: t, machine: m, program: harness.Program(t), data: data}
	must(t, os.WriteFile(data+".toml", []byte("[s3]\nlisten = \"127.0.0.1:0\"\n"+config), 0o600))
	s.Process = harness.Serve(t, s.serve())
	return s
}

func (s *checkedServer) serve() *exec.Cmd {
	return s.machine.Command(s.program, "serve", "--data", s.data, "--config", s.data+".toml", "--listen", "127.0.0.1:0")
}

// expect runs a command, whose output must contain want.
func (s *checkedServer) expect(succeeds bool, want string, args ...string) []byte {
	s.t.Helper()
	out, err := s.machine.Command(s.program, append(args, "--data", s.data)...).CombinedOutput()
	if (err == nil) != succeeds || !strings.Contains(string(out), want) {
		s.t.Fatalf("strake %s: %v, want %q in:\n%s", args, err, want, out)
	}
	return out
}

func TestVerifyReadsTheDevice(t *testing.T) {
	for name, scheme := range map[string]string{"directory": "", "bucket": "file://"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			on, m := ext4.make(t), harness.NewMachine(t)
			source := m.Path("films")
			must(t, os.Mkdir(source, 0o755))
			must(t, os.WriteFile(source+"/film", randomBytes(3<<20), 0o644))
			old := startChecked(t, m, m.Path("old"), "")
			old.expect(true, "", "migrate", source, "/")
			var key api.AccessKey
			must(t, json.Unmarshal(old.expect(true, "", "access-key", "create", "admin", "--json"), &key))
			must(t, os.WriteFile(m.Path("keys"), fmt.Appendf(nil, "AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n", key.ID, key.Secret), 0o600))

			s := startChecked(t, m, m.Path("new"), fmt.Sprintf("[[drive]]\nname = \"d\"\npath = %q\nreserve = \"4MiB\"\n", scheme+on.drive))
			commands := [][]string{
				{"migrate", "--verify", "s3://films", "--from", old.URL("s3"), "--keys-file", m.Path("keys")},
				{"migrate", "--verify", source, "/copy"}, // it shares the chunks
				{"sync", "--verify", "strake:/copy", m.Path("out")},
			}
			for _, args := range commands {
				s.expect(true, "can be erased", args...)
			}
			s.expect(true, "", "cat", "/films/film")
			flipLargest(t, on, on.drive+"/seg/*/*")
			for _, args := range commands {
				s.expect(false, "Do not erase", args...)
			}
		})
	}
}

func TestChecksReadTheLocalDisk(t *testing.T) {
	t.Parallel()
	on, m := ext4.make(t), harness.NewMachine(t)
	s := startChecked(t, m, on.at+"/data", "")
	must(t, os.WriteFile(m.Path("film"), randomBytes(1<<20), 0o644))
	s.expect(true, "", "put", m.Path("film"), "/films/film")
	s.expect(true, "can be erased", "sync", "--verify", "strake:/films", on.at+"/out")
	flipLargest(t, on, on.at+"/out/film")
	s.expect(false, "has other content", "sync", "--verify-only", "strake:/films", on.at+"/out")

	must(t, s.Stop())
	must(t, s.Restart(s.serve())) // which writes a table
	for _, c := range [][2]string{{"meta/*.sst", ".sst is damaged"}, {"keyring", "data directory: "}} {
		flipLargest(t, on, s.data+"/"+c[0])
		s.expect(false, c[1], "fsck", "--online", "--deep")
		s.expect(true, "", "fsck", "--online", "--deep", "--repair")
	}
}

func TestVoterScrubsTheDevice(t *testing.T) {
	t.Parallel()
	on := ext4.make(t)
	o := raft.Options{ID: 1, FS: osfs.OS{}, Dir: on.drive, Log: slog.New(slog.DiscardHandler)} // a sole voter sends nothing
	must(t, raft.Bootstrap(o, ""))
	value := randomBytes(64 << 10)
	lead := func(work func(*raft.Leader)) {
		n, err := raft.Open(o)
		must(t, err)
		defer func() { _ = n.Close() }()
		l, err := n.AwaitLeadership(t.Context())
		must(t, err)
		work(l)
	}
	lead(func(l *raft.Leader) {
		_, err := l.Update(t.Context(), kv.UpdateOptions{}, func(tx kv.Tx) error { tx.Put([]byte("k"), value); return nil })
		must(t, errors.Join(err, l.Sync(t.Context())))
		flipLargest(t, on, on.drive+"/log/*.log")
		must(t, l.Scrub(t.Context()))
	})
	run(t, "umount %s", on.at) // the kernel forgets, as at a reboot
	must(t, on.mount())
	lead(func(l *raft.Leader) {
		must(t, l.View(t.Context(), func(r kv.Reader) error {
			got, _, err := r.Get([]byte("k"))
			if !bytes.Equal(got, value) {
				t.Error("the value is lost")
			}
			return err
		}))
		manifests, _ := filepath.Glob(on.drive + "/tables-*/MANIFEST-*")
		flipLargest(t, on, manifests[len(manifests)-1])
		if err := l.Scrub(t.Context()); !errors.Is(err, fsapi.Corrupt) {
			t.Errorf("scrub of a damaged manifest: %v", err)
		}
	})
}
