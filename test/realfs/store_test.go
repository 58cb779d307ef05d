//go:build linux

package realfs

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/strakefs/strake/client"
	"github.com/strakefs/strake/internal/backend/drive/drivetest"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/test/harness"
)

// server is a process whose drives are d0, d1 and so on.
type server struct {
	*harness.Process
	t       *testing.T
	machine harness.Machine
	program string
	volume  *client.Volume
	files   atomic.Int64 // how many it has acknowledged
}

func newServer(t *testing.T, name string, disks ...*disk) *server {
	s := &server{t: t, machine: harness.Machine{Netns: harness.NewNetns(t), Home: tempDir(t)}, program: harness.Program(t)}
	config := fmt.Sprintf("[cluster]\nname = %q\n[journal]\nmax = \"4KiB\"\n", name)
	for i, d := range disks {
		config += fmt.Sprintf("[[drive]]\nname = \"d%d\"\ndomain = \"%s%[1]d\"\npath = %[3]q\nreserve = \"4MiB\"\n", i, name, d.drive)
	}
	must(t, os.WriteFile(s.machine.Path("strake.toml"), []byte(config), 0o600))
	s.volume = client.NewLocal(s.machine.Path("store")).Volume("main")
	return s
}

func (s *server) command(args ...string) *exec.Cmd {
	cmd := s.machine.Command(s.program, args...)
	cmd.Env = append(cmd.Env, "STRAKE_DATA="+s.machine.Path("store"), "STRAKE_MACHINE_SYNC=off")
	return cmd
}

func (s *server) start() *server {
	s.Process = harness.Serve(s.t, s.command("serve", "--config", s.machine.Path("strake.toml")))
	return s
}

func (s *server) run(line string) string {
	s.t.Helper()
	out, err := s.command(strings.Fields(line)...).CombinedOutput()
	if err != nil {
		s.t.Fatalf("strake %s: %v: %s", line, err, out)
	}
	return string(out)
}

// falseWords are untrue of a store whose disks only come and go.
var falseWords = []string{"from a backup", "damaged", "older image", "another copy of this store", "taken over"}

// status fails the test if the status calls anything lost or damaged. Safe for concurrent use.
func (s *server) status() (st api.Status, err error) {
	out, _ := s.command("status", "--json").Output() // without JSON there is an error
	if err := json.Unmarshal(out, &st); err != nil {
		return st, err
	}
	text := fmt.Sprint(st.Problems, st.Advice)
	untrue := slices.ContainsFunc(falseWords, func(w string) bool { return strings.Contains(text, w) })
	if (untrue || st.Redundancy.Lost.Segments > 0 && !st.Redundancy.Outage) && !s.t.Failed() {
		s.t.Errorf("the status says: %s %+v", text, st.Redundancy)
	}
	return st, nil
}

func (s *server) awaitAbsent(d *disk) {
	s.t.Helper()
	harness.Eventually(s.t, "the status shows the disk as absent", func() error {
		st, err := s.status()
		if !slices.ContainsFunc(st.Drives, func(x api.Drive) bool { return strings.HasSuffix(x.Location, d.drive) && x.State != "online" }) {
			return fmt.Errorf("%q %w", st.Problems, err)
		}
		return nil
	})
}

func (s *server) awaitHealth() {
	s.t.Helper()
	harness.Eventually(s.t, "all is well", func() error {
		st, err := s.status()
		if st.Health != api.HealthOK || slices.ContainsFunc(st.Drives, func(x api.Drive) bool { return x.State != "online" }) {
			return fmt.Errorf("%q %+v %w", st.Problems, st.Redundancy, err)
		}
		return nil
	})
}

func content(n int64) []byte { return drivetest.Bytes(uint64(n), 150_000) }

func (s *server) addFile() error {
	n := s.files.Load()
	_, err := s.volume.Put(s.t.Context(), fmt.Sprint("f", n), bytes.NewReader(content(n)), nil)
	if err == nil {
		s.files.Add(1)
	}
	return err
}

// awaitWrite adds a file after an outage. A write waits for its drive without limit, so the test sets one, and shows what it waits for.
func (s *server) awaitWrite() {
	s.t.Helper()
	done := make(chan error, 1)
	go func() { done <- s.addFile() }()
	select {
	case err := <-done:
		must(s.t, err)
	case <-time.After(harness.Timeout):
		st, err := s.status()
		s.t.Fatalf("a write still waits after the outage: %q %+v (%v)", st.Problems, st.Drives, err)
	}
}

func (s *server) readFile(n int64) error {
	got, err := s.volume.ReadFile(s.t.Context(), fmt.Sprint("f", n))
	if err == nil && !bytes.Equal(got, content(n)) {
		return fmt.Errorf("file %d has other bytes", n)
	}
	return err
}

func (s *server) checkAll() {
	s.t.Helper()
	for n := range s.files.Load() {
		must(s.t, s.readFile(n))
	}
	s.run("fsck --online --deep")
	s.awaitHealth()
}

