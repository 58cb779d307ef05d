package redundancy_test

import (
	"context"
	"maps"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// rig is a store of metadata with drives that come and go.
type rig struct {
	t    *testing.T
	meta *meta.Store
	mu   sync.Mutex
	at   map[fsapi.DriveID]redundancy.DriveStatus // guarded by mu
	next byte
	all  []fsapi.SegmentID

	deleted sync.Map // the segments without live bytes
}

// inUse gives live bytes to all segments but the deleted ones.
type inUse struct {
	*meta.Store
	deleted *sync.Map
}

func (m inUse) SegmentState(ctx context.Context, id fsapi.SegmentID) (*meta.SegmentState, int64, error) {
	p, live, err := m.Store.SegmentState(ctx, id)
	if _, deleted := m.deleted.Load(id); !deleted {
		live = 90
	}
	return p, live, err
}

func newRig(t *testing.T, drives int) *rig {
	t.Helper()
	e, err := mem.Open(mem.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { e.Close() })
	m, err := meta.Open(t.Context(), e, meta.Options{})
	if err != nil {
		t.Fatal(err)
	}
	r := &rig{t: t, meta: m, at: map[fsapi.DriveID]redundancy.DriveStatus{}}
	for i := range drives {
		r.set(fsapi.DriveID(i+1), true)
	}
	return r
}

func (r *rig) set(id fsapi.DriveID, there bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := r.at[id]
	if p.Available = there; p.Domain == "" {
		p.Domain = id.String()
	}
	r.at[id] = p
}

func (r *rig) places() map[fsapi.DriveID]redundancy.DriveStatus {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.at)
}

func (r *rig) tally() *redundancy.Tally {
	return redundancy.New(redundancy.Options{Meta: inUse{r.meta, &r.deleted}, Drives: r.places})
}

// add records a segment that should have n replicas, and has them on some drives.
func (r *rig) add(n int, on ...fsapi.DriveID) fsapi.SegmentID {
	r.t.Helper()
	return r.record(fsapi.CopySpec{Tier: "hot", Replicas: n}, fsapi.Placement{Tier: "hot", Drives: on})
}

// shards records a segment that should have k+m shards, and has them.
func (r *rig) shards(k, m int, on ...fsapi.DriveID) {
	r.t.Helper()
	r.record(fsapi.CopySpec{Tier: "hot", K: k, M: m}, fsapi.Placement{Tier: "hot", K: k, M: m, Drives: on})
}

func (r *rig) record(want fsapi.CopySpec, has fsapi.Placement) fsapi.SegmentID {
	r.t.Helper()
	r.next++
	s := fsapi.Segment{
		ID: fsapi.SegmentID{1, r.next}, Volume: 1, Size: 100, Payload: 90, Frames: 1, Created: time.Unix(int64(r.next), 0),
		Want: []fsapi.CopySpec{want}, Copies: []fsapi.Placement{has},
	}
	if _, err := r.meta.Relocate(r.t.Context(), 1, []fsapi.Segment{s}, nil); err != nil {
		r.t.Fatal(err)
	}
	r.all = append(r.all, s.ID)
	return s.ID
}

func (r *rig) put(id fsapi.SegmentID, on ...fsapi.DriveID) {
	r.t.Helper()
	if _, err := r.meta.ChangeSegment(r.t.Context(), id, func(s *fsapi.Segment) error {
		s.Copies = []fsapi.Placement{{Tier: "hot", Drives: on}}
		return nil
	}); err != nil {
		r.t.Fatal(err)
	}
}

// want compares the bytes of each class: whole, writing, fewer, last, lost, unverified.
func want(t *testing.T, y *redundancy.Tally, when string, bytes ...int64) redundancy.Summary {
	t.Helper()
	s, err := y.Summary(t.Context())
	if err != nil || !s.Ready || s.Stale {
		t.Fatalf("%s: %+v, %v", when, s, err)
	}
	for c, n := range bytes {
		if got := s.Classes[redundancy.Class(c)].Bytes; got != n {
			t.Errorf("%s: class %d has %d bytes, want %d", when, c, got, n)
		}
	}
	return s
}

