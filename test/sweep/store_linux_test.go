package sweep

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// file is what a user has stored.
type file struct {
	volume, path string
	content      []byte
	explained    string // the output of 'strake explain', which names its segments
}

// store is a layout on disk. Its drives and data directories are directly below root.
type store struct {
	layout
	t       *testing.T // of the current trial
	program string
	net     *harness.Netns
	root    string
	files   []file
	servers []*harness.Process
}

// unshipped is the file that is written just before a kill, when only the log of the metadata has it.
const unshipped = "/unshipped"

// newStore fills a layout in two runs of its servers. It leaves copies of the state after each beside the root. The
// first run writes format 14 and the second the newest, so the store has both versions of frames and both hashes.
func newStore(t *testing.T, program string, l layout, how end) *store {
	dir, err := os.MkdirTemp("", "sweep") // short enough for sockets
	s := &store{layout: l, t: t, program: program, root: filepath.Join(dir, "s")}
	s.must(err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	s.net = harness.NewNetns(t)
	s.must(os.MkdirAll(s.path("bucket"), 0o700))
	s.configure("data.max_format = 14\n")
	s.must(s.launch(0).Ready())
	if len(l.nodes) > 1 {
		s.formCluster()
	}
	s.run("policy", "set", "/", "copies="+l.copies)
	s.run("kit", "create", "--output", s.root+".kit")
	s.put("main", "/deleted", 9<<10)
	s.put("main", "/inline", 100)
	s.put("main", "/large", 1200<<10)
	s.run("snapshot", "create", "first")
	s.settle()
	s.run("rm", "/deleted")
	s.files[0].path = "/.strake/snapshots/first/deleted"
	s.stop()
	s.copyTree(s.root, s.root+".older")

	s.configure("")
	s.must(s.start())
	s.must(s.servers[0].Await(func() error { // a cluster raises its format after the heartbeat that finds the last node
		_, err := s.try("volume", "create", "second", "--hash", "blake3", "--policy", "copies="+l.copies) // the older keyring lacks its key
		return err
	}))
	s.put("second", "/small", 40<<10) // in several blocks
	s.settle()
	if how == killed {
		s.put("main", unshipped, 100)
	}
	if how == stopped {
		s.stop()
	}
	s.kill()
	if how == lost {
		s.destroyDataDirs()
	}
	s.copyTree(s.root, s.root+".base")
	return s
}

const commonConfig = `[read]
outage_wait = "0s"
[write]
flush_age = "1h"
[scrub]
shallow = "0s"
deep = "0s"
`

// configure writes the configuration of each node, beginning with keys.
func (s *store) configure(keys string) {
	for i, text := range s.nodes {
		s.must(os.WriteFile(s.config(i), []byte(keys+commonConfig+strings.ReplaceAll(text, "ROOT", s.root)), 0o600))
	}
}

func (s *store) formCluster() {
	s.run("cluster", "init")
	for i := 1; i < len(s.nodes); i++ {
		invite := regexp.MustCompile(`strake-join-\S+`).FindString(s.run("cluster", "invite"))
		s.run("cluster", "join", "--config", s.config(i), "--data", s.dataDir(i), invite)
		s.launch(i)
	}
	s.must(s.awaitCluster())
}

func (s *store) awaitCluster() error {
	return s.servers[0].Await(func() error {
		_, err := s.try("cluster", "check")
		return err
	})
}

func (s *store) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *store) path(name string) string { return filepath.Join(s.root, name) }
func (s *store) dataDir(node int) string { return s.path(fmt.Sprint("data", node)) }
func (s *store) config(node int) string  { return fmt.Sprintf("%s.%d.toml", s.root, node) }

func (s *store) copyTree(from, to string) {
	s.must(os.RemoveAll(to))
	if out, err := exec.Command("cp", "-a", "--sparse=always", from, to).CombinedOutput(); err != nil {
		s.t.Fatalf("cp: %v: %s", err, out)
	}
	// By this file's inode a server knows that it was not restored from a backup, which would make it more careful than usual.
	if lock := "data0/lock"; os.Remove(filepath.Join(to, lock)) == nil {
		s.must(os.Link(filepath.Join(from, lock), filepath.Join(to, lock)))
	}
}

func (s *store) destroy(dir string) {
	syscall.Unmount(dir, syscall.MNT_DETACH) // if it is a bad disk
	s.must(errors.Join(os.RemoveAll(dir), os.RemoveAll(dir+".disk")))
}

func (s *store) destroyDataDirs() {
	for i := range s.nodes {
		s.destroy(s.dataDir(i))
	}
}

// try runs a command on the first node, and returns its standard output.
func (s *store) try(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), harness.Timeout)
	defer cancel()
	cmd := s.net.CommandContext(ctx, s.program, args...)
	var stderr bytes.Buffer
	cmd.Env, cmd.Stderr = append(os.Environ(), "STRAKE_DATA="+s.dataDir(0)), &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("strake %s: %w\n%.2000q\n%s", strings.Join(args, " "), err, out, &stderr)
	}
	return string(out), err
}

func (s *store) run(args ...string) string {
	s.t.Helper()
	out, err := s.try(args...)
	s.must(err)
	return out
}

func (s *store) serve(args ...string) *harness.Process {
	p := harness.Start(s.t, s.net.Command(s.program, append([]string{"serve", "--listen", "off"}, args...)...))
	s.servers = append(s.servers, p)
	return p
}

func (s *store) launch(node int) *harness.Process {
	return s.serve("--data", s.dataDir(node), "--config", s.config(node))
}

func (s *store) start() error {
	for i := range s.nodes {
		s.launch(i)
	}
	if len(s.nodes) > 1 {
		return s.awaitCluster()
	}
	return s.servers[0].Ready()
}

func (s *store) stop() {
	for _, p := range s.servers {
		p.Signal(syscall.SIGTERM)
	}
	for _, p := range s.servers {
		harness.Until(s.t, "the server has stopped", p.Exited)
		if len(s.servers) == 1 { // the last voter of a cluster may report that it lacks a majority
			s.must(p.Stop())
		}
	}
	s.servers = nil
}

func (s *store) kill() {
	for _, p := range s.servers {
		p.Kill()
	}
	s.servers = nil
}

func (s *store) put(volume, path string, size int) {
	f := file{volume: volume, path: path, content: make([]byte, size)}
	rand.Read(f.content)
	s.must(os.WriteFile(s.root+".upload", f.content, 0o600))
	s.run("put", "-V", volume, s.root+".upload", path)
	s.files = append(s.files, f)
}

// settle waits for all copies, and notes where the new files are.
func (s *store) settle() {
	s.run("debug", "quiesce")
	for i := range s.files {
		if f := &s.files[i]; f.explained == "" {
			f.explained = s.run("explain", "--json", "-V", f.volume, f.path)
		}
	}
}
