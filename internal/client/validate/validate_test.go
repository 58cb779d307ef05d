package validate

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/ratelimit"
	"github.com/strakefs/strake/test/harness"
)

// TestMain is also the process that TestResume kills.
func TestMain(m *testing.M) {
	if dir := os.Getenv("STRAKE_VALIDATE_DIR"); dir != "" {
		_, _ = Run(context.Background(), options(dir, time.Minute), nil)
		return
	}
	os.Exit(m.Run())
}

func options(dir string, d time.Duration) Options {
	return Options{Dir: dir, For: d, Size: 8 << 20, Workers: 3, Seed: 7}
}

func validated(t *testing.T, o Options) Report {
	t.Helper()
	r, err := Run(t.Context(), o, nil)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "mine"), []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
		o := options(dir, 500*time.Millisecond)
		o.Rate = 16 << 20 // simulated time passes only while the workers wait
		r := validated(t, o)
		if r.Found != 0 || r.Checks == 0 || r.Written == 0 || r.Read == 0 {
			t.Errorf("got %+v", r)
		}
		if list, err := os.ReadDir(dir); err != nil || len(list) != 1 || list[0].Name() != "mine" {
			t.Errorf("it left %v, %v", list, err)
		}
		if _, err := Run(t.Context(), Options{Dir: dir}, nil); !errors.Is(err, fsapi.NotExist) {
			t.Errorf("nothing to resume: %v", err)
		}
	})
}

// killed is a directory in which a run was killed.
func killed(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), "STRAKE_VALIDATE_DIR="+dir)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	name := filepath.Join(dir, Folder, "record")
	harness.Until(t, "200 changes are durable", func() bool {
		b, _ := os.ReadFile(name)
		return strings.Count(string(b), "\ne ") > 200
	})
	if _, err := Run(t.Context(), options(dir, time.Second), nil); !errors.Is(err, fsapi.Busy) {
		t.Errorf("two runs in a directory: %v", err)
	}
	_ = cmd.Process.Kill()
	_ = cmd.Wait()
	return dir
}

