//go:build linux

package rsync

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
	"testing"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/harness"
)

// server is shared by all seeds.
type server struct {
	program, address, token, mount string
}

func serve(t *testing.T) *server {
	dir := t.TempDir()
	s := &server{program: harness.Program(t), mount: dir + "/mount"}
	process := harness.ServeUntilEnd(t, exec.Command(s.program, "serve", "--data", dir+"/data", "--listen", "127.0.0.1:0", "--mount", s.mount))
	s.address = strings.TrimPrefix(process.URL("rest"), "http://")
	token, err := exec.Command(s.program, "--data", dir+"/data", "token", "create", "copier", "--role", "admin").Output()
	must(t, err)
	s.token = strings.TrimSpace(string(token))
	return s
}

// The ways to copy.
const (
	syncIn  = "sync-in"
	syncOut = "sync-out"
	migrate = "migrate"
)

// trial is one source that Strake and rsync copy again and again.
type trial struct {
	*generator // of the source
	server     *server
	proxy      *proxy
	way        string
	cache      string   // holds the journal
	dest       string   // Strake's copy
	reference  string   // rsync's copy
	want       listing  // of the reference
	args       []string // of strake
	excludes   []string // flags of both programs
}

func newTrial(t *testing.T, s *server, way string, seed int) *trial {
	dir, name := t.TempDir(), fmt.Sprintf("/%s-%d", way, seed)
	source := dir + "/source"
	r := &trial{server: s, proxy: newProxy(t, s.address), way: way, cache: dir + "/cache", dest: s.mount + name, reference: dir + "/rsync"}
	switch way {
	case syncIn:
		r.args = []string{"sync", "--delete", source, "strake:" + name}
	case syncOut:
		source, r.dest = s.mount+name, dir+"/copy"
		r.args = []string{"sync", "--delete", "strake:" + name, r.dest}
	case migrate:
		r.args = []string{"migrate", "--delete", source + "/", name}
	}
	r.generator = newGenerator(t, source, name)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("strake %q with %q, after:\n%s", r.args, r.excludes, strings.Join(r.log, "\n"))
		}
		must(t, os.RemoveAll(s.mount+name)) // -count uses the name again
	})
	return r
}

// report is what a run prints with --json.
type report struct {
	Files, Bytes, Directories, Links, Other, Attributes, Deleted int64

	Erasable    bool `json:"source_can_be_erased"`
	Differences []struct{ Path, Kind string }

	exit    int // -1: killed
	output  string
	traffic progress
}

// run runs the copier, and kills it as soon as stop holds, unless that is nil.
func (r *trial) run(stop func(progress) bool, flags ...string) (rep report) {
	r.t.Helper()
	r.note("== strake " + strings.Join(append(r.args[:1:1], flags...), " "))
	ctx, kill := context.WithTimeout(r.t.Context(), harness.Timeout)
	defer kill()
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, r.server.program, slices.Concat(r.args, r.excludes, flags, []string{"--json", "--server", r.proxy.url})...)
	cmd.Env = append(os.Environ(), "STRAKE_TOKEN="+r.server.token, "XDG_CACHE_HOME="+r.cache)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	stopped := r.proxy.begin(stop)
	go func() {
		select {
		case <-stopped:
			kill()
		case <-ctx.Done():
		}
	}()
	err := cmd.Run()
	rep.traffic, rep.exit, rep.output = r.proxy.end(), cmd.ProcessState.ExitCode(), stdout.String()+stderr.String()
	if rep.exit == -1 && ctx.Err() == context.Canceled {
		r.note(fmt.Sprintf("== killed at %+v", rep.traffic))
	} else if json.NewDecoder(&stdout).Decode(&rep) != nil {
		r.t.Fatalf("the run printed no report: %v\n%s", err, rep.output)
	}
	return rep
}

// copy runs the copier to its end, and requires the result that rsync gets.
func (r *trial) copy(flags ...string) report {
	r.t.Helper()
	r.rsync()
	return r.copyAgain(flags...)
}

// copyAgain is copy for a source that has not changed since rsync ran.
func (r *trial) copyAgain(flags ...string) report {
	r.t.Helper()
	rep := r.run(nil, flags...)
	if rep.exit != 0 {
		r.t.Errorf("exit status %d:\n%s", rep.exit, rep.output)
	}
	got, want := walk(r.t, r.dest), r.want
	if differing := unlike(got, want); differing != nil {
		source := walk(r.t, r.root)
		for _, path := range differing {
			// A directory that stays only for a protected file has the time at which it was emptied.
			if _, ok := source[path]; !ok && slices.Equal(got[path].names, want[path].names) {
				a, b := got[path].attributes, want[path].attributes
				if a.Mtime = b.Mtime; a == b {
					continue
				}
			}
			r.t.Errorf("%.300q\nstrake: %v\n rsync: %v\nsource: %v", path, got[path], want[path], source[path])
		}
	}
	if r.t.Failed() {
		r.t.FailNow()
	}
	return rep
}

// foreign is the name of a file that the test puts into a copy. A migration must keep it.
const foreign = "foreign.tmp"

// rsync brings the reference up to date.
func (r *trial) rsync() {
	r.t.Helper()
	// rsync does not break a hard link that only the destination has: see --hard-links in its manual.
	// It can also fail on the default ACL of a directory that it has just replaced with a file.
	for path, e := range r.want {
		now, err := os.Lstat(filepath.Join(r.root, path))
		if len(e.names) > 1 || err == nil && !now.IsDir() && e.fileType() == unix.S_IFDIR {
			must(r.t, os.RemoveAll(filepath.Join(r.reference, path)))
		}
	}
	args := []string{"-aHAXS", "--numeric-ids", "--delete", "--modify-window=-1", "--filter=protect " + foreign, r.root + "/", r.reference}
	if out, err := exec.Command("rsync", append(args, r.excludes...)...).CombinedOutput(); err != nil {
		r.t.Fatalf("rsync: %v\n%s", err, out)
	}
	r.want = walk(r.t, r.reference)
	// When it makes a directory sticky, rsync can lose the owning group's permissions in its ACL.
	for path, e := range r.want {
		if e.fileType() == unix.S_IFDIR && e.Mode&unix.S_ISVTX != 0 {
			if source, err := describe(filepath.Join(r.root, path), make([]byte, 4096)); err == nil && source.Mode == e.Mode {
				e.Xattrs = source.Xattrs
				r.want[path] = e
			}
		}
	}
}
