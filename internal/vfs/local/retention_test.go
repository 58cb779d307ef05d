package local_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

func newManualClock() *clocktest.Manual {
	return clocktest.NewManual(time.Date(2026, 11, 25, 21, 0, 0, 0, time.UTC))
}

// advanceUntil moves the clock a minute at a time until ok, for at most three hours. It needs a synctest bubble.
func advanceUntil(t *testing.T, c *clocktest.Manual, what string, ok func() bool) {
	t.Helper()
	for range 3 * 60 {
		if synctest.Wait(); ok() {
			return
		}
		c.Advance(time.Minute)
	}
	t.Fatalf("%s does not come", what)
}

// A file in a directory whose policy retains is committed when it has been left
// alone for the grace period, and not while somebody writes.
func TestRetentionCommitsWhatIsLeftAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newManualClock()
		r := newRig(t, rigOptions{clock: c, policy: func(p *policy.Policy) {
			p.Retention = policy.Retention{Mode: policy.Compliance, Period: 24 * time.Hour, Grace: 10 * time.Minute}
		}})
		held := func(name string) policy.Retained {
			x, err := r.fs.Retention(r.ctx, r.path(name).Ino)
			r.ok(err)
			return x
		}
		r.put("left", []byte("alone"))
		written := c.Now()
		r.put("again", []byte("1"))
		busy := r.create("busy")
		r.write(busy, []byte("1"), 0)
		for range 8 {
			c.Advance(time.Minute)
			r.put("again", []byte("2"))
		}
		if x := held("left"); x.Mode != "" {
			t.Fatalf("committed after 8 minutes: %v", x)
		}
		advanceUntil(t, c, "the end of grace", func() bool { return held("left").Mode != "" })
		x := held("left")
		if begun := x.Until.Add(-24 * time.Hour); x.Mode != policy.Compliance || begun.Before(written.Add(10*time.Minute)) || begun.After(c.Now()) {
			t.Errorf("written at %v, held from %v, and it is %v: %v", written, begun, c.Now(), x)
		}
		r.fails(fsapi.Immutable, r.fs.Unlink(r.ctx, fsapi.Root, fsapi.RootIno, "left"))
		advanceUntil(t, c, "the end of grace of what was written again", func() bool { return held("again").Mode != "" })
		if x := held("busy"); x.Mode != "" {
			t.Errorf("committed while it is open: %v", x)
		}
		r.write(busy, []byte("2"), 1)
		r.ok(busy.Close())
		advanceUntil(t, c, "the end of grace of what was closed", func() bool { return held("busy").Mode != "" })
		r.check()
		c.Advance(22 * time.Hour)
		advanceUntil(t, c, "the end of retention", func() bool {
			return r.fs.Unlink(r.ctx, fsapi.Root, fsapi.RootIno, "left") == nil
		})
		if c.Now().Before(x.Until) {
			t.Errorf("it could be deleted at %v, before %v", c.Now(), x.Until)
		}
		r.check()
	})
}

// A restore leaves what is under retention as it is, says so, and does the
// rest.
func TestRestoreLeavesWhatIsRetained(t *testing.T) {
	r := newRig(t, rigOptions{})
	r.mkdir("d")
	r.put("d/kept", []byte("then"))
	r.put("d/free", []byte("then"))
	r.snapshot("s")
	r.put("d/kept", []byte("now"))
	r.put("d/free", []byte("now"))
	r.put("d/later", []byte("later"))
	hold := policy.Retained{Hold: true}
	r.put("top", []byte("later"))
	for _, name := range []string{"d/kept", "d/later", "top"} {
		r.ok(r.fs.SetRetention(r.ctx, fsapi.Root, r.path(name).Ino, hold, policy.Override{}))
	}
	done := r.restore(local.RestoreRequest{Snapshot: "s"})
	slices.Sort(done.RetainedPaths)
	if want := []string{"/d/kept", "/d/later", "/top"}; !slices.Equal(done.RetainedPaths, want) {
		t.Errorf("kept %q, want %q", done.RetainedPaths, want)
	}
	for name, want := range map[string]string{"d/kept": "now", "d/free": "then", "d/later": "later"} {
		f, err := r.fs.Open(r.ctx, fsapi.Root, r.path(name).Ino, vfs.OpenRead)
		r.ok(err)
		r.wants(f, []byte(want))
		r.ok(f.Close())
	}
	r.check()
}

// Directories with a retained file cannot be moved back or aside. A restore fills them, or new ones, instead.
func TestRestoreAroundRetainedDirectories(t *testing.T) {
	r := newRig(t, rigOptions{})
	for _, dir := range []string{"a", "b"} {
		r.mkdir(dir)
		r.put(dir+"/free", []byte("then"))
	}
	r.snapshot("s")
	r.ok(r.fs.Rename(r.ctx, fsapi.Root, fsapi.RootIno, "a", fsapi.RootIno, "moved", 0))
	r.ok(r.fs.Rename(r.ctx, fsapi.Root, fsapi.RootIno, "b", fsapi.RootIno, "old", 0))
	r.mkdir("b")
	for _, name := range []string{"moved/kept", "b/kept"} {
		r.put(name, []byte("now"))
		r.ok(r.fs.SetRetention(r.ctx, fsapi.Root, r.path(name).Ino, policy.Retained{Hold: true}, policy.Override{}))
	}
	done := r.restore(local.RestoreRequest{Snapshot: "s"})
	slices.Sort(done.RetainedPaths)
	if want := []string{"/b/kept", "/moved"}; !slices.Equal(done.RetainedPaths, want) {
		t.Errorf("kept %q, want %q", done.RetainedPaths, want)
	}
	for name, want := range map[string]string{"a/free": "then", "b/free": "then", "moved/kept": "now", "b/kept": "now"} {
		f, err := r.fs.Open(r.ctx, fsapi.Root, r.path(name).Ino, vfs.OpenRead)
		r.ok(err)
		r.wants(f, []byte(want))
		r.ok(f.Close())
	}
	r.check()
}
