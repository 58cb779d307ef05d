package blob

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// capacityAge is how long a drive's measured capacity is believed.
const capacityAge = 2 * time.Second

// sleepyAge is that of a drive that spins down: asking would wake it.
const sleepyAge = time.Hour

// DriveSet is Drives over drives in this process. Safe for concurrent use.
type DriveSet struct {
	clock  clock.Clock
	luck   func(w *Wish, id fsapi.DriveID) float64
	away   func(tier string) []string
	counts func(id fsapi.DriveID) bool
	rota   rota
	groups atomic.Pointer[map[string]string] // drive.DiskGroups of the members; nil: to be worked out again
	mu     sync.RWMutex
	m      map[fsapi.DriveID]*member // guarded by mu
	list   []*member                 // those of m by id: replaced, never changed; guarded by mu
}

// member is a drive with its capacity, measured now and then.
type member struct {
	drive.Drive
	id    fsapi.DriveID
	known atomic.Pointer[place]
	state atomic.Uint32           // drive.State
	turn  chan struct{}           // holds one: the turn to measure, for which callers wait no longer than their ctx
	last  atomic.Pointer[measure] // nil: it must be measured; written by who has the turn
	due   float64                 // when it is next in the rota; 0: it has no place there yet; guarded by rota.mu
}

// measure is what a drive said about its capacity, and when.
type measure struct {
	drive.Capacity
	at time.Time
}

// holds reports whether a measure is not older than believed.
func (c *measure) holds(now time.Time, believed time.Duration) bool {
	if c == nil {
		return false
	}
	age := now.Sub(c.at)
	return age >= 0 && age <= believed
}

// place is a drive's Info, with what it shares with others.
type place struct {
	drive.Info
	shares []string // sharesOf(Info)
}

// place is where the drive is. What it shares is found out once: thousands of drives are compared for
// each segment.
func (m *member) place(i drive.Info) *place {
	p := m.known.Load()
	if p == nil || p.Info != i {
		p = &place{i, sharesOf(i)}
		m.known.Store(p)
	}
	return p
}

var _ Drives = (*DriveSet)(nil)

// NewDriveSet makes a set. It does not close the drives. Of drives with one id
// the first counts.
func NewDriveSet(drives ...drive.Drive) *DriveSet {
	s := &DriveSet{clock: clock.Real, luck: atRandom, away: func(string) []string { return nil }, m: make(map[fsapi.DriveID]*member)}
	for _, d := range drives {
		_ = s.Add(d)
	}
	return s
}

func atRandom(*Wish, fsapi.DriveID) float64 { return rand.Float64() }

// SetChance replaces what decides between drives that could take the same: a
// number of [0, 1), for each wish and drive, evenly distributed. It may be called
// concurrently. Not once the set is in use.
func (s *DriveSet) SetChance(luck func(w *Wish, id fsapi.DriveID) float64) { s.luck = luck }

// SetAway gives the names of the drives of a tier that should be in the set and are not:
// where too few can take a segment, people are told of them. Not once the set is in use.
func (s *DriveSet) SetAway(names func(tier string) []string) { s.away = names }

// Add puts a drive in; fsapi.Exist where its id is there.
func (s *DriveSet) Add(d drive.Drive) error {
	i := d.Info()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.m[i.ID] != nil {
		return fsapi.Errorf(fsapi.Exist, "drive %s (%v) is in use already", i.Name, i.ID)
	}
	m := &member{Drive: d, id: i.ID, turn: make(chan struct{}, 1)}
	s.m[i.ID] = m
	at, _ := s.find(i.ID)
	s.list = slices.Insert(slices.Clone(s.list), at, m)
	s.groups.Store(nil)
	return nil
}

// Remove takes a drive out and returns it; fsapi.NotExist.
func (s *DriveSet) Remove(id fsapi.DriveID) (drive.Drive, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := s.m[id]
	if m == nil {
		return nil, noDrive(id)
	}
	delete(s.m, id)
	at, _ := s.find(id)
	s.list = slices.Delete(slices.Clone(s.list), at, at+1)
	s.groups.Store(nil)
	return m.Drive, nil
}

