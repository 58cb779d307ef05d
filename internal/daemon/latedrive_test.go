package daemon

import (
	"bytes"
	"crypto/rand"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
)

// A server may start before its drive is there, as before a NAS is mounted. Readers wait for the drive.
func TestReadersWaitForALateDrive(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	cfg := config.Default()
	cfg.Data.Dir = t.TempDir()
	start := func(c clock.Clock) (*stack, *volumes.Volume) {
		s := newStack(nil, cfg, slog.New(slog.DiscardHandler), nil)
		s.store.Clock = c
		ok(s.open(ctx, datadir.OpenOrCreate))
		ok(s.store.Start(ctx))
		v, err := s.store.Volumes.Get("main")
		ok(err)
		return s, v
	}
	s, v := start(clock.Real)
	a, f, err := v.Local.Create(ctx, fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o644}, vfs.OpenWrite)
	ok(err)
	want := make([]byte, 3<<20)
	rand.Read(want)
	_, err = f.WriteAt(ctx, want, 0)
	ok(errors.Join(err, f.Sync(ctx, false), f.Close(), s.close(ctx)))

	drive := filepath.Join(cfg.Data.Dir, "drives", "main")
	ok(os.Rename(drive, drive+".unmounted"))
	// Time stands still, so readers never give up. Only the timers of their polling fire.
	const pollInterval = 100 * time.Millisecond
	poll := make(chan time.Time)
	s, v = start(clocktest.WithTimers(clocktest.NewManual(time.Now()), func(d time.Duration) <-chan time.Time {
		if d == pollInterval {
			return poll
		}
		return nil
	}))
	defer func() { ok(s.close(ctx)) }()
	f, err = v.Local.Open(ctx, fsapi.Root, a.Ino, vfs.OpenRead)
	ok(err)
	defer f.Close()
	got, read := make([]byte, len(want)), make(chan error, 1)
	go func() {
		_, err := f.ReadAt(ctx, got, 0)
		read <- err
	}()
	select {
	case poll <- time.Time{}:
	case err := <-read:
		t.Fatalf("the read did not wait for the drive: %v", err)
	}
	ok(os.Rename(drive+".unmounted", drive))
	s.store.DriveManager.Retry(ctx, s.store.Drives.ByName("main"))
	close(poll)
	if err := <-read; err != nil || !bytes.Equal(got, want) {
		t.Errorf("the file does not read back: %v", err)
	}
}
