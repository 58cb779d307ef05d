package replica

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/sites"
)

// site is a store with one volume.
type site struct {
	testing.TB
	name   string
	meta   *meta.Store
	blob   *blob.Store
	fs     *local.FS
	vol    fsapi.VolumeID
	origin *Origin
}

func newSite(t testing.TB, name string) *site {
	t.Helper()
	return newSiteWith(t, name, meta.Options{})
}

func newSiteWith(t testing.TB, name string, o meta.Options) *site {
	t.Helper()
	s := &site{TB: t, name: name}
	e, err := mem.Open(mem.Options{})
	s.ok(err)
	s.meta, err = meta.Open(t.Context(), e, o)
	s.ok(err)
	keys := blobtest.Keys{Cipher: fsapi.CipherAES256GCM}
	s.blob, err = blob.New(blob.Options{Index: s.meta, Keys: keys, Drives: blob.NewDriveSet(blobtest.NewDrive(1))})
	s.ok(err)
	v, err := s.meta.CreateVolume(t.Context(), meta.Volume{Name: "v", Encrypted: true})
	s.ok(err)
	s.vol = v.ID
	s.fs, err = local.New(local.Options{Meta: s.meta, Blob: local.AdaptBlobStore(s.blob), Volume: v.ID})
	s.ok(err)
	s.origin = NewOrigin(OriginOptions{Meta: s.meta, Blob: s.blob, Keys: keys, FS: s.fs, Volume: v.ID, StoreID: name, Instance: name, Clock: clock.Real})
	t.Cleanup(func() {
		s.origin.Close()
		s.ok(errors.Join(s.fs.Close(context.Background()), s.blob.Close(), e.Close()))
	})
	return s
}

func (s *site) ok(err error) {
	s.Helper()
	if err != nil {
		s.Fatalf("%s: %v", s.name, err)
	}
}

func (s *site) options() Options {
	return Options{Meta: s.meta, Blob: s.blob, FS: s.fs, StoreID: s.name, Clock: clock.Real, Log: slog.New(slog.DiscardHandler)}
}

// follows makes this site's volume one that follows another's.
func (s *site) follows(src Source) *Follower {
	s.Helper()
	f, err := Begin(s.Context(), s.options(), State{Volume: s.vol, Name: s.name, SourceLabel: "the test"}, src)
	s.ok(err)
	return f
}

// look is all that can be seen of the volume, or of one of its snapshots.
func (s *site) look(snapshot string) map[string]string {
	s.Helper()
	root := "/"
	if snapshot != "" {
		root = "/.strake/snapshots/" + snapshot
	}
	all, err := sites.Look(s.Context(), s.fs, root)
	s.ok(err)
	return all
}

func (s *site) same(want, got map[string]string) {
	s.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		s.Fatalf("%s differs (-want +got):\n%s", s.name, diff)
	}
}

// sound checks every promise of the metadata.
func (s *site) sound() {
	s.Helper()
	s.ok(s.fs.Syncfs(s.Context()))
	s.ok(s.meta.Check(s.Context(), s.vol, nil, func(p meta.Problem) { s.Errorf("%s: %s: %s", s.name, p.Kind, p.Text) }))
}

// work changes the volume at random.
func (s *site) work(w *sites.Worker, steps int) {
	s.Helper()
	for range steps {
		s.ok(w.Step(s.Context()))
	}
}

// shaky is a source whose connection ends now and then.
type shaky struct {
	Source
	r *rand.Rand
}

func (s *shaky) cut(err error) error {
	if err == nil && s.r.IntN(4) == 0 {
		return fsapi.Errorf(fsapi.IO, "the connection was cut")
	}
	return err
}

func (s *shaky) BeginPass(ctx context.Context, r Request) (SyncPoint, error) {
	m, err := s.Source.BeginPass(ctx, r)
	return m, s.cut(err)
}