func TestDrivesThatGoAndComeBack(t *testing.T) {
	r := newRig(t, 3)
	y := r.tally()
	r.add(2, 1, 2)
	r.add(3, 1, 2, 3)
	single := r.add(1, 3)
	s := want(t, y, "at first", 300, 0, 0, 0, 0)
	if only := s.Domains[fsapi.DriveID(3).String()]; only.Bytes != 100 || len(s.Domains) != 1 {
		t.Errorf("what the next failure costs: %+v", s.Domains)
	}
	half := r.add(2, 1)
	want(t, y, "while a copy is written", 300, 100, 0, 0, 0)
	r.put(half, 1, 2)
	want(t, y, "when it is written", 400, 0, 0, 0, 0)

	r.set(2, false)
	s = want(t, y, "without drive 2", 100, 0, 100, 200, 0)
	if only := s.Domains[fsapi.DriveID(1).String()]; only.Bytes != 200 {
		t.Errorf("what the next failure costs without drive 2: %+v", s.Domains)
	}
	r.put(half, 1, 3) // made anew elsewhere
	want(t, y, "after a repair", 200, 0, 100, 100, 0)
	r.set(3, false)
	want(t, y, "without 2 and 3", 0, 0, 0, 300, 100)
	r.set(2, true)
	r.set(3, true)
	want(t, y, "when they are back", 400, 0, 0, 0, 0)

	if err := r.meta.Condemn(t.Context(), single); err != nil {
		t.Fatal(err)
	}
	want(t, y, "after a deletion", 300, 0, 0, 0, 0)
	if err := r.meta.DropSegment(t.Context(), single, nil); err != nil {
		t.Fatal(err)
	}
	if held := want(t, y, "when it is gone", 300).Drives[3]; held.Parts.Bytes != 200 {
		t.Errorf("drive 3 holds %+v", held)
	}
}

// What a machine, a rack or a site costs is counted apart from what a single drive costs: with copies as
// with shards.
func TestUnits(t *testing.T) {
	r := newRig(t, 7)
	for id, in := range map[fsapi.DriveID][redundancy.UnitCount]string{
		1: {"n1", "a", "cellar"}, 2: {"n1", "a", "cellar"}, 3: {"n2", "a", "cellar"}, 4: {"n2", "a", "cellar"}, 5: {"n3", "b", "cellar"}, 6: {"n3", "b", "cellar"}, 7: {},
	} {
		r.at[id] = redundancy.DriveStatus{Available: true, Domain: id.String(), UnitNames: in}
		if in[0] != "" {
			r.at[id] = redundancy.DriveStatus{Available: true, Domain: in[0], UnitNames: in}
		}
	}
	y := r.tally()
	sum := func(n int64) redundancy.Sum { return redundancy.Sum{Segments: n, Bytes: n * 100} }
	check := func(when string, want [redundancy.UnitCount]map[string]redundancy.Loss) {
		t.Helper()
		s, err := y.Summary(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, s.Units); diff != "" {
			t.Errorf("%s (-want +got):\n%s", when, diff)
		}
	}
	r.add(2, 1, 2) // on two disks of one machine
	r.add(2, 1, 3) // on two machines in a rack
	r.add(2, 4, 5) // in two racks
	r.add(2, 6, 7) // on a machine and in a bucket
	together, lost := redundancy.Loss{Unreadable: sum(1), Colocated: sum(1)}, redundancy.Loss{Unreadable: sum(1)}
	check("copies", [redundancy.UnitCount]map[string]redundancy.Loss{
		{"n1": {Unreadable: sum(1), Colocated: sum(1), Unprotected: sum(1)}, "n2": {Unprotected: sum(2)}, "n3": {Unprotected: sum(2)}},
		{"a": {Unreadable: sum(2), Colocated: sum(2), Unprotected: sum(1)}, "b": {Unprotected: sum(2)}},
		{"cellar": {Unreadable: sum(3), Colocated: sum(3), Unprotected: sum(1)}},
	})
	for _, id := range r.all {
		if err := r.meta.Condemn(t.Context(), id); err != nil {
			t.Fatal(err)
		}
	}

	r.shards(4, 2, 1, 2, 3, 4, 5, 6) // two on each machine: all of one may be lost
	check("4+2 shards on three machines", [redundancy.UnitCount]map[string]redundancy.Loss{
		{"n1": {Unprotected: sum(1)}, "n2": {Unprotected: sum(1)}, "n3": {Unprotected: sum(1)}}, {"a": together, "b": {Unprotected: sum(1)}}, {"cellar": together},
	})
	r.set(6, false)
	check("without one of them", [redundancy.UnitCount]map[string]redundancy.Loss{{"n1": lost, "n2": lost}, {"a": lost}, {"cellar": lost}})
	r.set(6, true)
	for _, id := range r.all[4:] {
		if err := r.meta.Condemn(t.Context(), id); err != nil {
			t.Fatal(err)
		}
	}
	r.add(1, 3) // is as its policy asks
	check("one copy", [redundancy.UnitCount]map[string]redundancy.Loss{{"n2": lost}, {"a": lost}, {"cellar": lost}})
}

