package meta

import (
	"bytes"
	"context"
	"fmt"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// sites are two stores, of which one receives what the machine changes in the other.
type sites struct {
	*machine
	other *fixture

	// The moment that both have: its snapshot here and there, and what it was.
	here, there fsapi.SnapshotID
	was         model
	moments     int
	names       int // of snapshots
	// A round that was broken off: what it was to bring, and how far it is.
	to     fsapi.SnapshotID
	toWas  model
	at     Cursor
	going  bool
	common bool // there is a moment that both have
}

func newSites(t *rapid.T, a, b *fixture) *sites {
	s := &sites{machine: &machine{t: t, f: a, snaps: map[fsapi.SnapshotID]model{}}, other: b}
	s.m.nodes = map[fsapi.Ino]*modelNode{fsapi.RootIno: {
		typ: fsapi.TypeDirectory, links: 2, names: map[string]fsapi.Ino{}, xattrs: map[string]string{},
	}}
	return s
}

func must[T any](t *rapid.T) func(v T, err error) T {
	return func(v T, err error) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

// apply makes entries hold in a store, with the chunks that they need.
func (s *sites) apply(f *fixture, list []Entry) {
	s.t.Helper()
	list = must[[]Entry](s.t)(ReadEntries(AppendEntries(nil, list)))
	var st fsapi.StoredData
	for i := range list {
		e, ok, err := list[i].Extent()
		if err != nil {
			s.t.Fatal(err)
		}
		if ok && e.Kind == fsapi.ExtentData {
			s.stored(&st, e.Chunk, e.Chunk[0]/40, false)
		}
	}
	if err := f.try(func(tx *Tx) error {
		if err := tx.RecordStored(&st); err != nil {
			return err
		}
		return tx.Receive(list, false)
	}); err != nil {
		s.t.Fatal(err)
	}
}

// round brings a part of what changed, or all of it, to the other store.
func (s *sites) round() {
	ctx := context.Background()
	if !s.going {
		s.moments++
		snap := must[Snapshot](s.t)(s.f.s.CreateSnapshot(ctx, s.f.vol, Snapshot{Name: fmt.Sprint("moment", s.moments)}))
		s.to, s.toWas, s.at, s.going = snap.ID, s.m.clone(), nil, true
		next := must[fsapi.Ino](s.t)(s.f.s.SnapshotInoLimit(ctx, s.f.vol, snap.ID))
		if err := s.other.s.BeginReceive(ctx, s.other.vol, next); err != nil {
			s.t.Fatal(err)
		}
	}
	between := SnapshotRange{To: s.to}
	if s.common {
		between.From = s.here
	}
	for pages := rapid.IntRange(1, 40).Draw(s.t, "pages"); pages > 0; pages-- {
		list, next, err := s.f.s.ReplicationEntries(ctx, s.f.vol, between, s.at, rapid.SampledFrom([]int{1, 100, 1000}).Draw(s.t, "page"))
		if err != nil {
			s.t.Fatal(err)
		}
		if !s.common {
			for {
				more := must[[]Entry](s.t)(s.other.s.SurplusEntries(ctx, s.other.vol, s.at, next, list, 2, false))
				if len(more) == 0 {
					break
				}
				s.apply(s.other, more)
			}
		}
		s.apply(s.other, list)
		if s.at = next; next == nil {
			s.whole()
			return
		}
	}
}

// whole ends a round: the other store is what this one was.
func (s *sites) whole() {
	ctx := context.Background()
	if err := s.other.s.EndReceive(ctx, s.other.vol); err != nil {
		s.t.Fatal(err)
	}
	snap := must[Snapshot](s.t)(s.other.s.CreateSnapshot(ctx, s.other.vol, Snapshot{Name: fmt.Sprint("moment", s.moments)}))
	if s.here != 0 {
		if err := s.f.s.DeleteSnapshot(ctx, s.f.vol, s.here); err != nil {
			s.t.Fatal(err)
		}
	}
	if s.there != 0 {
		if err := s.other.s.DeleteSnapshot(ctx, s.other.vol, s.there); err != nil {
			s.t.Fatal(err)
		}
	}
	s.here, s.there, s.was, s.going, s.common = s.to, snap.ID, s.toWas, false, true
	s.same()
	s.tidy(s.other)
}

func (s *sites) tidy(f *fixture) {
	x := &machine{t: s.t, f: f}
	x.upkeep()
}

// same compares the other store with what this one was at the moment that both have.
func (s *sites) same() {
	if s.there == 0 {
		return
	}
	x := &machine{t: s.t, f: s.other, snaps: map[fsapi.SnapshotID]model{s.there: s.was}}
	x.compareAt(s.there, s.was)
	x.check() // also in the middle of a round
}

// back makes a store what it was at the moment that both have, and returns a snapshot of
// how it was before.
func (s *sites) back(f *fixture, moment fsapi.SnapshotID) fsapi.SnapshotID {
	ctx := context.Background()
	s.names++
	before := must[Snapshot](s.t)(f.s.CreateSnapshot(ctx, f.vol, Snapshot{Name: fmt.Sprint("before", s.names)}))
	if err := f.s.BeginReceive(ctx, f.vol, 0); err != nil {
		s.t.Fatal(err)
	}
	for at := Cursor(nil); ; {
		list, next, err := f.s.ReplicationEntries(ctx, f.vol, SnapshotRange{From: before.ID, To: moment}, at, 200)
		if err != nil {
			s.t.Fatal(err)
		}
		s.apply(f, list)
		if at = next; next == nil {
			break
		}
	}
	if err := f.s.EndReceive(ctx, f.vol); err != nil {
		s.t.Fatal(err)
	}
	return before.ID
}

// swap promotes the other store, after the loss of this one, which follows from now on. What
// this one had that never arrived is given up.
func (s *sites) swap() {
	if !s.common {
		s.t.Skip("nothing has arrived")
	}
	ctx := context.Background()
	s.back(s.other, s.there)
	next := must[fsapi.Ino](s.t)(s.other.s.SnapshotInoLimit(ctx, s.other.vol, s.there))
	if err := s.other.s.SkipInodeNumbers(ctx, s.other.vol, next+1<<30); err != nil {
		s.t.Fatal(err)
	}
	if err := s.f.s.DropQuotas(ctx, s.f.vol); err != nil {
		s.t.Fatal(err)
	}
	lost := s.m
	extra := s.back(s.f, s.here)
	x := &machine{t: s.t, f: s.f, snaps: map[fsapi.SnapshotID]model{extra: lost}}
	x.compareAt(extra, lost)
	x.check()
	if s.going {
		if err := s.f.s.DeleteSnapshot(ctx, s.f.vol, s.to); err != nil {
			s.t.Fatal(err)
		}
	}
	s.f, s.other = s.other, s.f
	s.here, s.there = s.there, s.here
	s.m, s.snaps, s.going = s.was.clone(), map[fsapi.SnapshotID]model{}, false
	for ino, n := range s.m.nodes { // the trash and what was open stay behind
		if n.orphan || n.trashed {
			delete(s.m.nodes, ino)
		}
	}
	s.compare()
	s.check()
}

// forget makes the two have nothing in common that either knows of.
func (s *sites) forget() {
	if s.going {
		s.t.Skip("a round is under way")
	}
	s.common = false
}

func TestOtherSiteIsWhatThisOneWas(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		var f [2]*fixture
		for i := range f {
			e, err := mem.Open(mem.Options{})
			if err != nil {
				rt.Fatal(err)
			}
			defer e.Close()
			f[i] = newFixtureOn(t, e)
		}
		s := newSites(rt, f[0], f[1])
		on := func(fn func()) func(*rapid.T) { return func(rt *rapid.T) { s.t = rt; fn() } }
		rt.Repeat(map[string]func(*rapid.T){
			"create": on(s.create), "create2": on(s.create), "link": on(s.link), "remove": on(s.remove), "remove2": on(s.remove),
			"rename": on(s.rename), "rename2": on(s.rename), "extents": on(s.extents), "truncate": on(s.truncate),
			"xattr": on(s.xattr), "quota": on(s.quota), "policy": on(s.policy), "drop": on(s.drop), "upkeep": on(s.upkeep),
			"snapshot": on(s.snapshot), "unsnapshot": on(s.unsnapshot),
			"round": on(s.round), "round2": on(s.round), "round3": on(s.round), "swap": on(s.swap), "forget": on(s.forget),
			"": on(s.same),
		})
		s.t = rt
		for s.round(); s.going; {
			s.round()
		}
		s.compare()
		s.check()
	})
}