func (s *shaky) Entries(ctx context.Context, round Span, from meta.Cursor, most int) ([]meta.Entry, meta.Cursor, error) {
	list, next, err := s.Source.Entries(ctx, round, from, min(most, 1<<uint(6+s.r.IntN(8))))
	return list, next, s.cut(err)
}

func (s *shaky) Chunks(ctx context.Context, ids []fsapi.ChunkID, fn func([]byte) error) error {
	return s.Source.Chunks(ctx, ids, func(p []byte) error { return s.cut(fn(p)) })
}

// arrive makes rounds until one has come whole.
func (s *site) arrive(f *Follower) LocalSyncPoint {
	s.Helper()
	for range 10_000 {
		err := f.Sync(s.Context())
		if err == nil {
			st, _ := f.State()
			return st.lastSyncPoint()
		}
		if k := fsapi.KindOf(err); k != fsapi.IO && k != fsapi.Busy {
			s.Fatal(err)
		}
	}
	s.Fatal("no round comes whole")
	return LocalSyncPoint{}
}

func TestSitesStayEqual(t *testing.T) {
	harness.Slow(t)
	seed := uint64(1)
	if os.Getenv("STRAKE_LONG") != "" {
		seed = uint64(time.Now().UnixNano())
	}
	t.Logf("seed %d", seed)
	r := rand.New(rand.NewPCG(seed, 0))
	a, b := newSite(t, "a"), newSite(t, "b")
	for lap := range 4 {
		f := b.follows(&shaky{a.origin, r})
		w := &sites.Worker{FS: a.fs, Rand: r}
		for range 5 {
			a.work(w, 150)
			moment := b.arrive(f)
			b.same(a.look(moment.Name), b.look(""))
			b.sound()
		}
		// Something is on its way when the source is lost.
		a.work(w, 150)
		_ = f.Sync(t.Context())
		f = New(b.options(), mustState(b), a.origin) // as after a restart
		moment, err := f.Promote(t.Context())
		b.ok(err)
		b.same(a.look(moment.Name), b.look(""))
		b.sound()
		// What never arrived stays at the old source when it follows.
		left := a.look("")
		w = &sites.Worker{FS: b.fs, Rand: r}
		b.work(w, 50)
		f = a.follows(&shaky{b.origin, r})
		if st, _ := f.State(); st.DivergedSnapshot != "" {
			a.same(left, a.look(st.DivergedSnapshot))
		}
		moment = a.arrive(f)
		a.same(b.look(moment.Name), a.look(""))
		a.sound()
		_, err = f.Promote(t.Context())
		a.ok(err)
		t.Logf("lap %d: %d names", lap, len(left))
	}
}

func mustState(s *site) State {
	s.Helper()
	all, err := States(s.Context(), s.meta)
	s.ok(err)
	if len(all) != 1 {
		s.Fatalf("%d replicas", len(all))
	}
	return all[0]
}

// TestMomentsAreDeletedAtTheSource takes away what the next round would rest on, also in the middle of one.
func TestMomentsAreDeletedAtTheSource(t *testing.T) {
	r := rand.New(rand.NewPCG(2, 0))
	a, b := newSite(t, "a"), newSite(t, "b")
	f := b.follows(&shaky{a.origin, r})
	w := &sites.Worker{FS: a.fs, Rand: r}
	for range 3 {
		a.work(w, 100)
		b.arrive(f)
		a.work(w, 100)
		_ = f.Sync(t.Context())
		all, err := a.fs.Snapshots(t.Context())
		a.ok(err)
		for _, s := range all {
			if !s.Deleting {
				a.ok(a.fs.DeleteSnapshot(t.Context(), fsapi.Root, s.Name))
			}
		}
		moment := b.arrive(f)
		for moment.Name == all[len(all)-1].Name { // it had come before
			moment = b.arrive(f)
		}
		b.same(a.look(moment.Name), b.look(""))
		b.sound()
	}
}
