package replica

import (
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

func (s *site) batch(ops ...vfs.Op) {
	s.Helper()
	_, err := s.fs.Batch(s.Context(), fsapi.Root, ops)
	s.ok(err)
}

func (s *site) attr(path string) fsapi.Attr {
	s.Helper()
	a, err := vfs.Walk(s.Context(), s.fs, fsapi.Root, path, true)
	s.ok(err)
	return a
}

func (s *site) make(dir fsapi.Ino, name string, typ fsapi.FileType) fsapi.Ino {
	s.Helper()
	a, err := s.fs.Mknod(s.Context(), fsapi.Root, dir, name, vfs.NewNode{Type: typ, Mode: 0o755})
	s.ok(err)
	return a.Ino
}

func (s *site) promote(f *Follower) {
	s.Helper()
	_, err := f.Promote(s.Context())
	s.ok(err)
}

// TestCountersDiffer changes files alike at a source and at two replicas that were promoted, with other content at
// each. An ETag of one site must match at no other.
func TestCountersDiffer(t *testing.T) {
	ways := map[string]func(s *site, name string){
		"write": func(s *site, name string) {
			f, err := s.fs.Open(t.Context(), fsapi.Root, s.attr(name).Ino, vfs.OpenWrite)
			s.ok(err)
			_, err = f.WriteAt(t.Context(), []byte(s.name), 0)
			s.ok(errors.Join(err, f.Close()))
		},
		"xattr": func(s *site, name string) {
			s.ok(s.fs.Setxattr(t.Context(), fsapi.Root, s.attr(name).Ino, "user.k", []byte(s.name), 0))
		},
		"xattr in a batch": func(s *site, name string) {
			s.batch(vfs.Op{Kind: vfs.OpXattr, Path: name, To: "user.k", Data: []byte(s.name)})
		},
		"owner in a batch": func(s *site, name string) {
			uid := uint32(s.name[0])
			s.batch(vfs.Op{Kind: vfs.OpSetattr, Path: name, Set: vfs.SetAttr{Uid: &uid}})
		},
		"directory": func(s *site, name string) { s.make(s.attr(name).Ino, s.name, fsapi.TypeRegular) },
	}
	a, b, c := newSite(t, "a"), newSite(t, "b"), newSite(t, "c")
	for name := range ways {
		typ := fsapi.TypeRegular
		if name == "directory" {
			typ = fsapi.TypeDirectory
		}
		a.make(fsapi.RootIno, name, typ)
	}
	for _, s := range []*site{b, c} {
		f := s.follows(a.origin)
		s.arrive(f)
		reader, err := s.fs.Open(t.Context(), fsapi.Root, s.attr("write").Ino, vfs.OpenRead) // keeps it in memory
		s.ok(err)
		s.promote(f)
		s.ok(reader.Close())
		s.same(a.look(""), s.look(""))
	}
	for name, change := range ways {
		seen := map[uint64]string{}
		for _, s := range []*site{a, b, c} {
			change(s, name)
			n := s.attr(name).Change
			if seen[n] != "" {
				t.Errorf("%s: the counter is %d at %s and at %s", name, n, seen[n], s.name)
			}
			seen[n] = s.name
		}
	}
}

// TestNumbersOfTwoReplicasDiffer promotes two replicas, which know nothing of each other, from one moment.
func TestNumbersOfTwoReplicasDiffer(t *testing.T) {
	a := newSite(t, "a")
	var made []fsapi.Ino
	for _, s := range []*site{newSite(t, "b"), newSite(t, "c")} {
		f := s.follows(a.origin)
		s.arrive(f)
		s.promote(f)
		made = append(made, s.make(fsapi.RootIno, s.name, fsapi.TypeRegular))
	}
	if made[0] == made[1] {
		t.Errorf("two files have the number %d", made[0])
	}
}

// TestNumbersOnTheWayBack loses the second site when the first has begun to follow it, and has nothing of it yet.
func TestNumbersOnTheWayBack(t *testing.T) {
	a, b := newSite(t, "a"), newSite(t, "b")
	f := b.follows(a.origin)
	b.arrive(f)
	b.promote(f)
	there := b.make(fsapi.RootIno, "b", fsapi.TypeRegular)
	a.promote(a.follows(b.origin))
	if here := a.make(fsapi.RootIno, "a", fsapi.TypeRegular); here < there+promotionInoGap {
		t.Errorf("numbers go on from %d here, and from %d at the lost site", here, there)
	}
	a.sound()
}

// TestMoveKeepsNumbers moves a volume. Numbers and counters stay, and few are used up: a move may be tried many times.
func TestMoveKeepsNumbers(t *testing.T) {
	a, b := newSite(t, "a"), newSite(t, "b")
	old := a.make(fsapi.RootIno, "old", fsapi.TypeRegular)
	f := b.follows(a.origin)
	f.o.Migration = true
	b.arrive(f)
	b.promote(f)
	b.same(a.look(""), b.look(""))
	if next := b.make(fsapi.RootIno, "new", fsapi.TypeRegular); next <= old || next > old+4*moveInoGap {
		t.Errorf("number %d follows %d", next, old)
	}
}