// find is where a drive is in the list, or belongs. REQUIRES s.mu.
func (s *DriveSet) find(id fsapi.DriveID) (at int, ok bool) {
	return slices.BinarySearchFunc(s.list, id, func(m *member, id fsapi.DriveID) int { return cmp.Compare(m.id, id) })
}

// members are the drives, ordered by id. The slice is not changed.
func (s *DriveSet) members() []*member {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.list
}

func noDrive(id fsapi.DriveID) error {
	return fsapi.Errorf(fsapi.NotExist, "drive %v is not attached", id)
}

// All are the drives, ordered by id.
func (s *DriveSet) All() []drive.Drive {
	members := s.members()
	all := make([]drive.Drive, 0, len(members))
	for _, m := range members {
		all = append(all, m.Drive)
	}
	return all
}

// Drive is one drive, or fsapi.NotExist.
func (s *DriveSet) Drive(id fsapi.DriveID) (drive.Drive, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if m := s.m[id]; m != nil {
		return m.Drive, nil
	}
	return nil, noDrive(id)
}

// SetState says what may be done with a drive; fsapi.NotExist.
func (s *DriveSet) SetState(id fsapi.DriveID, st drive.State) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	m := s.m[id]
	if m == nil {
		return noDrive(id)
	}
	m.state.Store(uint32(st))
	return nil
}

// Capacity measures a drive; one that spins down is not asked again while what
// it said is not older than an hour. fsapi.NotExist; errors of the drive.
func (s *DriveSet) Capacity(ctx context.Context, id fsapi.DriveID) (drive.Capacity, error) {
	s.mu.RLock()
	m := s.m[id]
	s.mu.RUnlock()
	if m == nil {
		return drive.Capacity{}, noDrive(id)
	}
	if m.Info().Spindown {
		return m.measure(ctx, s.clock.Now(), sleepyAge)
	}
	return m.Capacity(ctx)
}

// State is what may be done with a drive: drive.Offline where it is not there.
func (s *DriveSet) State(id fsapi.DriveID) drive.State {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if m := s.m[id]; m != nil {
		return drive.State(m.state.Load())
	}
	return drive.Offline
}

// Place picks drives at random, a drive with twice the room twice as often, as
// far apart as there are failure domains. So a segment's partners spread over
// all drives, and drives fill up together.
func (s *DriveSet) Place(ctx context.Context, w Wish) ([]drive.Drive, error) {
	cands, lack := s.candidates(ctx, w)
	if len(cands) < w.Min {
		why, advice := s.explain(ctx, w, lack)
		return nil, fsapi.Errorf(lack.kind, "a segment needs %d drives of tier %s with room for %d bytes each, and %d can take it%s: %s", w.Min, w.Tier, w.Size, len(cands), why, advice)
	}
	apart := newSpread(s.infos(slices.Concat(w.Beside, w.Apart)))
	if w.InTurn {
		s.rota.mu.Lock()
		defer s.rota.mu.Unlock()
		s.rota.order(cands, w.Tier, func(m *member) float64 { return s.luck(&w, m.id) })
	}
	var picked []drive.Drive
	for len(picked) < w.N && len(cands) > 0 {
		i := -1
		if len(picked) == 0 {
			i = nearest(cands, w.Near)
		}
		if i < 0 {
			i = apart.farthest(cands)
		}
		if w.InTurn {
			s.rota.take(&cands[i], w.Tier)
		}
		cands[i].m.took(w.Size)
		picked = append(picked, cands[i].m.Drive)
		apart.add(cands[i].at.shares)
		cands[i] = cands[len(cands)-1]
		cands = cands[:len(cands)-1]
	}
	return picked, nil
}

// nearSlack is by which part of its size a drive may be fuller than the mean, and still be picked for being near.
const nearSlack = 0.1

// nearest is the first of the candidates on a node; -1: there is none.
func nearest(cands []candidate, node string) int {
	best, mean := -1, 0.0
	if node == "" {
		return best
	}
	for i := range cands {
		mean += cands[i].free / float64(len(cands))
	}
	for i := range cands {
		if c := &cands[i]; c.at.Node == node && c.free >= mean-nearSlack && (best < 0 || c.key < cands[best].key) {
			best = i
		}
	}
	return best
}

