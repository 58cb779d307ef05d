package clients

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/vm"
)

// TestTogether has two machines that mount by NFS, of versions 3 and 4, and programs on the server's own mount,
// work on the same files. What one closed the next reads, and locks hold between all.
func TestTogether(t *testing.T) {
	rounds := harness.Size(3, 6)
	if os.Getenv("STRAKE_LONG") != "" {
		rounds = 300
	}
	together(t, rounds, 0)
}

// TestTogetherKilled kills the server meanwhile. All programs, also those on its own mount, go on and keep
// their locks, and what was durable is there.
func TestTogetherKilled(t *testing.T) {
	rounds, kills := harness.Size(4, 6), 1
	if os.Getenv("STRAKE_LONG") != "" {
		rounds, kills = 100, 20
	}
	together(t, rounds, kills)
}

// together starts all processes, and checks what they did. Each goes through all rooms in
// every round.
func together(t *testing.T, rounds, kills int) {
	s := mounted(t)
	all := []string{"nfs1", "nfs2", "fuse"}
	s.prepare(all)
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	environ := func(client, name, dir string) string {
		b, err := json.Marshal(part{client, name, dir, all, rounds, kills > 0})
		if err != nil {
			t.Fatal(err)
		}
		return partEnv + "=" + string(b)
	}

	var machines []*vm.Machine
	for i, client := range all[:2] {
		script := "rpcbind\n" + s.strake + " mount --via nfs -o vers=" + []string{"3", "4.2"}[i] + " --server server /mnt/strake || exit\n"
		for _, name := range processes {
			script += fmt.Sprintf("env '%s' %s -test.run '^TestPart$' >%s 2>&1 & pids+=($!)\n", environ(client, name, "/mnt/strake/shared"), self, name)
		}
		names := strings.Join(processes, " ")
		script += "for pid in ${pids[@]}; do wait $pid || failed=yes; done\n" // wait -n misses those that end together
		script += "cat " + names + "\numount /mnt/strake && [ -z \"$failed\" ]"
		machines = append(machines, s.Start(script))
	}

	every := rounds / (kills + 1) // the server is killed whenever one process has done so many
	var out bytes.Buffer          // of all processes
	var mu sync.Mutex             // guards out
	var group sync.WaitGroup
	for _, name := range processes {
		c := exec.CommandContext(t.Context(), self, "-test.run", "^TestPart$")
		c.Env = append(os.Environ(), environ("fuse", name, filepath.Join(s.mount, "shared")))
		pipe, err := c.StdoutPipe()
		if err == nil {
			err = c.Start()
		}
		if err != nil {
			t.Fatal(err)
		}
		group.Go(func() {
			lines, done := bufio.NewScanner(pipe), 0
			for lines.Scan() {
				mu.Lock()
				out.WriteString(lines.Text() + "\n")
				mu.Unlock()
				if name != "a" || !strings.Contains(lines.Text(), `"data"`) {
					continue
				}
				if done++; done%every == 0 && done/every <= kills {
					s.process.Kill()
					s.start()
				}
			}
			if err := c.Wait(); err != nil {
				t.Errorf("fuse.%s: %v", name, err)
			}
		})
	}
	for i, m := range machines {
		printed, ok := m.Wait()
		if !ok {
			t.Errorf("%s failed", all[i])
		}
		mu.Lock()
		out.WriteString(printed)
		mu.Unlock()
	}
	group.Wait()
	s.judge(&out, all)
}

// judge reads what the processes printed and what they left.
func (s *server) judge(out io.Reader, all []string) {
	h := history{ends: map[string]string{}}
	for _, room := range rooms(all) {
		b, err := os.ReadFile(filepath.Join(s.mount, "shared", fileOf(room)))
		if err != nil {
			s.t.Fatal(err)
		}
		h.ends[room] = string(b)
	}
	lines := bufio.NewScanner(out)
	for lines.Scan() {
		var e event
		if err := json.Unmarshal(lines.Bytes(), &e); err == nil {
			h.events = append(h.events, e)
		} else if s.t.Failed() {
			s.t.Log(lines.Text())
		}
	}
	for _, v := range h.check() {
		s.t.Error(v)
	}
	// How often a lock went from one client to another.
	last, passed, cut := "", 0, 0
	rs, _ := parse(h.ends[logRoom])
	for _, r := range rs {
		client, _, _ := strings.Cut(r.By, ".")
		if client != last {
			passed++
		}
		last = client
	}
	for _, e := range h.events {
		if e.Cut {
			cut++
		}
	}
	s.t.Logf("%d events, %d cut short; the lock of the log went from client to client %d times in %d", len(h.events), cut, passed, len(rs))
}

// server is one that can be killed, with a mount on this machine.
type server struct {
	*vm.Net
	t       *testing.T
	strake  string // path of the program
	mount   string
	args    []string
	process *harness.Process
}

// mounted starts a server until the test ends.
func mounted(t *testing.T) *server {
	t.Helper()
	s := &server{Net: vm.New(t), t: t, strake: harness.Program(t)}
	dir := t.TempDir()
	s.mount = filepath.Join(dir, "mount")
	cfg := filepath.Join(dir, "strake.toml")
	text := strings.Replace(configuration, "[nfs]\n", "[nfs]\ngrace = \"15s\"\n", 1)
	if err := os.WriteFile(cfg, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	s.args = []string{"serve", "--data", filepath.Join(dir, "data"), "--config", cfg, "--mount", s.mount}
	t.Cleanup(func() { _ = unix.Unmount(s.mount, unix.MNT_DETACH) }) // if the server has left it
	s.process = harness.ServeUntilEnd(t, s.Command(s.strake, s.args...))
	return s
}

// start starts a server that was killed, and returns when it is ready.
func (s *server) start() {
	if err := s.process.Restart(s.Command(s.strake, s.args...)); err != nil {
		s.t.Error(err)
	}
}

// rooms are those of all clients, and of each.
func rooms(all []string) []string {
	out := []string{"data", logRoom, "ring"}
	for _, c := range all {
		out = append(out, "flock-"+c)
	}
	return out
}

// prepare makes the files that the processes share.
func (s *server) prepare(all []string) {
	files := map[string]string{"over": "0\n", "kept": ""}
	for _, room := range rooms(all) {
		files[fileOf(room)], files[room+"/lock"] = "", ""
	}
	for _, c := range all {
		files["message-"+c] = "0\n"
		for _, name := range processes {
			files["at-"+c+"."+name] = "0\n"
		}
	}
	dir := filepath.Join(s.mount, "shared")
	if err := os.MkdirAll(filepath.Join(dir, "signs"), 0o755); err != nil {
		s.t.Fatal(err)
	}
	for name, content := range files {
		path := filepath.Join(dir, name)
		err := os.MkdirAll(filepath.Dir(path), 0o755)
		if err == nil {
			err = os.WriteFile(path, []byte(content), 0o644)
		}
		if err != nil {
			s.t.Fatal(err)
		}
	}
}
