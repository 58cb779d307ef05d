package daemon

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"math"
	"path/filepath"
	"runtime/debug"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/memory"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

// ready is closed when what is written to it has a line that begins with "ready".
type ready struct {
	text bytes.Buffer
	at   chan struct{}
	is   bool
}

func (r *ready) Write(p []byte) (int, error) {
	r.text.Write(p)
	if !r.is && (bytes.HasPrefix(r.text.Bytes(), []byte("ready")) || bytes.Contains(r.text.Bytes(), []byte("\nready"))) {
		r.is = true
		close(r.at)
	}
	return len(p), nil
}

// TestServerBoundsItsMemory: while a server runs, the runtime keeps to what the
// configuration says, less what is mapped of the program; to GOMEMLIMIT where it is set.
func TestServerBoundsItsMemory(t *testing.T) {
	harness.Slow(t)
	before := debug.SetMemoryLimit(-1)
	defer debug.SetMemoryLimit(before)
	t.Setenv("GOMEMLIMIT", "")
	t.Setenv("GOGC", "100") // or memory.PaceGC would begin below the limit
	limited := config.Default()
	limited.Memory.Limit = 700 << 20
	memory.LimitRuntime(700<<20 - store.OffHeap(&limited))
	bounded := debug.SetMemoryLimit(-1)
	const none = math.MaxInt64
	dir := filepath.Join(t.TempDir(), "data")
	for _, c := range []struct {
		env  string
		want int64
	}{
		{"", bounded},
		{"1GiB", none}, // the runtime has read it long before
	} {
		t.Setenv("GOMEMLIMIT", c.env)
		debug.SetMemoryLimit(none)
		cfg := config.Default()
		cfg.Data.Dir, cfg.Rest.Listen, cfg.Memory.Limit, cfg.Log.Level = dir, "", 700<<20, "error"
		ctx, stop := context.WithCancel(t.Context())
		out := &ready{at: make(chan struct{})}
		ended := make(chan error, 1)
		go func() { ended <- Serve(ctx, nil, cfg, out) }()
		select {
		case <-out.at:
			if got := debug.SetMemoryLimit(-1); got != c.want {
				t.Errorf("GOMEMLIMIT %q: the runtime keeps to %d bytes, want %d", c.env, got, c.want)
			}
			stop()
			t.Logf("the server has stopped: %v", <-ended)
		case err := <-ended:
			stop()
			t.Fatalf("the server has ended by itself: %v", err)
		}
	}
}

// TestBucketsShareMemory: what all buckets that are drives hold for uploads in one
// request is bounded together: while one holds all of it, another sends parts.
func TestBucketsShareMemory(t *testing.T) {
	harness.Slow(t)
	srv := servers.S3(t)
	t.Setenv("AWS_ACCESS_KEY_ID", srv.AccessKey)
	t.Setenv("AWS_SECRET_ACCESS_KEY", srv.SecretKey)
	const part, size = 5 << 20, 15 << 20 // bytes; nothing is taken for the first part
	root := t.TempDir()
	cfg := config.Default()
	cfg.Data.Dir = filepath.Join(root, "data")
	cfg.Memory.Limit = 6 * (size - part)
	names := []string{"one", "two"}
	cfg.Drives = []config.Drive{{Name: "disk", Path: filepath.Join(root, "disk"), Tier: "hot"}}
	for _, name := range names {
		srv.Bucket(t, name)
		cfg.Drives = append(cfg.Drives, config.Drive{
			Name: name, Path: "s3://" + name + "?region=us-east-1&path-style=true&part-size=5242880&endpoint=" + srv.Endpoint, Tier: "cold",
		})
	}
	s, err := openStack(t.Context(), nil, cfg, slog.New(slog.DiscardHandler), datadir.OpenOrCreate, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := s.close(context.Background()); err != nil {
			t.Error(err)
		}
	}()
	body := make([]byte, size)
	write := func(name string, parts int) drive.Writer {
		t.Helper()
		d, err := s.store.Drives.Set.Drive(s.store.Drives.ByName(name))
		if err != nil {
			t.Fatal(err)
		}
		w, err := d.Create(t.Context(), "blob", size)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.Copy(w, bytes.NewReader(body)); err != nil {
			t.Fatal(err)
		}
		if got := srv.Uploads(t, name); got != parts {
			t.Errorf("drive %s sends %d objects in parts, want %d", name, got, parts)
		}
		return w
	}
	first := write("one", 0) // it has all of the memory
	for _, w := range []drive.Writer{write("two", 1), first} {
		if err := w.Commit(t.Context()); err != nil {
			t.Error(err)
		}
	}
}
