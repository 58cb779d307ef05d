package daemon

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/content/proxy"
	"github.com/containerd/containerd/v2/core/content/testsuite"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/containerd"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/harness"
)

// images is a server with a content store for containerd.
type images struct {
	*server
	socket string
	stop   func() error
}

// serveImages runs a server on dir until the test or stop ends it.
func serveImages(t *testing.T, dir string) *images {
	t.Helper()
	cfg := config.Default()
	cfg.Data.Dir, cfg.Rest.Listen, cfg.Containerd.Socket = dir, "off", true
	s := &images{server: newServer(slog.New(slog.DiscardHandler), nil)}
	said, out := io.Pipe()
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() {
		err := s.run(ctx, cfg, out)
		out.CloseWithError(err)
		ended <- err
	}()
	s.stop = func() error {
		cancel()
		err := <-ended
		ended <- nil // for the next one
		return err
	}
	t.Cleanup(func() {
		if err := s.stop(); err != nil {
			t.Error(err)
		}
	})
	for lines := bufio.NewScanner(said); lines.Scan() && !strings.HasPrefix(lines.Text(), "ready"); {
		if f := strings.Fields(lines.Text()); f[0] == "images" {
			s.socket = f[1]
		}
	}
	return s
}

// contentStore is containerd's own client of a content store.
func contentStore(t testing.TB, socket string) (content.Store, func() error) {
	t.Helper()
	c, err := grpc.NewClient("unix:"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	return proxy.NewContentStore(c), c.Close
}

// The tests that containerd has for content stores, each with a directory of its own.
func TestContainerdSuite(t *testing.T) {
	harness.Slow(t)
	s := serveImages(t, t.TempDir())
	var n atomic.Int64
	testsuite.ContentSuite(t, "strake", func(ctx context.Context, root string) (context.Context, content.Store, func() error, error) {
		sock := filepath.Join(root, "s")
		l, err := net.Listen("unix", sock)
		if err != nil {
			return nil, nil, nil, err
		}
		d := containerd.New(containerd.Options{Volumes: s.store.Volumes, Path: "/suite/" + string(rune('a'+n.Add(1))), Clock: clock.Real, Log: s.log})
		d.Serve(l)
		cs, end := contentStore(t, sock)
		return ctx, cs, func() error { return errors.Join(end(), d.Shutdown(ctx)) }, nil
	})
}

// An upload goes on after a restart of the server; its blob is an ordinary file; and a blob
// that comes as a file is one, too.
func TestContainerdDoor(t *testing.T) {
	t.Parallel()
	ctx, dir := t.Context(), t.TempDir()
	s := serveImages(t, dir)
	if want := filepath.Join(dir, "run", "containerd.sock"); s.socket != want {
		t.Fatalf("it is announced at %q, not %s", s.socket, want)
	}
	cs, end := contentStore(t, s.socket)
	w, err := content.OpenWriter(ctx, cs, content.WithRef("layer/1"))
	if err != nil {
		t.Fatal(err)
	}
	layer := bytes.Repeat([]byte("strake "), 1<<18)
	if _, err := w.Write(layer[:1<<20]); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(w.Close(), end(), s.stop()); err != nil {
		t.Fatal(err)
	}

	s = serveImages(t, dir)
	cs, end = contentStore(t, s.socket)
	defer end()
	if st, err := cs.Status(ctx, "layer/1"); err != nil || st.Offset != 1<<20 {
		t.Fatalf("after a restart: %+v, %v", st, err)
	}
	if w, err = content.OpenWriter(ctx, cs, content.WithRef("layer/1")); err != nil {
		t.Fatal(err)
	}
	if _, err := w.Write(layer[1<<20:]); err != nil {
		t.Fatal(err)
	}
	if err := w.Commit(ctx, int64(len(layer)), "", content.WithLabels(map[string]string{"a.b/c": "1"})); err != nil {
		t.Fatal(err)
	}
	fs, _, err := s.store.Volumes.Volume("")
	if err != nil {
		t.Fatal(err)
	}
	name := "/containerd/blobs/sha256/" + w.Digest().Encoded()
	if a, err := vfs.Walk(ctx, fs, fsapi.Root, name, false); err != nil || a.Size != int64(len(layer)) || a.Mode != 0o444 {
		t.Errorf("the file of the blob: %+v, %v", a, err)
	}

	const hello = "2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824" // SHA-256 of it
	if _, err := fs.Batch(ctx, fsapi.Root, []vfs.Op{{Kind: vfs.OpPut, Path: "/containerd/blobs/sha256/" + hello, Data: []byte("hello")}}); err != nil {
		t.Fatal(err)
	}
	var seen []string
	for _, f := range []string{"", `labels."a.b/c"==1`, "digest~=^sha256:2cf2"} {
		if err := cs.Walk(ctx, func(i content.Info) error {
			seen = append(seen, i.Digest.Encoded())
			return nil
		}, f); err != nil {
			t.Error(err)
		}
	}
	if d := w.Digest().Encoded(); strings.Join(seen, " ") != strings.Join([]string{hello, d, d, hello}, " ") && strings.Join(seen, " ") != strings.Join([]string{d, hello, d, hello}, " ") {
		t.Errorf("listed: %q", seen)
	}
	if _, err := os.Stat(s.socket); err != nil {
		t.Error(err)
	}
}
