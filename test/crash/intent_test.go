package crash

import (
	"bytes"
	"context"
	"io"
	"math/rand/v2"
	"path"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/mem"
	"github.com/strakefs/strake/internal/backend/object/objecttest"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/teststore"
)

// bucketServer is one process that serves a store in a bucket. Its uploads can hang, and it can lose power.
type bucketServer struct {
	*teststore.Store
	t                    *testing.T
	disk                 *osfstest.Mem
	parts                map[string]*mem.Bucket
	metaHangs, dataHangs atomic.Bool
	dead                 chan struct{}
}

// hangingPart is a server's connection to a part of the bucket.
type hangingPart struct {
	object.Store
	hangs *atomic.Bool
	dead  <-chan struct{}
}

func (p hangingPart) Put(ctx context.Context, key string, body io.ReaderAt, size int64, c object.Condition) (v object.Version, _ error) {
	if !p.hangs.Load() {
		return p.Store.Put(ctx, key, body, size, c)
	}
	select {
	case <-p.dead:
		return v, fsapi.Errorf(fsapi.Fenced, "the machine has no power")
	case <-ctx.Done():
		return v, vfs.Interrupted(ctx)
	}
}

func startBucketServer(t *testing.T, disk *osfstest.Mem, parts map[string]*mem.Bucket) *bucketServer {
	s := &bucketServer{t: t, disk: disk, parts: parts, dead: make(chan struct{})}
	o := store.Options{Config: teststore.Config(), Machine: datadir.Machine{FS: disk}}
	o.Config.Engine.Kind, o.Config.Engine.URL = "bucket", "s3://bucket/store"
	o.Machine.Buckets = func(_ context.Context, where string, _ provider.Options) (object.Store, error) {
		part, err := parts[path.Base(where)].Open(provider.Options{})
		if path.Base(where) == datadir.BucketData {
			return hangingPart{part, &s.dataHangs, s.dead}, err
		}
		return hangingPart{part, &s.metaHangs, s.dead}, err
	}
	var err error
	s.Store, err = teststore.Open(t.Context(), o)
	s.ok(err)
	return s
}

func (s *bucketServer) ok(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *bucketServer) image() *osfstest.Mem {
	return s.disk.CrashClone(rand.New(rand.NewPCG(1, 1)), osfstest.CrashLose)
}

// cutPower returns what is left of the disk.
func (s *bucketServer) cutPower() *osfstest.Mem {
	s.metaHangs.Store(true)
	s.dataHangs.Store(true)
	left := s.image()
	close(s.dead)
	_ = s.Close(s.t.Context()) // it reaches neither the bucket nor left
	return left
}

func (s *bucketServer) write(name string, data []byte, off int) {
	s.t.Helper()
	_, f, err := s.Local.Create(s.t.Context(), fsapi.Root, fsapi.RootIno, name, vfs.NewNode{Mode: 0o640}, vfs.OpenWrite)
	s.ok(err)
	_, err = f.WriteAt(s.t.Context(), data, int64(off))
	s.ok(err)
	s.ok(f.Close())
}

// readTree adds the files below dir to found. It leaves the time out of the name of a directory in lost+found.
func (s *bucketServer) readTree(dir fsapi.Ino, prefix string, found map[string][]byte) {
	ctx := s.t.Context()
	d, err := s.Local.OpenDir(ctx, fsapi.Root, dir)
	s.ok(err)
	var entries []fsapi.Dirent
	s.ok(vfs.ResumeDir(ctx, d, 0, true, func(e fsapi.Dirent) bool { entries = append(entries, e); return true }))
	s.ok(d.Close())
	for _, e := range entries {
		switch name, _, _ := strings.Cut(e.Name, "-"); {
		case strings.HasPrefix(name, "."):
		case e.Type == fsapi.TypeDirectory:
			s.readTree(e.Ino, prefix+name+"/", found)
		default:
			data := make([]byte, e.Attr.Size)
			f, err := s.Local.Open(ctx, fsapi.Root, e.Ino, vfs.OpenRead)
			s.ok(err)
			n, err := f.ReadAt(ctx, data, 0)
			s.ok(err)
			s.ok(f.Close())
			found[prefix+e.Name] = data[:n]
		}
	}
}

