package drives

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/test/harness"
)

// nas imitates an unresponsive mount: after hang, every call below the directory blocks.
type nas struct {
	hangs atomic.Pointer[string]
	back  chan struct{}
	clock instantClock
}

func (m *nas) hang(dir string) { m.hangs.Store(&dir) }

func (m *nas) rule(c osfstest.Call) osfstest.Outcome {
	if dir := m.hangs.Load(); dir != nil && strings.HasPrefix(c.Name, *dir) {
		<-m.back
	}
	return osfstest.Outcome{}
}

// instantClock fires every timer at once while on is set.
type instantClock struct {
	clock.Clock
	on atomic.Bool
}

func (h *instantClock) After(d time.Duration) <-chan time.Time {
	if !h.on.Load() {
		return h.Clock.After(d)
	}
	c := make(chan time.Time)
	close(c)
	return c
}

// driveRig is a store with a drive of its own, main, and mounts for others.
func driveRig(t *testing.T) (n *rig, m *nas, root string) {
	t.Helper()
	root = t.TempDir()
	if err := os.Mkdir(filepath.Join(root, "nas"), 0o700); err != nil {
		t.Fatal(err)
	}
	cfg := config.Default()
	cfg.Data.Dir = filepath.Join(root, "data")
	n, err := openRig(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	m = &nas{back: make(chan struct{})}
	n.n.FS = osfstest.NewFault(n.n.FS, m.rule)
	m.clock.Clock = n.n.Clock
	n.n.Clock = &m.clock
	t.Cleanup(func() {
		if err := n.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return n, m, root
}

// A hung drive blocks neither writers nor status requests, and returns with the changes made
// meanwhile.
func TestHungDriveBlocksNoCaller(t *testing.T) {
	n, m, root := driveRig(t)
	ctx, end := context.WithTimeout(t.Context(), 30*time.Second) // a call that waits for the drive ends so
	defer end()
	for name, deadline := range map[string]time.Duration{"patient": 0, "hasty": time.Second} {
		req := api.DriveAdd{Name: name, Path: filepath.Join(root, "nas", name), Tier: "cold"}
		req.Deadline = deadline
		if _, err := n.Add(ctx, req); err != nil {
			t.Fatal(err)
		}
	}
	copies := []policy.Copy{{Tier: "hot", Replicas: 1}, {Tier: "cold", Replicas: 2}}
	if avail, err := n.Table.Available(ctx, copies); err != nil || avail.AllCopies <= 0 || avail.MinCopies <= 0 {
		t.Fatalf("%+v bytes available, %v", avail, err)
	}

	m.hang(filepath.Join(root, "nas"))
	m.clock.on.Store(true)
	for range 3 {
		if avail, err := n.Table.Available(ctx, copies); err != nil || avail.AllCopies <= 0 || avail.MinCopies <= 0 {
			t.Errorf("beside a drive that hangs %+v bytes are available, %v", avail, err)
		}
	}
	if l, err := n.list(ctx); err != nil || len(l.Drives) != 3 {
		t.Errorf("drives beside one that hangs: %+v, %v", l.Drives, err)
	}
	if d, err := n.show(ctx, "patient"); err != nil || !strings.Contains(d.Error, "has not answered") {
		t.Errorf("a drive that hangs is shown as %+v, %v", d, err)
	}

	if _, err := n.Add(ctx, api.DriveAdd{Name: "third", Path: filepath.Join(root, "nas", "third")}); fsapi.KindOf(err) != fsapi.TimedOut {
		t.Errorf("a place that hangs was added: %v", err)
	}
	reserve := int64(1 << 20)
	if _, err := n.set(ctx, api.DriveSet{Name: "hasty", DriveSettings: api.DriveSettings{ReserveBytes: &reserve}}); fsapi.KindOf(err) != fsapi.TimedOut {
		t.Errorf("a drive that hangs was changed: %v", err)
	}
	if d, err := n.show(ctx, "hasty"); err != nil || d.State != "offline" || d.ReserveBytes != reserve {
		t.Errorf("after it was changed it is %+v, %v", d, err)
	}
	if _, err := n.set(ctx, api.DriveSet{Name: "main", DriveSettings: api.DriveSettings{ReserveBytes: &reserve}}); err != nil && fsapi.KindOf(err) != fsapi.TimedOut {
		t.Errorf("another drive cannot be changed meanwhile: %v", err)
	}

	// It comes back.
	m.hangs.Store(nil)
	close(m.back)
	m.clock.on.Store(false) // a probe that times out would show the drive as suspect
	harness.Eventually(t, "the drive is online", func() error {
		d, err := n.show(ctx, "hasty") // opens it, unless the first attempt still holds its lock
		if err == nil && d.State != "online" {
			err = fmt.Errorf("it is %+v", d)
		}
		return err
	})
	harness.Eventually(t, "the hung attempt to add a drive is over", func() error {
		_, err := n.Add(ctx, api.DriveAdd{Name: "third", Path: filepath.Join(root, "nas", "third")})
		return err
	})
}

// A change to a path where the drive is not is refused, and the drive stays in use at its old path.
func TestChangeToWrongPath(t *testing.T) {
	n, _, root := driveRig(t)
	ctx := t.Context()
	a, b, none := filepath.Join(root, "a"), filepath.Join(root, "b"), filepath.Join(root, "none")
	for name, path := range map[string]string{"a": a, "b": b} {
		if _, err := n.Add(ctx, api.DriveAdd{Name: name, Path: path, Tier: "cold"}); err != nil {
			t.Fatal(err)
		}
	}
	for _, path := range []string{b, none} {
		if _, err := n.set(ctx, api.DriveSet{Name: "a", Path: &path}); err == nil {
			t.Errorf("drive a is at %s now", path)
		}
		d, err := n.show(ctx, "a")
		if err != nil || d.State != "online" || d.Location != a || d.Error != "" {
			t.Errorf("after it was looked for at %s drive a is %+v, %v", path, d, err)
		}
		recs, err := n.o.Meta.Drives(ctx)
		if err != nil {
			t.Fatal(err)
		}
		for _, rec := range recs {
			if rec.Name == "a" && rec.Where != a {
				t.Errorf("it is recorded at %s", rec.Where)
			}
		}
	}
	moved := filepath.Join(root, "moved")
	if err := os.Rename(a, moved); err != nil {
		t.Fatal(err)
	}
	d, err := n.set(ctx, api.DriveSet{Name: "a", Path: &moved})
	if err != nil || d.State != "online" || d.Location != moved {
		t.Errorf("where it is: %+v, %v", d, err)
	}
	if _, err := os.Stat(none); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a place where the drive is not was made: %v", err)
	}
}

// An idle drive that hangs is reported as unreachable before its own calls time out.
func TestUnresponsiveDriveIsUnreachable(t *testing.T) {
	n, m, root := driveRig(t)
	if _, err := n.Add(t.Context(), api.DriveAdd{Name: "mute", Path: filepath.Join(root, "nas", "mute"), Tier: "cold"}); err != nil {
		t.Fatal(err)
	}
	id := n.Table.ByName("mute")
	look := func() (failing int, readable, up bool) {
		return len(n.Table.Failing()), n.Table.Places()[id].Available, strings.Contains(n.metrics(t.Context()), `drive_up{drive="mute"} 1`)
	}
	if failing, readable, up := look(); failing != 0 || !readable || !up {
		t.Fatalf("%d are failing, readable %v, up %v", failing, readable, up)
	}
	m.hang(filepath.Join(root, "nas"))
	defer close(m.back)
	m.clock.on.Store(true)
	n.Table.queryCapacity(id)
	n.Table.mu.Lock()
	n.Table.capacities[id].queriedAt = n.n.Clock.Now().Add(-unresponsiveAfter)
	n.Table.mu.Unlock()
	if failing, readable, up := look(); failing != 1 || readable || up {
		t.Errorf("after %v without a response, %d are failing, readable %v, up %v", unresponsiveAfter, failing, readable, up)
	}
}

// A skipped drive is closed in the background, so it would write after the store has closed.
func TestCloseWaitsForDiskThatJustReturned(t *testing.T) {
	n, _, root := driveRig(t)
	ctx, path := t.Context(), filepath.Join(root, "usb")
	added, err := n.Add(ctx, api.DriveAdd{Name: "usb", Path: path})
	if err != nil {
		t.Fatal(err)
	}
	disk := n.Table.Get(added).Watch
	if err := os.Rename(path, path+".unplugged"); err != nil {
		t.Fatal(err)
	}
	if err := disk.Probe(ctx); !errors.Is(err, fsapi.NoDevice) {
		t.Fatalf("probing an unplugged disk: %v", err)
	}
	if err := os.Rename(path+".unplugged", path); err != nil {
		t.Fatal(err)
	}
	if !n.Table.Closing.responds(ctx, disk) {
		t.Error("a closing store would skip the disk")
	}
}