// lacks is why drives cannot take something.
type lacks struct {
	texts []string
	full  bool       // one has no room, and something that could move elsewhere
	away  bool       // one is not there
	kind  fsapi.Kind // the error where too few can: room, or what kept a drive from saying how much it has
}

// explain says why too few drives can take what is wished, and what helps.
func (s *DriveSet) explain(ctx context.Context, w Wish, l lacks) (why, advice string) {
	for _, name := range s.away(w.Tier) {
		l.texts, l.away = append(l.texts, name+" is unreachable"), true
	}
	switch {
	case l.full && s.lopsided(ctx, w):
		advice = "'strake job start rebalance' makes room on the full drives"
	case l.away:
		advice = "bring back the unreachable drives, or add drives"
	default:
		advice = "add drives, or choose other copies"
	}
	if len(l.texts) > 0 {
		why = " (" + strings.Join(l.texts, "; ") + ")"
	}
	return why, advice
}

// lopsided reports whether a drive has room that cannot take the segment only because it
// has a part of it already.
func (s *DriveSet) lopsided(ctx context.Context, w Wish) bool {
	for _, id := range w.Beside {
		s.mu.RLock()
		m := s.m[id]
		s.mu.RUnlock()
		if m == nil || m.Info().Tier != w.Tier || !drive.State(m.state.Load()).Writable() {
			continue
		}
		if c, err := m.room(ctx, s.clock.Now(), w.Size); err == nil && c.Avail >= w.Size {
			return true
		}
	}
	return false
}

// infos are those of the drives that are there.
func (s *DriveSet) infos(ids []fsapi.DriveID) (list []drive.Info) {
	for _, id := range ids {
		if d, err := s.Drive(id); err == nil {
			list = append(list, s.Grouped(d.Info()))
		}
	}
	return list
}

// Grouped returns a drive's Info with its failure domain as Disk, so that drives whose disks overlap have the same.
func (s *DriveSet) Grouped(i drive.Info) drive.Info {
	groups := s.groups.Load()
	if groups == nil {
		s.mu.RLock()
		defer s.mu.RUnlock()
		disks := make([]string, len(s.list))
		for n, m := range s.list {
			disks[n] = m.Info().Disk
		}
		groups = new(drive.DiskGroups(disks))
		s.groups.Store(groups)
	}
	i.Disk = cmp.Or((*groups)[i.Disk], i.Disk)
	return i
}

// domainOf is a drive's failure domain: its own where none was given.
func domainOf(i drive.Info) string {
	if i.Domain == "" {
		return i.ID.String()
	}
	return i.Domain
}

// candidate is a member with its key: of two that are equally far apart from the others the one with the lower
// key is picked.
type candidate struct {
	m   *member
	at  *place
	key float64

	stride float64 // between its turns in the rota
	free   float64 // the part of its size that it has room for
}

// candidates are the drives that may be picked, with keys that are random and
// weighted by room (Efraimidis and Spirakis, 2006), and what the others lack.
func (s *DriveSet) candidates(ctx context.Context, w Wish) (cands []candidate, lack lacks) {
	lack.kind = fsapi.NoSpace
	for _, m := range s.members() {
		i := m.place(s.Grouped(m.Info()))
		if i.Tier != w.Tier || slices.Contains(w.Avoid, i.ID) || slices.Contains(w.Beside, i.ID) {
			continue
		}
		if st := drive.State(m.state.Load()); !st.Writable() {
			lack.texts = append(lack.texts, i.Name+" is "+st.String())
			lack.away = lack.away || st == drive.Suspect || st == drive.Offline
			continue
		}
		cands = append(cands, candidate{m: m, at: i})
	}
	rooms := s.rooms(ctx, cands, w.Size)
	fit := cands[:0]
	for n, c := range cands {
		avail, err := rooms[n].Avail, rooms[n].err
		switch {
		case err != nil:
			lack.texts = append(lack.texts, fmt.Sprintf("%s: %v", c.at.Name, err))
			if k := fsapi.KindOf(err); k != fsapi.Other {
				lack.kind = k
			}
		case avail < w.Size:
			lack.full = lack.full || rooms[n].Used >= w.Size
			lack.texts = append(lack.texts, fmt.Sprintf("%s has %d bytes left", c.at.Name, avail))
		default:
			u := 1 - s.luck(&w, c.at.ID) // not 0
			c.key, c.stride = -math.Log(u)/float64(avail), 1/float64(max(avail, 1))
			busy := float64(1 + w.Busy[c.at.Node])
			c.key *= busy * busy * busy
			c.free = float64(avail) / float64(max(rooms[n].Total, avail))
			fit = append(fit, c)
		}
	}
	return fit, lack
}