// finish checks that the bucket alone has exactly these files, and that the intent log is empty.
func (s *bucketServer) finish(want map[string][]byte) {
	ctx := s.t.Context()
	s.ok(s.Close(ctx))
	if left, _ := s.disk.ReadDir(s.Dir.Intent()); len(left) > 0 {
		s.t.Errorf("the intent log still has %v", left)
	}
	s.ok(s.disk.RemoveAll(teststore.DataDir))
	s = startBucketServer(s.t, s.disk, s.parts)
	got := map[string][]byte{}
	s.readTree(fsapi.RootIno, "", got)
	for name, data := range want {
		if !bytes.Equal(got[name], data) {
			s.t.Errorf("%s has %d bytes that differ from the %d written", name, len(got[name]), len(data))
		}
		delete(got, name)
	}
	for name := range got {
		s.t.Errorf("%s should not exist", name)
	}
	s.ok(s.Layers().Check(ctx))
	s.ok(s.Close(ctx))
}

// beginOutage leaves a new store with files whose content is in each place that an outage can find it in.
func beginOutage(t *testing.T) (s *bucketServer, files map[string][]byte) {
	t.Parallel()
	parts := map[string]*mem.Bucket{}
	for _, name := range []string{datadir.BucketKeys, datadir.BucketMeta, datadir.BucketData} {
		parts[name] = mem.New(mem.Options{Name: name})
	}
	s = startBucketServer(t, osfstest.NewMem(osfstest.MemOptions{}), parts)
	s.ok(s.Local.Syncfs(t.Context()))
	s.metaHangs.Store(true)
	files = map[string][]byte{}
	for name, size := range map[string]int{"inline": 100, "journal": 20 << 10, "segment": 2 << 20} {
		files[name] = objecttest.Bytes(uint64(size), size)
		s.write(name, files[name], 0)
		s.ok(s.Local.FlushAll())
	}
	return s, files
}

// addDirty adds a file that is only in memory, and one whose end is, and has them logged.
func (s *bucketServer) addDirty(files map[string][]byte) {
	files["half"], files["dirty"] = objecttest.Bytes(1, 4<<20), objecttest.Bytes(2, 2<<20)
	s.write("half", files["half"][:2<<20], 0)
	s.ok(s.Local.FlushAll())
	s.dataHangs.Store(true)
	s.write("half", files["half"][2<<20:], 2<<20)
	s.write("dirty", files["dirty"], 0)
	s.ok(s.LogUnsaved(s.t.Context()))
}

func TestLateMetadataIsLogged(t *testing.T) {
	s, files := beginOutage(t)
	s.ok(harness.Poll(harness.Timeout, func() error {
		if names, _ := s.image().ReadDir(s.Dir.Intent()); len(names) == 0 {
			return fsapi.NotExist
		}
		return nil
	}))
	s.addDirty(files)
	s = startBucketServer(t, s.cutPower(), s.parts)
	startBucketServer(t, s.cutPower(), s.parts).finish(files) // the replayed files were only dirty
}

func TestIntentLogAfterTakeover(t *testing.T) {
	s, files := beginOutage(t)
	spare := s.image()
	s.ok(spare.RemoveAll(teststore.DataDir))
	s.addDirty(files)
	first := s.cutPower()

	want := map[string][]byte{"dirty": []byte("of the second machine")}
	second := startBucketServer(t, spare, s.parts)
	second.write("dirty", want["dirty"], 0)
	second.ok(second.Close(t.Context()))

	for name, data := range files {
		want["lost+found/unsaved/"+name] = data
	}
	startBucketServer(t, first, s.parts).finish(want)
}
