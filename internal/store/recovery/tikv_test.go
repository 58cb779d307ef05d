package recovery

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pingcap/log"
	"github.com/tikv/client-go/v2/testutils"
	client "github.com/tikv/client-go/v2/tikv"
	pd "github.com/tikv/pd/client"
	"go.uber.org/zap/zapcore"

	"github.com/strakefs/strake/internal/backend/kv/tikv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/harness"
)

// tikvRig is a TiKV cluster in memory, a bucket as the drive that every machine reaches, and machines.
type tikvRig struct {
	t    *testing.T
	root string
	rpc  client.Client
	pd   pd.Client
}

func newTiKVRig(t *testing.T) *tikvRig {
	log.SetLevel(zapcore.FatalLevel)
	rpc, nodes, placement, err := testutils.NewMockTiKV("", nil)
	if err != nil {
		t.Fatal(err)
	}
	testutils.BootstrapWithSingleStore(nodes)
	r := &tikvRig{t: t, root: t.TempDir(), rpc: staying{rpc}, pd: placement}
	if err := os.WriteFile(filepath.Join(r.root, "password"), []byte("secret words\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return r
}

// staying is a cluster that outlives connections to it. It is never closed: the client may still resolve
// locks after its Close, and the mock would panic.
type staying struct{ client.Client }

func (staying) Close() error { return nil }

func (r *tikvRig) cluster(_ context.Context, e config.Engine, _ *slog.Logger) (*tikv.Client, error) {
	at, err := tikv.ParseURL(e.URL)
	if err != nil {
		return nil, err
	}
	kv, err := client.NewTestTiKVStore(r.rpc, r.pd, nil, nil, 0)
	if err != nil {
		return nil, err
	}
	return tikv.NewClient(kv, e.URL, at.Name), nil
}

// config is that of a machine; an empty url: its metadata is on its disk.
func (r *tikvRig) config(machine, url string) config.Config {
	cfg := config.Default()
	cfg.Data.Dir, cfg.Data.PasswordFile = filepath.Join(r.root, machine), filepath.Join(r.root, "password")
	cfg.Drives = []config.Drive{config.NewDrive("all", "file://"+filepath.Join(r.root, "bucket"))}
	if url != "" {
		cfg.Engine.Kind, cfg.Engine.URL = "tikv", url
	}
	return cfg
}

func (r *tikvRig) open(cfg config.Config) (*store.Store, error) {
	n := newAlone(cfg, slog.New(slog.DiscardHandler))
	n.Cluster = r.cluster
	return n, openLayers(r.t.Context(), n, datadir.OpenOrCreate)
}

func (r *tikvRig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// write makes a file, and returns when it is durable.
func (r *tikvRig) write(n *store.Store, name, text string) error {
	r.t.Helper()
	fs, _, err := n.Volumes.Volume("")
	r.must(err)
	_, f, err := fs.Create(r.t.Context(), fsapi.Root, fsapi.RootIno, name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600}, vfs.OpenRead|vfs.OpenWrite)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(r.t.Context(), []byte(text), 0)
	return errors.Join(err, f.Sync(r.t.Context(), false), f.Close())
}

// has requires a file to have a text, and the store to be whole.
func (r *tikvRig) has(n *store.Store, name, text string) {
	r.t.Helper()
	ctx := r.t.Context()
	fs, _, err := n.Volumes.Volume("")
	r.must(err)
	a, err := fs.Lookup(ctx, fsapi.Root, fsapi.RootIno, name)
	r.must(err)
	f, err := fs.Open(ctx, fsapi.Root, a.Ino, vfs.OpenRead)
	r.must(err)
	got := make([]byte, len(text)+1)
	read, err := f.ReadAt(ctx, got, 0)
	if string(got[:read]) != text || err != nil {
		r.t.Errorf("%s has %q, %v; want %q", name, got[:read], err, text)
	}
	r.must(f.Close())
	r.must(checkerOf(n).Fsck(ctx, api.Fsck{Deep: true}, func(e api.FsckEvent) error {
		if e.Problem != "" || e.End && !e.Clean {
			r.t.Errorf("fsck: %+v", e)
		}
		return nil
	}))
}

const shared = "tikv://pd1:2379,pd2:2379/store"

// TestTiKVTakeOver: another machine with the same URL and password has everything that
// was synced, and the first writes no more.
func TestTiKVTakeOver(t *testing.T) {
	harness.Slow(t)
	r := newTiKVRig(t)
	long := strings.Repeat("a text that goes to the drive. ", 10_000)
	first, err := r.open(r.config("a", shared))
	r.must(err)
	r.must(r.write(first, "f", long))
	second, err := r.open(r.config("b", shared))
	r.must(err)
	r.has(second, "f", long)
	r.must(r.write(second, "g", "new"))
	if err := r.write(first, "late", "x"); err == nil {
		t.Error("the first machine still writes")
	}
	if err := first.Fenced(); !errors.Is(err, fsapi.Fenced) {
		t.Errorf("the first machine says of itself: %v", err)
	}
	_ = first.Close(context.Background()) // what it has is lost, and it says so
	r.must(second.Close(context.Background()))

	again, err := r.open(r.config("a", shared))
	r.must(err)
	r.has(again, "g", "new")
	r.must(again.Close(context.Background()))
}

// dump is the metadata of a store, encrypted, as a file.
func (r *tikvRig) dump(n *store.Store) *bytes.Buffer {
	r.t.Helper()
	var b bytes.Buffer
	r.must(n.Backups.Dump(r.t.Context(), api.MetaDump{Encrypt: true}, &b))
	r.must(n.Close(context.Background()))
	return &b
}

func (r *tikvRig) load(cfg config.Config, dump []byte) error {
	r.t.Helper()
	l, err := newRebuild(datadir.Machine{}, cfg, nil, func(api.FsckEvent) error { return nil })
	r.must(err)
	l.Cluster = r.cluster
	_, err = l.load(r.t.Context(), bytes.NewReader(dump), LoadRequest{})
	return err
}

// TestTiKVThereAndBack moves a store from a disk to TiKV and back.
func TestTiKVThereAndBack(t *testing.T) {
	harness.Slow(t)
	r := newTiKVRig(t)
	disk, err := r.open(r.config("disk", ""))
	r.must(err)
	r.must(r.write(disk, "f", "from the disk"))
	dump := r.dump(disk)

	there := r.config("there", shared)
	if err := r.load(there, dump.Bytes()[:dump.Len()-100]); !errors.Is(err, fsapi.Corrupt) {
		t.Errorf("load of a part of a dump: %v", err)
	}
	if _, err := r.open(there); !errors.Is(err, fsapi.Conflict) {
		t.Errorf("a server on a store loaded in part: %v", err)
	}
	r.must(r.load(there, dump.Bytes()))
	if err := r.load(there, dump.Bytes()); !errors.Is(err, fsapi.Exist) {
		t.Errorf("load into a store: %v", err)
	}
	moved, err := r.open(there)
	r.must(err)
	r.has(moved, "f", "from the disk")
	r.must(r.write(moved, "g", "from TiKV"))

	back := r.config("back", "")
	r.must(r.load(back, r.dump(moved).Bytes()))
	disk, err = r.open(back)
	r.must(err)
	r.has(disk, "f", "from the disk")
	r.has(disk, "g", "from TiKV")
	r.must(disk.Close(context.Background()))
}

// TestTiKVKeepsKeyring: a directory that has a keyring, and perhaps drives, does not
// become another store's because the URL is wrong.
func TestTiKVKeepsKeyring(t *testing.T) {
	harness.Slow(t)
	r := newTiKVRig(t)
	n, err := r.open(r.config("a", shared))
	r.must(err)
	r.must(n.Close(context.Background()))
	if _, err := r.open(r.config("a", shared+"-not")); !errors.Is(err, fsapi.Exist) {
		t.Errorf("a wrong URL: %v", err)
	}
	n, err = r.open(r.config("a", shared))
	r.must(err)
	r.must(n.Close(context.Background()))
}

// TestTiKVIsLost: the drive has the metadata of both servers, and the one that was taken over writes no more to it.
func TestTiKVIsLost(t *testing.T) {
	harness.Slow(t)
	r, ctx := newTiKVRig(t), t.Context()
	serve := func(machine, file string) *store.Store {
		n, err := r.open(r.config(machine, shared))
		r.must(err)
		r.must(n.Start(ctx))
		r.must(r.write(n, file, "from "+machine))
		r.must(n.Backups.Flush(ctx))
		return n
	}
	first, second := serve("a", "f"), serve("b", "g")
	if err := first.Backups.Rewrite(ctx, "a copy is damaged"); err == nil {
		t.Error("the first machine still writes copies")
	}
	_ = first.Close(context.Background()) // it says that it was taken over
	r.must(second.Close(context.Background()))

	cfg := r.config("c", "")
	r.must(os.RemoveAll(filepath.Join(r.root, "a")))
	source, err := OpenSource(ctx, SourceRequest{
		Config: r.config("c", shared), Scratch: t.TempDir(), Notify: func(string) {}, Progress: func(int64) error { return nil },
	})
	r.must(err)
	r.must(source.Close())
	r.must(Rebuild(ctx, openExisting, cfg, RebuildRequest{From: []string{cfg.Drives[0].Path}, ServerGone: true}, ignoreEvents))
	n, closeStore, err := openExisting(ctx, cfg, slog.New(slog.DiscardHandler), nil)
	r.must(err)
	r.must(n.Meta.View(ctx, 1, func(tx *meta.Tx) error {
		_, errF := tx.Lookup(fsapi.RootIno, "f")
		_, errG := tx.Lookup(fsapi.RootIno, "g")
		return errors.Join(errF, errG)
	}))
	r.must(closeStore(ctx))
}
