package released

import (
	"archive/tar"
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/test/harness"
)

// programsEnv names the directory of the programs to a test that runs itself again.
const programsEnv = "STRAKE_RELEASED_PROGRAMS"

// built is a directory with the programs: strake, which is $STRAKE_BIN where that is
// set, and tree.
var built = sync.OnceValues(func() (string, error) {
	if dir := os.Getenv(programsEnv); dir != "" {
		return dir, nil
	}
	dir, err := os.MkdirTemp("", "strake")
	if err != nil {
		return "", err
	}
	build := []string{"build", "-o", dir, "github.com/strakefs/strake/test/tree"}
	if bin := os.Getenv("STRAKE_BIN"); bin != "" {
		err = os.Symlink(bin, filepath.Join(dir, "strake"))
	} else {
		build = append(build, "github.com/strakefs/strake/cmd/strake")
	}
	if out, berr := exec.Command("go", build...).CombinedOutput(); berr != nil {
		err = fmt.Errorf("%w: %s", berr, out)
	}
	return dir, err
})

func TestMain(m *testing.M) {
	code := m.Run()
	if dir, err := built(); err == nil && os.Getenv(programsEnv) == "" {
		os.RemoveAll(dir)
	}
	os.Exit(code)
}

func programs(t *testing.T) string {
	t.Helper()
	dir, err := built()
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// store is an unpacked store and its server.
type store struct {
	*testing.T
	bin, dir string
	record   string   // where what it holds is recorded
	data     string   // its data directory
	serve    []string // flags that every command which opens it takes
	server   *harness.Process
	varying  []string // fields of answers that are not compared, besides the passing ones
}

// archives returns the archives that match a pattern, oldest format first.
func archives(t *testing.T, pattern string) []string {
	t.Helper()
	all, err := filepath.Glob(pattern)
	if err != nil || len(all) == 0 {
		t.Fatal("there is no", pattern, err)
	}
	padded := func(archive string) string {
		major, minor, _ := strings.Cut(filepath.Dir(archive), ".")
		return fmt.Sprintf("%4s%4s", major, minor)
	}
	slices.SortStableFunc(all, func(a, b string) int { return strings.Compare(padded(a), padded(b)) })
	return all
}

// sample returns the archives of the oldest format, which passes through every migration, of the newest, and those
// named in also. A nightly run gets them all.
func sample(t *testing.T, pattern string, also ...string) []string {
	t.Helper()
	all := archives(t, pattern)
	if harness.Nightly() {
		return all
	}
	ends := []string{filepath.Dir(all[0]), filepath.Dir(all[len(all)-1])}
	return slices.DeleteFunc(all, func(a string) bool { return !slices.Contains(ends, filepath.Dir(a)) && !slices.Contains(also, a) })
}

func TestStoresOpenWhole(t *testing.T) {
	harness.Slow(t)
	harness.FUSE(t)
	// A killed store has the records of a stopped one and a log to replay, so CI opens that of every format.
	// It starts only those of the sample again, and loads only their backups.
	sampled := sample(t, "*/*-*ed.tar.gz")
	for _, archive := range append(archives(t, "*/*-killed.tar.gz"), sample(t, "*/*-stopped.tar.gz")...) {
		t.Run(strings.TrimSuffix(archive, ".tar.gz"), func(t *testing.T) {
			s := open(t, archive)
			s.start()
			s.place()
			s.compare()
			s.answers()
			s.thrown()
			s.write("/new", "written by a later version")
			s.stop()
			s.run("fsck", s.serve...)
			if !slices.Contains(sampled, archive) {
				return
			}
			s.start()
			s.compare()
			if got := s.strake("cat", "/new"); got != "written by a later version" {
				t.Errorf("what was written is %q", got)
			}
			s.stop()
			s.people()
			s.backups()
		})
	}
}

func open(t *testing.T, archive string) *store {
	t.Helper()
	dir, err := os.MkdirTemp("", "strake") // short, for the path of a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	kind, _, _ := strings.Cut(filepath.Base(archive), "-")
	s := &store{T: t, bin: programs(t), dir: dir, record: filepath.Join(filepath.Dir(archive), kind), data: filepath.Join(dir, kind)}
	unpack(t, archive, dir)
	for _, m := range []string{"mnt", "second", "plain"} {
		if err := os.Mkdir(filepath.Join(dir, m), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if kind == "bucket" {
		s.serve = []string{"--bucket", "file://" + dir + "/objects", "--password-file", dir + "/password"}
		s.varying = []string{"password"} // where it is kept: the data directory that had it is not in the archive
		return s
	}
	config := dir + "/config.toml"
	if err := os.WriteFile(config, fmt.Appendf(nil, "[keys]\nfile = %q\n", dir+"/keep/keyfile"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.serve = []string{"--config", config}
	return s
}

func unpack(t *testing.T, archive, to string) {
	t.Helper()
	f, err := os.Open(archive)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(bufio.NewReader(f))
	if err != nil {
		t.Fatal(err)
	}
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(to, filepath.FromSlash(h.Name))
		if h.Typeflag == tar.TypeDir {
			err = os.MkdirAll(path, 0o700)
		} else {
			err = extract(path, r)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func extract(path string, r io.Reader) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, r)
	return errors.Join(err, f.Close())
}

func (s *store) command(args ...string) *exec.Cmd {
	c := exec.Command(filepath.Join(s.bin, "strake"), args...)
	c.Env = append(os.Environ(), "STRAKE_DATA="+s.data)
	return c
}

// strake is what a command prints.
func (s *store) strake(args ...string) string {
	s.Helper()
	c := s.command(args...)
	var stderr bytes.Buffer
	c.Stderr = &stderr
	out, err := c.Output()
	if err != nil {
		s.Errorf("strake %s: %v\n%s%s", strings.Join(args, " "), err, out, stderr.Bytes())
	}
	return string(out)
}

func (s *store) run(command string, args ...string) {
	s.Helper()
	s.strake(append([]string{command}, args...)...)
}

func (s *store) start() {
	s.Helper()
	s.begin(append([]string{"serve", "--listen", "off", "--mount", s.dir + "/mnt"}, s.serve...)...)
	for _, v := range []string{"second", "plain"} {
		s.strake("mount", s.dir+"/"+v, "-V", v)
	}
}

// begin starts a server and waits until it is ready.
func (s *store) begin(args ...string) {
	s.Helper()
	s.Cleanup(func() { // what a server that was killed has left
		for _, m := range []string{"mnt", "second", "plain"} {
			_ = syscall.Unmount(s.dir+"/"+m, syscall.MNT_DETACH)
		}
	})
	s.server = harness.Serve(s, s.command(args...))
}

func (s *store) stop() {
	s.Helper()
	if err := s.server.Stop(); err != nil {
		s.Error(err)
	}
}

// made is the directory in which a store was made.
var made = regexp.MustCompile(`/tmp/strake\.\w+`)

// place says where the drives are now, as after a move to another machine.
func (s *store) place() {
	s.Helper()
	text, err := os.ReadFile(s.record + "/asked/drives.json")
	if err != nil {
		s.Fatal(err)
	}
	var then struct {
		Drives []struct{ Name, Where string }
	}
	if err := json.Unmarshal(text, &then); err != nil {
		s.Fatal(err)
	}
	for _, d := range then.Drives {
		s.strake("drive", "set", d.Name, "--path", made.ReplaceAllLiteralString(d.Where, s.dir))
	}
}

// compare looks at all that a mount shows, each file's content included.
func (s *store) compare() {
	s.Helper()
	records, err := filepath.Glob(s.record + "/*.txt")
	if err != nil || len(records) == 0 {
		s.Fatal("nothing is recorded", err)
	}
	for _, record := range records {
		name := strings.TrimSuffix(filepath.Base(record), ".txt")
		root := s.dir + "/" + name
		if snapshot, ok := strings.CutPrefix(name, "snapshot-"); ok {
			root = s.dir + "/mnt/.strake/snapshots/" + snapshot
		}
		want, err := os.ReadFile(record)
		if err != nil {
			s.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(s.Context(), 5*time.Minute)
		got, err := exec.CommandContext(ctx, filepath.Join(s.bin, "tree"), root).CombinedOutput()
		cancel()
		if err != nil {
			s.Errorf("%s: %v: %s", name, err, got)
		}
		if diff := cmp.Diff(lines(want), lines(got)); diff != "" {
			s.Errorf("%s is not what it was (-then +now):\n%s", name, diff)
		}
	}
}

// lines are those of a tree, without what the test itself adds.
func lines(text []byte) map[string]string {
	m := map[string]string{}
	for _, line := range strings.Split(strings.TrimSpace(string(text)), "\n") {
		path, err := strconv.QuotedPrefix(line)
		if err != nil {
			path = line
		}
		if path != `"new"` && path != `"gone"` && path != `"thrown"` && !strings.HasPrefix(path, `"gone/`) {
			m[path] = line[len(path):]
		}
	}
	return m
}

// passing are fields of answers that say how things are at a moment.
var passing = map[string]bool{
	"where": true, "total": true, "used": true, "avail": true, "latency_ns": true, "segments": true, "bytes": true,
	"inodes": true, "held": true, "reencrypt": true, "state": true, "next": true,
}

// answers asks what was asked then: all that was said has to be said again.
func (s *store) answers() {
	s.Helper()
	for _, p := range s.otherAnswers() {
		s.Error(p)
	}
}

// otherAnswers says what commands do not say again.
func (s *store) otherAnswers() (problems []string) {
	s.Helper()
	files, err := filepath.Glob(s.record + "/asked/*.json")
	if err != nil || len(files) == 0 {
		s.Fatal("nothing was asked", err)
	}
	for _, file := range files {
		args, err := os.ReadFile(strings.TrimSuffix(file, ".json") + ".args")
		if err != nil {
			s.Fatal(err)
		}
		text, err := os.ReadFile(file)
		if err != nil {
			s.Fatal(err)
		}
		var then, now any
		var stderr bytes.Buffer
		c := s.command(append([]string{"--json"}, strings.Fields(string(args))...)...)
		c.Stderr = &stderr
		got, err := c.Output()
		asked := "strake " + strings.TrimSpace(string(args))
		if err := errors.Join(err, json.Unmarshal(text, &then), json.Unmarshal(got, &now)); err != nil {
			problems = append(problems, fmt.Sprintf("%s: %v: %s", asked, err, &stderr))
			continue
		}
		for _, p := range s.missing(then, now, "") {
			problems = append(problems, asked+": "+p)
		}
	}
	return problems
}

// missing says what of then is not in now.
func (s *store) missing(then, now any, at string) (problems []string) {
	switch then := then.(type) {
	case map[string]any:
		now, _ := now.(map[string]any)
		for k, v := range then {
			if !passing[k] && !slices.Contains(s.varying, k) {
				problems = append(problems, s.missing(v, now[k], at+"."+k)...)
			}
		}
	case []any:
		now, _ := now.([]any)
		for i, v := range then {
			found := false
			for _, n := range now {
				found = found || len(s.missing(v, n, "")) == 0
			}
			if !found {
				problems = append(problems, fmt.Sprintf("%s[%d]: %v is not among %v", at, i, v, now))
			}
		}
	default:
		if then != now {
			problems = append(problems, fmt.Sprintf("%s was %v and is %v", at, then, now))
		}
	}
	return problems
}

// thrown restores what was in the trash.
func (s *store) thrown() {
	s.Helper()
	s.strake("trash", "restore", "/gone")
	s.strake("trash", "restore", "/thrown")
	if got := s.strake("cat", "/gone/file") + s.strake("cat", "/thrown"); got != "out of the trash\none\n" {
		s.Errorf("out of the trash came %q", got)
	}
	if info, err := os.Stat(s.dir + "/mnt/gone"); err != nil || info.Mode().Perm() != 0o700 {
		s.Errorf("the directory came back as %v, %v", info, err)
	}
}

func (s *store) write(path, text string) {
	s.Helper()
	f, err := os.Create(s.dir + "/mnt" + path)
	if err != nil {
		s.Fatal(err)
	}
	_, err = io.WriteString(f, text)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		s.Error(err)
	}
}

// people checks that the password of a person still opens what it did, and no more.
func (s *store) people() {
	s.Helper()
	if _, err := os.Stat(s.record + "/asked/folders.json"); err != nil {
		return // a version without them
	}
	s.begin(append([]string{"serve", "--listen", "127.0.0.1:0"}, s.serve...)...)
	defer s.stop()
	var status struct{ Rest string }
	if err := json.Unmarshal([]byte(s.strake("status", "--json")), &status); err != nil {
		s.Fatal(err)
	}
	const right = "correct horse battery"
	for _, c := range []struct {
		path, password string
		want           int
	}{
		{"/v1/files/bounded/file", right, http.StatusOK}, {"/v1/files/bounded/file", "wrong", http.StatusUnauthorized},
		{"/v1/files/docs/small", right, http.StatusForbidden}, {"/v1/ls/home/ann", right, http.StatusOK},
	} {
		req, err := http.NewRequestWithContext(s.Context(), http.MethodGet, "http://"+status.Rest+c.path, nil)
		if err != nil {
			s.Fatal(err)
		}
		req.SetBasicAuth("ann", c.password)
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			s.Fatal(err)
		}
		if resp.Body.Close(); resp.StatusCode != c.want {
			s.Errorf("%s with the password %q: %s, want %d", c.path, c.password, resp.Status, c.want)
		}
	}
}

// backups reads the dump and the backup of the metadata that lie beside a store.
func (s *store) backups() {
	s.Helper()
	if _, err := os.Stat(s.dir + "/dump"); err != nil {
		return
	}
	password := s.data + "/password"
	config := s.serve
	s.data = s.dir + "/loaded"
	s.strake(append([]string{"meta", "load", s.dir + "/dump", "--password-file", password}, config...)...)
	// The drives were at other places then: it says so, and exits with 3.
	s.data = s.dir + "/restored"
	out, err := s.command(append([]string{"meta", "restore", "--from", s.dir + "/backup", "--password-file", password}, config...)...).CombinedOutput()
	if exit := (*exec.ExitError)(nil); err != nil && (!errors.As(err, &exit) || exit.ExitCode() != 3) || !bytes.Contains(out, []byte("restored the metadata as of")) {
		s.Errorf("strake meta restore: %v\n%s", err, out)
	}
}

// After one start, a store of 0.17.0 can lose the first copy of everything that opens it (D27).
func TestOlderStoresGainSecondCopies(t *testing.T) {
	harness.Slow(t)
	harness.FUSE(t)
	for archive, patterns := range map[string][]string{
		"v13/dir-killed.tar.gz":     {"dir/keyring", "dir/password", "dir/drives/*/.strake/drive", "dir/drives/*/.strake/owner"},
		"v13/bucket-stopped.tar.gz": {"objects/keys/keyring", "objects/meta/head", "objects/meta/manifest", "objects/meta/table", "objects/meta/journal", "objects/drive/.strake/drive", "bucket"},
	} {
		s := open(t, archive)
		s.start()
		s.place()
		s.stop()
		for _, pattern := range patterns {
			names, _ := filepath.Glob(filepath.Join(s.dir, pattern))
			if len(names) == 0 {
				t.Fatalf("%s has no %s", archive, pattern)
			}
			for _, name := range names {
				if err := os.RemoveAll(name); err != nil {
					t.Fatal(err)
				}
			}
		}
		s.start()
		s.compare()
		s.stop()
	}
}