// What is added up change by change, while others count, is what a count finds.
func TestChangesAddUp(t *testing.T) {
	r := newRig(t, 5)
	y := r.tally()
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = y.Run(ctx) })
	rng := rand.New(rand.NewPCG(1, 2))
	some := func() (on []fsapi.DriveID) {
		for _, d := range rng.Perm(5)[:1+rng.IntN(3)] {
			on = append(on, fsapi.DriveID(d+1))
		}
		return on
	}
	var all []fsapi.SegmentID
	for i := range 2000 {
		switch {
		case len(all) < 200:
			all = append(all, r.add(1+rng.IntN(3), some()...))
		case i%40 == 0:
			r.set(fsapi.DriveID(1+rng.IntN(5)), rng.IntN(2) == 0)
			y.Refresh()
		default:
			r.put(all[rng.IntN(len(all))], some()...)
		}
	}
	got, err := y.Summary(t.Context())
	for err == nil && got.Stale {
		got, err = y.Summary(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	stop()
	running.Wait()
	fresh, err := r.tally().Summary(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if !maps.Equal(got.Classes, fresh.Classes) || !maps.Equal(got.Drives, fresh.Drives) || !maps.Equal(got.Domains, fresh.Domains) {
		t.Errorf("added up:\n%+v\ncounted:\n%+v", got, fresh)
	}
}

// What is only on an unverified drive is not lost until it is found missing there.
func TestUnverifiedIsNotLost(t *testing.T) {
	r := newRig(t, 3)
	r.add(1, 1)
	r.add(2, 1, 2)
	r.shards(2, 1, 1, 2, 3)
	missing, spared, away := r.add(1, 1), r.add(2, 1, 2), r.add(1, 3)
	var found []fsapi.SegmentID
	y := redundancy.New(redundancy.Options{Meta: inUse{r.meta, &r.deleted}, Drives: r.places, BadParts: func(ctx context.Context, fn func(*meta.SegmentState, int64, []fsapi.DriveID)) error {
		for _, id := range found {
			s, _, err := r.meta.SegmentState(ctx, id)
			if err != nil {
				t.Fatal(err)
			}
			fn(s, s.Payload, s.Copies[0].Drives[:1])
		}
		return nil
	}})
	r.at[1] = redundancy.DriveStatus{Unverified: true, Domain: "one"}
	r.set(3, false)
	if s := want(t, y, "before the verification", 0, 0, 0, 200, 100, 300); s.Domains["one"].Bytes != 300 {
		t.Errorf("the loss of the unverified drive would cost %+v", s.Domains["one"])
	}
	found = []fsapi.SegmentID{missing, spared, away}
	want(t, y, "after it", 0, 0, 0, 200, 200, 200)
}

func TestUnreadableDamageIsBehind(t *testing.T) {
	r := newRig(t, 1)
	r.add(1, 1)
	y := redundancy.New(redundancy.Options{Meta: inUse{r.meta, &r.deleted}, Drives: r.places, BadParts: func(context.Context, func(*meta.SegmentState, int64, []fsapi.DriveID)) error {
		return fsapi.IO
	}})
	if err := y.Wait(t.Context()); err != nil {
		t.Fatal(err)
	}
	if s, err := y.Summary(t.Context()); err != nil || !s.Ready || !s.Stale {
		t.Errorf("Ready is %v, Behind %v, error %v", s.Ready, s.Stale, err)
	}
}

func TestDeletedDataIsNotLost(t *testing.T) {
	r := newRig(t, 2)
	y := r.tally()
	first, second := r.add(1, 2), r.add(1, 2)
	r.set(2, false)
	want(t, y, "without the drive", 0, 0, 0, 0, 200)
	r.deleted.Store(first, true)
	want(t, y, "with one file deleted", 0, 0, 0, 0, 100)
	r.deleted.Store(second, true)
	if s := want(t, y, "with both deleted", 0, 0, 0, 0, 0); s.Classes[redundancy.Lost].Segments+s.LostToMissingDrives.Segments != 0 {
		t.Errorf("segments are lost: %+v", s)
	}
}