func TestRetentionTravels(t *testing.T) {
	a, b := newFixture(t), newFixture(t)
	ctx := context.Background()
	held := a.make(fsapi.RootIno, "held", fsapi.TypeRegular)
	a.change(held, func(tx *Tx, in *Inode) error {
		return tx.SetRetention(in, policy.Retained{Mode: policy.Compliance, Until: a.s.RetentionNow().AddDate(1, 0, 0)}, false)
	})
	id := a.snapshot("moment")
	list, next, err := a.s.ReplicationEntries(ctx, a.vol, SnapshotRange{To: id}, nil, 1<<20)
	if err != nil || next != nil {
		t.Fatal(next, err)
	}
	if err := b.s.SkipInodeNumbers(ctx, b.vol, 1000); err != nil {
		t.Fatal(err)
	}
	b.do(func(tx *Tx) error { return tx.Receive(list, false) })
	if err := b.remove(fsapi.RootIno, "held", UnlinkDelete); fsapi.KindOf(err) != fsapi.Immutable {
		t.Fatalf("a file under retention at its site can be removed at the other: %v", err)
	}
	if err := b.s.CheckVolumeDeletable(ctx, b.vol); fsapi.KindOf(err) != fsapi.Immutable {
		t.Fatalf("the volume can be deleted: %v", err)
	}
	until, _, err := b.s.RetainedUntil(ctx, b.vol)
	if want := a.s.RetentionNow().AddDate(1, 0, 0); err != nil || until.Before(want.Add(-time.Hour)) || until.After(want) {
		t.Fatalf("retained until %v, %v; want about %v", until, err, want)
	}
	b.clean()
}

func FuzzEntries(f *testing.F) {
	f.Add([]byte{})
	f.Add(AppendEntries(nil, []Entry{{Key: []byte("D12345678name"), Value: []byte{1}}, {Key: []byte("E1234567812345678")}, {Key: []byte("L1234567812345678n"), Value: []byte{}}}))
	f.Add(AppendEntries(nil, []Entry{{Key: append([]byte{tabXattr}, "12345678"+fsapi.RetentionXattr...), Value: []byte{1}, Left: time.Hour}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		list, err := ReadEntries(b)
		if err != nil {
			return
		}
		for i := range list {
			_, _, _ = list[i].Extent()
		}
		again, err := ReadEntries(AppendEntries(nil, list))
		if err != nil || len(again) != len(list) {
			t.Fatalf("%d entries are %d when read again: %v", len(list), len(again), err)
		}
		for i := range list {
			if !bytes.Equal(again[i].Key, list[i].Key) || !bytes.Equal(again[i].Value, list[i].Value) || (again[i].Value == nil) != (list[i].Value == nil) ||
				again[i].Left != list[i].Left {
				t.Fatalf("%+v became %+v", list[i], again[i])
			}
		}
	})
}