// durable returns a fully synced file of the given minimum size, and its journal entry.
func durable(t *testing.T, dir string, least int64) (string, *fileProgress, *model) {
	t.Helper()
	f, err := os.Open(filepath.Join(dir, Folder, "record"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	p, err := readJournal(f)
	if err != nil {
		t.Fatal(err)
	}
	for _, k := range p.files {
		if k.removing || k.synced < 0 || k.synced != k.begun {
			continue
		}
		if s := k.replay(k.synced); s.size >= least {
			return filepath.Join(dir, Folder, k.name(s.renames)), k, s
		}
	}
	t.Skip("the run was killed when no such file was durable")
	return "", nil, nil
}

func TestResume(t *testing.T) {
	dir := killed(t)
	if r := validated(t, Options{Dir: dir}); r.Found != 0 || r.Resumed == 0 {
		t.Errorf("after a kill: %+v", r)
	}
	if list, err := os.ReadDir(dir); err != nil || len(list) != 0 {
		t.Errorf("it left %v, %v", list, err)
	}
}

func TestFaults(t *testing.T) {
	harness.Slow(t)
	edit := func(off int64, fn func([]byte)) func(t *testing.T, name string, k *fileProgress, s *model) {
		return func(t *testing.T, name string, _ *fileProgress, _ *model) {
			t.Helper()
			b, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			fn(b[off:])
			if err := os.WriteFile(name, b, 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, c := range []struct {
		name, want string
		do         func(t *testing.T, name string, k *fileProgress, s *model)
	}{
		{"gone", "it is gone", func(t *testing.T, name string, _ *fileProgress, _ *model) {
			t.Helper()
			if err := os.Remove(name); err != nil {
				t.Fatal(err)
			}
		}},
		{"short", "bytes instead of", func(t *testing.T, name string, _ *fileProgress, s *model) {
			t.Helper()
			if err := os.Truncate(name, s.size-1); err != nil {
				t.Fatal(err)
			}
		}},
		{"other file", "data of file 9999", func(t *testing.T, name string, k *fileProgress, s *model) {
			t.Helper()
			edit(0, func(b []byte) { fill(b[:4096], k.seed, 9999, 1, 0) })(t, name, k, s)
		}},
		{"misplaced", "misplaced data, which belongs 65536 bytes further on", func(t *testing.T, name string, k *fileProgress, s *model) {
			t.Helper()
			edit(0, func(b []byte) { fill(b[:4096], k.seed, k.number, 1, 65536) })(t, name, k, s)
		}},
		{"another run", "data of another run", func(t *testing.T, name string, k *fileProgress, s *model) {
			t.Helper()
			edit(0, func(b []byte) { fill(b[:4096], k.seed+1, k.number, 1, 0) })(t, name, k, s)
		}},
		{"a bit", "1 bytes at offset", edit(1000, func(b []byte) { b[0] ^= 1 })},
		{"record", "record does not know", func(t *testing.T, name string, k *fileProgress, s *model) {
			t.Helper()
			edit(0, func(b []byte) { fill(b[:4096], k.seed, k.number, maxCycles*maxSteps+1, 0) })(t, name, k, s)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := killed(t)
			name, k, s := durable(t, dir, 8192)
			c.do(t, name, k, s)
			r := validated(t, Options{Dir: dir})
			if r.Found == 0 || !strings.Contains(r.Faults[0].String(), c.want) || !strings.Contains(r.Faults[0].Path, filepath.Base(name)) {
				t.Errorf("got %v, want %q", r.Faults, c.want)
			}
			if len(r.Kept) != 1 {
				t.Errorf("kept %v", r.Kept)
			}
		})
	}
}

// A unit that was not overwritten is stale.
func TestStale(t *testing.T) {
	f := file{seed: 1, number: 2, maxSize: 1 << 20}
	s := &model{}
	s.apply(step{off: 0, n: 8192, write: 1})
	old := make([]byte, 8192)
	f.expect(s, old, 0)
	s.apply(step{off: 1000, n: 3000, write: 2})
	name := filepath.Join(t.TempDir(), f.name(0))
	if err := os.Mkdir(filepath.Dir(name), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(name, old, 0o600); err != nil {
		t.Fatal(err)
	}
	var got []Fault
	c := checker{file: f, dir: filepath.Dir(filepath.Dir(name)), model: s, read: func(int) {}, fault: func(f Fault) { got = append(got, f) }}
	c.check()
	if len(got) != 1 || got[0].Offset != 1000 || got[0].Bytes != 3000 || got[0].What != stale {
		t.Errorf("got %v", got)
	}
}

// Data in a hole is diagnosed as coming from an earlier write, or from one that the journal lacks.
func TestDataInHole(t *testing.T) {
	for _, c := range []struct {
		write uint32
		want  string
	}{{1, "old data where zeros should be"}, {3, "record does not know"}} {
		f := file{seed: 1, number: 2, maxSize: 1 << 20}
		s := &model{}
		s.apply(step{stepKind: doWrite, n: 4096, write: 1})
		s.apply(step{stepKind: doTruncate, off: 0, write: 2})
		s.apply(step{stepKind: doTruncate, off: 4096, write: 2})
		b := make([]byte, 4096)
		fill(b, f.seed, f.number, c.write, 0)
		name := filepath.Join(t.TempDir(), f.name(0))
		if err := os.Mkdir(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, b, 0o600); err != nil {
			t.Fatal(err)
		}
		var got []Fault
		k := checker{file: f, dir: filepath.Dir(filepath.Dir(name)), model: s, read: func(int) {}, fault: func(f Fault) { got = append(got, f) }}
		k.check()
		if len(got) != 1 || !strings.Contains(got[0].What, c.want) {
			t.Errorf("write %d: %v", c.write, got)
		}
	}
}

func TestBadOptions(t *testing.T) {
	dir := t.TempDir()
	for _, o := range []Options{
		{Dir: dir, For: -1},
		{Dir: dir, For: 1, Size: 5, Workers: 1},
		{Dir: dir, For: 1, Size: MinSize, Workers: MaxWorkers + 1},
		{Dir: dir, For: 1, Size: MinSize, Workers: 1, Rate: -1},
	} {
		if _, err := Run(t.Context(), o, nil); !errors.Is(err, fsapi.Invalid) {
			t.Errorf("%+v: %v", o, err)
		}
	}
	if err := os.MkdirAll(filepath.Join(dir, Folder, "precious"), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := Run(t.Context(), options(dir, time.Second), nil); !errors.Is(err, fsapi.Exist) {
		t.Errorf("a directory of somebody else: %v", err)
	}
}

// A failed write may hold the lines of other workers, or leave half a line, so no later call may succeed.
func TestJournalStaysFailed(t *testing.T) {
	j, err := createJournal(filepath.Join(t.TempDir(), "record"), 1)
	if err != nil {
		t.Fatal(err)
	}
	working := j.f
	defer working.Close()
	for _, f := range []*os.File{nil, working} {
		j.f = f
		if j.add("n 1 1") == nil {
			t.Error("a line was reported as durable")
		}
	}
}

// A synced cycle promises the file's name, even if an earlier, unsynced cycle renamed it.
func TestSyncedCycleCoversEarlierRename(t *testing.T) {
	dir := t.TempDir()
	j, err := createJournal(filepath.Join(dir, "record"), 1)
	if err = errors.Join(err, os.Mkdir(filepath.Join(dir, "a"), 0o700), os.Mkdir(filepath.Join(dir, "b"), 0o700)); err != nil {
		t.Fatal(err)
	}
	defer j.f.Close()
	w := newWorker(&run{dir: dir, journal: j, limiter: ratelimit.New(clock.Real, 0)}, 0)
	f := &activeFile{file: file{seed: 1, number: 1, maxSize: 4096}, model: &model{}}
	durableRenames := -1
	w.syncDir = func(string) { durableRenames = f.renames }
	for cycle := range maxCycles {
		_, synced := f.steps(f.model, cycle)
		if ok, err := w.runCycle(t.Context(), f); !ok {
			t.Fatalf("cycle %d failed: %v", cycle, err)
		}
		if synced && durableRenames != f.renames {
			t.Fatalf("cycle %d is synced, but only %d of %d renames are", cycle, durableRenames, f.renames)
		}
	}
}