// room is what a drive has for a write, or why that is not known.
type room struct {
	drive.Capacity
	err error
}

// asked is how many drives are asked for their room at a time. Thousands on other machines, one after the
// other, would take longer than what they say is believed.
const asked = 64

// rooms are those of candidates, for a write of need bytes.
func (s *DriveSet) rooms(ctx context.Context, cands []candidate, need int64) []room {
	rooms := make([]room, len(cands))
	ask := make([]int, 0, 8)
	now, own := s.clock.Now(), drive.MakesRoom(ctx)
	for i := range cands {
		if last := cands[i].m.last.Load(); !own && last.holds(now, capacityAge) && last.Avail >= need {
			rooms[i].Capacity = last.Capacity
		} else {
			ask = append(ask, i)
		}
	}
	answer := func(i int) { rooms[i].Capacity, rooms[i].err = cands[i].m.room(ctx, s.clock.Now(), need) }
	if len(ask) == 1 {
		answer(ask[0])
		return rooms
	}
	var wg sync.WaitGroup
	for first := range min(len(ask), asked) {
		wg.Go(func() {
			for n := first; n < len(ask); n += asked {
				answer(ask[n])
			}
		})
	}
	wg.Wait()
	return rooms
}

// room is the drive's capacity, for a write of need bytes. A drive that spins down is
// asked again only where it would be refused for what it said long ago.
func (m *member) room(ctx context.Context, now time.Time, need int64) (drive.Capacity, error) {
	if drive.MakesRoom(ctx) { // there is more for it than was measured for others
		return m.Capacity(ctx)
	}
	if m.Info().Spindown {
		if c, err := m.measure(ctx, now, sleepyAge); err != nil || c.Avail >= need {
			return c, err
		}
	}
	c, err := m.measure(ctx, now, capacityAge)
	if err == nil && c.Avail < need { // something may have been deleted since
		c, err = m.measure(ctx, now, 0)
	}
	return c, err
}

// measure is the drive's capacity, not older than age. A failure is not believed
// for a while, as a result is.
func (m *member) measure(ctx context.Context, now time.Time, believed time.Duration) (drive.Capacity, error) {
	select {
	case m.turn <- struct{}{}:
	case <-ctx.Done():
		return drive.Capacity{}, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "measure drive "+m.Info().Name)
	}
	defer func() { <-m.turn }()
	if last := m.last.Load(); last.holds(now, believed) {
		return last.Capacity, nil
	}
	c, err := m.Capacity(ctx)
	if err != nil {
		m.last.Store(nil)
		return c, err
	}
	m.last.Store(&measure{c, now})
	return c, nil
}

// took notes what is about to be written, where it is not measured soon.
func (m *member) took(n int64) {
	if !m.Info().Spindown {
		return
	}
	m.turn <- struct{}{}
	defer func() { <-m.turn }()
	if last := m.last.Load(); last != nil {
		now := *last
		now.Avail -= n
		now.Used += n
		m.last.Store(&now)
	}
}

// SetCounts says how to learn whether a drive can be relied on to have what is recorded on it. Call
// it before the set is used.
func (s *DriveSet) SetCounts(counts func(id fsapi.DriveID) bool) { s.counts = counts }

// Counts is false for a drive that may lack what is recorded on it, though it answers: no other
// copy may be given up for those (D17).
func (s *DriveSet) Counts(id fsapi.DriveID) bool { return s.counts == nil || s.counts(id) }
