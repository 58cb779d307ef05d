package replica

import (
	"errors"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// hold makes a file under legal hold in a new directory.
func (s *site) hold(dir string) {
	s.Helper()
	attrs, err := s.fs.Batch(s.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpMkdir, Path: dir}, {Kind: vfs.OpPut, Path: dir + "/f", Data: []byte("x")}})
	s.ok(err)
	s.ok(s.fs.SetRetention(s.Context(), fsapi.Root, attrs[1].Ino, policy.Retained{Hold: true}, policy.Override{}))
}

// Retained files that arrived are protected after a promotion. Those that never did leave the
// former source only when that is asked for.
func TestRetainedFilesAcrossSites(t *testing.T) {
	a, b := newSite(t, "a"), newSite(t, "b")
	rename := func(s *site, name string) error {
		return s.fs.Rename(t.Context(), fsapi.Root, fsapi.RootIno, name, fsapi.RootIno, "moved", 0)
	}
	_, err := b.fs.Batch(t.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpMkdir, Path: "own"}})
	b.ok(errors.Join(err, rename(b, "own"), b.fs.Rmdir(t.Context(), fsapi.Root, fsapi.RootIno, "moved")))
	a.hold("arrived")
	f := b.follows(a.origin)
	b.arrive(f)
	a.hold("late")
	_, err = f.Promote(t.Context())
	b.ok(err)
	if err := rename(b, "arrived"); !errors.Is(err, fsapi.Immutable) {
		t.Errorf("rename of a directory that arrived with a retained file: %v", err)
	}

	o, state := a.options(), State{Volume: a.vol, Name: a.name, SourceLabel: "the test"}
	_, err = Begin(t.Context(), o, state, b.origin)
	if !errors.Is(err, fsapi.Immutable) || !strings.Contains(err.Error(), "/late/f") || strings.Contains(err.Error(), "/arrived/f") {
		t.Fatalf("following: %v; want a refusal that names /late/f only", err)
	}
	o.MoveRetained = true
	f, err = Begin(t.Context(), o, state, b.origin)
	a.ok(err)
	a.arrive(f)
	s, _ := f.State()
	_, err = vfs.Walk(t.Context(), a.fs, fsapi.Root, "/.strake/snapshots/"+s.DivergedSnapshot+"/late/f", true)
	a.ok(err)
}
