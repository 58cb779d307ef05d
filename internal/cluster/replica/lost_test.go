package replica

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/sites"
)

// common makes two sites that have an older moment in common than the one that the replica shows.
func common(t *testing.T) (a, b *site, f *Follower, lose func()) {
	r := rand.New(rand.NewPCG(3, 0))
	a, b = newSite(t, "a"), newSite(t, "b")
	f = b.follows(a.origin)
	w := &sites.Worker{FS: a.fs, Rand: r}
	a.work(w, 100)
	b.arrive(f)
	lose = func() {
		t.Helper()
		a.work(w, 100)
		newest := b.arrive(f)
		b.look("") // so that it remembers what it must forget, too
		a.ok(a.fs.DeleteSnapshot(t.Context(), fsapi.Root, newest.Name))
		a.work(w, 10)
	}
	lose()
	return a, b, f, lose
}

func TestNewestMomentIsDeletedAtTheSource(t *testing.T) {
	a, b, f, lose := common(t)
	for range 3 {
		for range 2 {
			moment := b.arrive(f)
			b.same(a.look(moment.Name), b.look(""))
			b.sound()
		}
		lose()
	}
}

// TestPromoteOnTheWayFromAnOlderMoment loses the source at several places: what was shown is what is promoted.
func TestPromoteOnTheWayFromAnOlderMoment(t *testing.T) {
	for _, calls := range []int{0, 1, 3, 6} {
		a, b, _, _ := common(t)
		shown := b.look("")
		f := New(b.options(), mustState(b), &dying{Source: a.origin, calls: calls})
		if err := f.Sync(t.Context()); err == nil {
			t.Fatal("a round came whole from a source that was lost")
		}
		f = New(b.options(), mustState(b), a.origin) // as after a restart
		_, err := f.Promote(t.Context())
		b.ok(err)
		b.same(shown, b.look(""))
		b.sound()
	}
}

// dying is a source that is lost after some pages.
type dying struct {
	Source
	calls int
}

func (s *dying) Entries(ctx context.Context, round Span, from meta.Cursor, most int) ([]meta.Entry, meta.Cursor, error) {
	if s.calls--; s.calls < 0 {
		return nil, nil, fsapi.Errorf(fsapi.IO, "the source is lost")
	}
	return s.Source.Entries(ctx, round, from, min(most, 512))
}

// TestReadersHearOfNames moves names about at the source. A kernel that has the replica mounted keeps names for
// minutes, and would open another file than the one that is asked for.
func TestReadersHearOfNames(t *testing.T) {
	a, b := newSite(t, "a"), newSite(t, "b")
	f := b.follows(a.origin)
	made := func(name string, typ fsapi.FileType) fsapi.Ino {
		t.Helper()
		at, err := a.fs.Mknod(t.Context(), fsapi.Root, fsapi.RootIno, name, vfs.NewNode{Type: typ, Mode: 0o755})
		a.ok(err)
		return at.Ino
	}
	moved := func(from, to string) {
		t.Helper()
		a.ok(a.fs.Rename(t.Context(), fsapi.Root, fsapi.RootIno, from, fsapi.RootIno, to, 0))
	}
	log, dir := made("log", fsapi.TypeRegular), made("dir", fsapi.TypeDirectory)
	gone, lost := made("gone", fsapi.TypeRegular), made("lost", fsapi.TypeDirectory)
	made("same", fsapi.TypeRegular)
	b.arrive(f)
	moved("log", "log.1")
	next := made("log", fsapi.TypeRegular)
	moved("dir", "dir2")
	a.ok(a.fs.Unlink(t.Context(), fsapi.Root, fsapi.RootIno, "gone"))
	a.ok(a.fs.Rmdir(t.Context(), fsapi.Root, fsapi.RootIno, "lost"))

	var mu sync.Mutex
	var told []fsapi.Change
	defer b.fs.Watch(func(c fsapi.Change) {
		mu.Lock()
		defer mu.Unlock()
		if c.Dir == fsapi.RootIno {
			told = append(told, c)
		}
	})()
	b.arrive(f)
	mu.Lock()
	defer mu.Unlock()
	slices.SortFunc(told, func(x, y fsapi.Change) int { return cmp.Compare(x.Name, y.Name) })
	change := func(kind fsapi.ChangeKind, ino fsapi.Ino, name, from string, typ fsapi.FileType) fsapi.Change {
		c := fsapi.Change{Kind: kind, Volume: b.vol, Ino: ino, Dir: fsapi.RootIno, Name: name, From: from, Type: typ}
		if from != "" {
			c.FromDir = fsapi.RootIno
		}
		return c
	}
	want := []fsapi.Change{
		change(fsapi.ChangeRename, dir, "dir2", "dir", fsapi.TypeDirectory),
		change(fsapi.ChangeRemove, gone, "gone", "", 0),
		change(fsapi.ChangeCreate, next, "log", "", 0),
		change(fsapi.ChangeRename, log, "log.1", "log", 0),
		change(fsapi.ChangeRemove, lost, "lost", "", fsapi.TypeDirectory),
	}
	if !slices.Equal(want, told) {
		t.Fatalf("told:\n%+v, want\n%+v", told, want)
	}
}

// TestShownMomentStays deletes snapshots of the replica. Without the one that is shown nothing could be read, and
// the replica could not be promoted.
func TestShownMomentStays(t *testing.T) {
	a, b := newSite(t, "a"), newSite(t, "b")
	f := b.follows(a.origin)
	w := &sites.Worker{FS: a.fs, Rand: rand.New(rand.NewPCG(5, 0))}
	a.work(w, 50)
	first := b.arrive(f)
	a.work(w, 50)
	moment := b.arrive(f)
	b.ok(b.fs.DeleteSnapshot(t.Context(), fsapi.Root, first.Name))
	if err := b.fs.DeleteSnapshot(t.Context(), fsapi.Root, moment.Name); fsapi.KindOf(err) != fsapi.Busy {
		t.Errorf("deleting what is shown: %v", err)
	}
	b.same(a.look(moment.Name), b.look(""))
	a.ok(a.fs.DeleteSnapshot(t.Context(), fsapi.Root, moment.Name)) // now the sites have none in common
	moment = b.arrive(f)
	b.same(a.look(moment.Name), b.look(""))
	b.sound()
}