// TestLife gives a store its only copy on each file system, and scrubs it during every outage. It then adds a mirror, which must
// repair a block that has rotted below the page cache.
func TestLife(t *testing.T) {
	harness.NightlyOnly(t)
	forEach(t, fileSystems(), func(t *testing.T, f fileSystem) {
		d := f.make(t)
		s := newServer(t, "n1", d).start()
		must(t, s.addFile())
		for _, o := range outages {
			t.Log(o.name)
			if o.begin(t, d); !o.unnoticed {
				if out, err := s.command("job", "start", "--wait", "scrub", "deep").CombinedOutput(); err == nil {
					t.Errorf("a scrub of an absent disk succeeds: %s", out)
				}
				s.awaitAbsent(d)
			}
			o.end(t, d)
			s.awaitWrite()
			s.awaitHealth()
			s.checkAll()
		}
		s.run("drive add mirror " + ext4.make(t).drive + " --mirror --domain mirror")
		s.run("flush --copies")
		expectRepair(s, d)
		must(t, s.Stop())
		s.start().checkAll()
	})
}

func expectRepair(s *server, d *disk) {
	segments, err := filepath.Glob(d.drive + "/seg/*/*")
	must(s.t, err)
	stored, err := os.ReadFile(segments[0])
	must(s.t, err)
	d.flip(stored[100_000:100_032])
	if out := s.run("job start --wait scrub deep"); !strings.Contains(out, "1 of them are repaired") {
		s.t.Errorf("a scrub of a rotten block says: %s", out)
	}
}

func (s *server) awaitProblem(text string) {
	s.t.Helper()
	harness.Eventually(s.t, "the status says "+text, func() error {
		if st, err := s.status(); !strings.Contains(fmt.Sprint(st.Problems), text) {
			return fmt.Errorf("%q %w", st.Problems, err)
		}
		return nil
	})
}

// Neither a sleeping disk nor that of the backups is probed, and a read-only one passes its probes.
func TestStatusNamesQuietFailures(t *testing.T) {
	sleeper, backups := ext4.make(t), ext4.make(t)
	s := newServer(t, "n1", &disk{drive: tempDir(t)}, sleeper)
	config, err := os.ReadFile(s.machine.Path("strake.toml"))
	must(t, err)
	must(t, os.WriteFile(s.machine.Path("strake.toml"), fmt.Appendf(config, "spindown = true\n[backup]\nto = [%q]\n", backups.drive), 0o600))
	s.start()
	harness.Eventually(t, "the backup place is in use", func() error { _, err := os.Stat(backups.drive + "/claim"); return err })
	must(t, s.Stop())
	pull(t, backups)
	s.start().awaitProblem("nothing is mounted at " + backups.at)
	expectEmpty(t, backups.at)

	detach(t, sleeper)
	s.awaitAbsent(sleeper)
	must(t, s.Signal(syscall.SIGSTOP))
	remount(t, sleeper)
	harness.Eventually(t, "it is read-only", func() error { _, err := try(t, "mount -o remount,ro %s", sleeper.at); return err })
	must(t, s.Signal(syscall.SIGCONT))
	s.awaitProblem("d1 takes no writes")
}

func TestMirror(t *testing.T) {
	a, b := ext4.make(t), xfs.make(t)
	pullUnderLoad(newServer(t, "n1", a, b).start(), a, b)
}

func TestMirrorOnTwoNodes(t *testing.T) {
	a, b := ext4.make(t), xfs.make(t)
	leader, node := newServer(t, "n1", a), newServer(t, "n2", b)
	leader.machine.Connect("10.20.0.1", node.machine.Netns, "10.20.0.2")
	leader.start().run("cluster init")
	var invited api.ClusterInvited
	must(t, json.Unmarshal([]byte(leader.run("cluster invite --json")), &invited))
	node.run("cluster join --name n2 " + invited.Invite)
	node.start()
	harness.Until(t, "the node's drive is added", func() bool { return strings.Contains(leader.run("drive list"), b.drive) })
	pullUnderLoad(leader, a, b)
}

// pullUnderLoad takes each disk of a mirror away ten times, or once in CI. No read or write may fail meanwhile.
func pullUnderLoad(s *server, disks ...*disk) {
	t := s.t
	s.run("policy set / copies=hot:2")
	must(t, s.addFile())
	s.run("flush --copies")
	expectRepair(s, disks[1])

	ctx, stop := context.WithCancel(t.Context())
	var load sync.WaitGroup
	defer load.Wait()
	defer stop()
	read := int64(0)
	for pause, step := range map[time.Duration]func() error{
		200 * time.Millisecond: s.addFile,
		100 * time.Millisecond: func() error { read++; return s.readFile(read % s.files.Load()) },
		time.Second:            func() error { _, err := s.status(); return err },
	} {
		load.Go(func() {
			for clock.Sleep(ctx, clock.Real, pause) == nil {
				if err := step(); err != nil {
					t.Errorf("under load: %v", err)
					return
				}
			}
		})
	}
	awaitWrites := func() {
		before := s.files.Load()
		harness.Until(t, "writes go on", func() bool { return s.files.Load() > before+1 || t.Failed() })
	}
	for round := range harness.Size(1, 10) {
		for i, d := range disks {
			o := outages[(1+round+i)%len(outages)]
			t.Log(round, i, o.name)
			if o.begin(t, d); !o.unnoticed {
				s.awaitAbsent(d)
				awaitWrites()
			}
			o.end(t, d)
			awaitWrites()
			s.awaitHealth()
			s.run("flush --copies")
		}
	}
	stop()
	load.Wait()
	s.checkAll()
}
