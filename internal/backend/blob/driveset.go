package blob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/units"
)

// capacityTTL is how long a drive's capacity is cached.
const capacityTTL = 2 * time.Second

// Measuring may wake a drive that spins down, so its capacity is cached for spindownCapacityTTL. Unless a write is to be
// placed, an older value will do until the drive has been changed.
const spindownCapacityTTL = time.Hour

// DriveSet implements Drives for the drives that this process has attached, and decides placement. It picks only
// writable drives with enough free space, and never one drive twice for a copy. Safe for concurrent use.
type DriveSet struct {
	// ProbeInherited says that an earlier process may have deleted segments that are still on record, to make room in a
	// full bucket. Deduplication then checks that they exist (D21). Set it before the first write.
	ProbeInherited bool

	clock       clock.Clock
	random      func(w *PlacementRequest, id fsapi.DriveID) float64
	unreachable func(tier string) []string
	expected    func(tier string) []drive.Info // see SetExpected
	cordoned    func(id fsapi.DriveID) bool    // see SetCordoned
	reconciled  func(id fsapi.DriveID) bool
	scheduler   strideScheduler
	groups      atomic.Pointer[map[string]string] // cached drive.DiskGroups of the members; nil if stale
	mu          sync.RWMutex
	m           map[fsapi.DriveID]*driveEntry // guarded by mu
	list        []*driveEntry                 // m sorted by id; copy-on-write; guarded by mu
	withheld    []fsapi.DriveID               // once for each Withhold; copy-on-write; guarded by mu
}

// driveEntry is an attached drive with its state and cached capacity.
type driveEntry struct {
	drive.Drive
	id        fsapi.DriveID
	topology  atomic.Pointer[driveTopology]
	state     atomic.Uint32                  // drive.State
	measuring chan struct{}                  // a mutex for measuring, whose wait a context can cancel
	sample    atomic.Pointer[capacitySample] // nil if not measured; replaced while holding measuring
	changed   atomic.Bool                    // a part was placed on it or removed since sample was measured
	nextPass  float64                        // virtual time of its next round-robin pick, or 0; guarded by strideScheduler.mu
}

// capacitySample is a drive's capacity at one time.
type capacitySample struct {
	drive.Capacity
	at time.Time
}

// isFresh reports whether the sample exists and is at most maxAge old.
func (c *capacitySample) isFresh(now time.Time, maxAge time.Duration) bool {
	if c == nil {
		return false
	}
	age := now.Sub(c.at)
	return age >= 0 && age <= maxAge
}

// driveTopology is a drive's Info with its failure domains.
type driveTopology struct {
	drive.Info
	domains []string // domainKeys(Info)
}

// topologyFor returns the drive's topology. It is cached, because thousands of drives may be compared per segment.
func (e *driveEntry) topologyFor(i drive.Info) *driveTopology {
	p := e.topology.Load()
	if p == nil || p.Info != i {
		p = &driveTopology{i, domainKeys(i)}
		e.topology.Store(p)
	}
	return p
}

var _ Drives = (*DriveSet)(nil)

// NewDriveSet makes a set. It does not close the drives. Of drives with one id
// the first counts.
func NewDriveSet(drives ...drive.Drive) *DriveSet {
	s := &DriveSet{clock: clock.Real, random: atRandom, unreachable: func(string) []string { return nil }, m: make(map[fsapi.DriveID]*driveEntry)}
	for _, d := range drives {
		_ = s.Add(d)
	}
	return s
}

func atRandom(*PlacementRequest, fsapi.DriveID) float64 { return rand.Float64() }

// SetRandom replaces the source of randomness for placement. random must be safe for concurrent use and uniform in [0,
// 1). Call SetRandom before the set is used.
func (s *DriveSet) SetRandom(random func(w *PlacementRequest, id fsapi.DriveID) float64) {
	s.random = random
}

// SetUnreachable sets the function that names the configured drives of a tier that are not attached. Placement errors
// list them. Call it before the set is used.
func (s *DriveSet) SetUnreachable(names func(tier string) []string) { s.unreachable = names }

// Add attaches a drive. It returns fsapi.Exist if its id is in use.
func (s *DriveSet) Add(d drive.Drive) error {
	i := d.Info()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.m[i.ID] != nil {
		return fsapi.Errorf(fsapi.Exist, "drive %s (%v) is in use already", i.Name, i.ID)
	}
	m := &driveEntry{Drive: d, id: i.ID, measuring: make(chan struct{}, 1)}
	s.m[i.ID] = m
	at, _ := s.searchLocked(i.ID)
	s.list = slices.Insert(slices.Clone(s.list), at, m)
	s.groups.Store(nil)
	return nil
}

// Remove detaches a drive and returns it, or fsapi.NotExist.
func (s *DriveSet) Remove(id fsapi.DriveID) (drive.Drive, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := s.m[id]
	if m == nil {
		return nil, noDrive(id)
	}
	delete(s.m, id)
	at, _ := s.searchLocked(id)
	s.list = slices.Delete(slices.Clone(s.list), at, at+1)
	s.groups.Store(nil)
	return m.Drive, nil
}

// searchLocked returns a drive's index or insertion point in s.list. REQUIRES s.mu.
func (s *DriveSet) searchLocked(id fsapi.DriveID) (at int, ok bool) {
	return slices.BinarySearchFunc(s.list, id, func(m *driveEntry, id fsapi.DriveID) int { return cmp.Compare(m.id, id) })
}

// members returns an immutable list of the drives, ordered by id.
func (s *DriveSet) members() []*driveEntry {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.list
}

func noDrive(id fsapi.DriveID) error {
	return fsapi.Errorf(fsapi.NotExist, "drive %v is not attached", id)
}

// All returns the drives, ordered by id.
func (s *DriveSet) All() []drive.Drive {
	members := s.members()
	all := make([]drive.Drive, 0, len(members))
	for _, m := range members {
		all = append(all, m.Drive)
	}
	return all
}

// Drive implements Drives.
func (s *DriveSet) Drive(id fsapi.DriveID) (drive.Drive, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if m := s.m[id]; m != nil {
		return m.Drive, nil
	}
	return nil, noDrive(id)
}

// SetState sets a drive's state. It returns fsapi.NotExist if the drive is not attached.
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

// Withhold keeps a drive out of placement until release is called, once. The drive need not be attached yet. Hold it while
// the drive's record changes: writers whose parts the metadata refuses must not choose the same drive again.
func (s *DriveSet) Withhold(id fsapi.DriveID) (release func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.withheld = append(slices.Clone(s.withheld), id)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		at := slices.Index(s.withheld, id)
		s.withheld = slices.Delete(slices.Clone(s.withheld), at, at+1)
	}
}

// Withheld reports whether a Withhold of the drive is in force.
func (s *DriveSet) Withheld(id fsapi.DriveID) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return slices.Contains(s.withheld, id)
}

// Capacity measures a drive. For one that spins down, the result may lack the last hour's changes. It returns fsapi.NotExist or the
// drive's error.
func (s *DriveSet) Capacity(ctx context.Context, id fsapi.DriveID) (drive.Capacity, error) {
	s.mu.RLock()
	m := s.m[id]
	s.mu.RUnlock()
	if m == nil {
		return drive.Capacity{}, noDrive(id)
	}
	if m.Info().Spindown {
		if last := m.sample.Load(); last != nil && !m.changed.Load() {
			return last.Capacity, nil
		}
		return m.cachedCapacity(ctx, s.clock.Now(), spindownCapacityTTL)
	}
	c, err := m.Capacity(ctx)
	if err == nil {
		m.sample.CompareAndSwap(nil, &capacitySample{Capacity: c}) // never fresh, but of use if the drive stalls
	}
	return c, err
}

// State implements Drives.
func (s *DriveSet) State(id fsapi.DriveID) drive.State {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if m := s.m[id]; m != nil {
		return drive.State(m.state.Load())
	}
	return drive.Offline
}

// Place implements Drives. Among equally well separated drives it picks at random, in proportion to free space. Copies
// thus spread over all drives, and the drives fill up together.
func (s *DriveSet) Place(ctx context.Context, w PlacementRequest) ([]drive.Drive, error) {
	cands, rejected := s.eligibleDrives(ctx, w)
	if len(cands) < w.Min {
		why, advice := s.explainShortage(ctx, w, rejected)
		needs := fmt.Sprintf("%d drives of tier %s, each", w.Min, w.Tier)
		if w.Min == 1 {
			needs = "a drive of tier " + w.Tier
		}
		err := fsapi.Errorf(rejected.kind, "a segment needs %s with room for %s, and %d can take it%s: %s", needs, units.FormatSize(w.BytesPerDrive), len(cands), why, advice)
		spaceWouldHelp := len(cands)+rejected.withoutSpace >= w.Min
		if anyDown := rejected.unreachable || len(s.unreachable(w.Tier)) > 0; anyDown && !spaceWouldHelp {
			return nil, drivesDownError{err}
		}
		return nil, err
	}
	used := newDomainUsage(s.infos(slices.Concat(w.SameCopy, w.OtherTiers)))
	if w.RoundRobin {
		s.scheduler.mu.Lock()
		defer s.scheduler.mu.Unlock()
		s.scheduler.assignKeys(cands, w.Tier, func(m *driveEntry) float64 { return s.random(&w, m.id) })
	}
	preferLarge(cands, w.Desired)
	var picked []drive.Drive
	for len(picked) < w.Desired && len(cands) > 0 {
		i := -1
		if len(picked) == 0 {
			i = bestOnNode(cands, w.PreferNode)
		}
		if i < 0 {
			i = used.bestSeparated(cands)
		}
		if w.RoundRobin {
			s.scheduler.advance(&cands[i], w.Tier)
		}
		cands[i].entry.chargeCapacity(w.BytesPerDrive)
		picked = append(picked, cands[i].entry.Drive)
		used.add(cands[i].topology.domains)
		cands[i] = cands[len(cands)-1]
		cands = cands[:len(cands)-1]
	}
	return picked, nil
}

// preferredNodeSlack is how much fuller than the mean a drive of the preferred node may be, as a fraction of its size.
const preferredNodeSlack = 0.1

// bestOnNode returns the index of the best candidate on a node, or -1.
func bestOnNode(cands []candidate, node string) int {
	best, mean := -1, 0.0
	if node == "" {
		return best
	}
	for i := range cands {
		mean += cands[i].free / float64(len(cands))
	}
	for i := range cands {
		if c := &cands[i]; c.topology.Node == node && !c.slow && c.free >= mean-preferredNodeSlack && (best < 0 || c.key < cands[best].key) {
			best = i
		}
	}
	return best
}

// rejections collects why drives are not eligible.
type rejections struct {
	reasons      []string
	withoutSpace int        // drives that work, but have too little space
	full         bool       // a drive is full and has data that could move elsewhere
	unreachable  bool       // a drive is suspect or offline
	kind         fsapi.Kind // fsapi.NoSpace, or the kind of a failed measurement
}

// explainShortage describes why too few drives are eligible, and the remedy.
func (s *DriveSet) explainShortage(ctx context.Context, w PlacementRequest, l rejections) (why, advice string) {
	for _, name := range s.unreachable(w.Tier) {
		l.reasons, l.unreachable = append(l.reasons, name+" is unreachable"), true
	}
	switch {
	case l.full && s.rebalanceWouldHelp(ctx, w):
		advice = "'strake job start rebalance' makes room on the full drives"
	case l.unreachable:
		advice = "bring back the unreachable drives, or add drives"
	default:
		advice = "add drives, or choose other copies"
	}
	if len(l.reasons) > 0 {
		why = " (" + strings.Join(l.reasons, "; ") + ")"
	}
	return why, advice
}

// rebalanceWouldHelp reports whether a drive with free space is excluded only because it already stores a part of the copy.
func (s *DriveSet) rebalanceWouldHelp(ctx context.Context, w PlacementRequest) bool {
	for _, id := range w.SameCopy {
		s.mu.RLock()
		m := s.m[id]
		s.mu.RUnlock()
		if m == nil || m.Info().Tier != w.Tier || !drive.State(m.state.Load()).Writable() {
			continue
		}
		if c, err := m.capacityFor(ctx, s.clock.Now(), w.BytesPerDrive); err == nil && c.Avail >= w.BytesPerDrive {
			return true
		}
	}
	return false
}

// countWritable returns how many drives of a tier are in a state to take segments.
func (s *DriveSet) countWritable(tier string) (n int) {
	for _, m := range s.members() {
		if drive.State(m.state.Load()).Writable() && m.Info().Tier == tier {
			n++
		}
	}
	return n
}

// infos returns the Info of those drives that are attached.
func (s *DriveSet) infos(ids []fsapi.DriveID) (list []drive.Info) {
	for _, id := range ids {
		if d, err := s.Drive(id); err == nil {
			list = append(list, s.WithDiskGroup(d.Info()))
		}
	}
	return list
}

// WithDiskGroup returns a drive's Info with its failure domain as Disk, so that drives whose disks overlap have the same.
func (s *DriveSet) WithDiskGroup(i drive.Info) drive.Info {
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

// domainOf returns a drive's configured failure domain, or else one of its own.
func domainOf(i drive.Info) string {
	if i.Domain == "" {
		return i.ID.String()
	}
	return i.Domain
}

// candidate is an eligible drive. Of two equally well separated candidates, the one with the lower key wins.
type candidate struct {
	entry    *driveEntry
	topology *driveTopology
	key      float64

	slow   bool    // listed in PlacementRequest.Slow, or cordoned
	stride float64 // virtual time between its round-robin picks
	avail  int64   // bytes
	free   float64 // free fraction of its size
}

// eligibleDrives returns the candidates, with random keys weighted by free space (Efraimidis and Spirakis, 2006), and
// why the other drives were rejected.
func (s *DriveSet) eligibleDrives(ctx context.Context, w PlacementRequest) (cands []candidate, rejected rejections) {
	rejected.kind = fsapi.NoSpace
	s.mu.RLock()
	members, withheld := s.list, s.withheld
	s.mu.RUnlock()
	for _, m := range members {
		i := m.topologyFor(s.WithDiskGroup(m.Info()))
		if i.Tier != w.Tier || slices.Contains(w.Avoid, i.ID) || slices.Contains(w.SameCopy, i.ID) {
			continue
		}
		lastResort := w.UseCordoned && s.isCordoned(m)
		if st := drive.State(m.state.Load()); !st.Writable() && !lastResort {
			rejected.reasons = append(rejected.reasons, i.Name+" is "+st.String())
			rejected.unreachable = rejected.unreachable || st == drive.Suspect || st == drive.Offline
			continue
		}
		if slices.Contains(withheld, i.ID) {
			rejected.reasons = append(rejected.reasons, i.Name+" is being added or removed")
			continue
		}
		cands = append(cands, candidate{entry: m, topology: i, slow: lastResort || slices.Contains(w.Slow, i.ID)})
	}
	results := s.measureAll(ctx, cands, w.BytesPerDrive)
	fit := cands[:0]
	for n, c := range cands {
		avail, err := results[n].Avail, results[n].err
		switch {
		case err != nil:
			rejected.reasons = append(rejected.reasons, fmt.Sprintf("%s: %v", c.topology.Name, err))
			if k := fsapi.KindOf(err); k != fsapi.Other {
				rejected.kind = k
			}
		case avail < w.BytesPerDrive:
			rejected.withoutSpace++
			rejected.full = rejected.full || results[n].Used >= w.BytesPerDrive
			rejected.reasons = append(rejected.reasons, fmt.Sprintf("%s has %d bytes left", c.topology.Name, avail))
		default:
			u := 1 - s.random(&w, c.topology.ID) // not 0
			c.key, c.stride = -math.Log(u)/float64(avail), 1/float64(max(avail, 1))
			c.avail, c.free = avail, float64(avail)/float64(max(results[n].Total, avail))
			fit = append(fit, c)
		}
	}
	avoidBusyLinks(fit, w.InboundByNode)
	return fit, rejected
}

// avoidBusyLinks raises the keys of drives whose nodes are receiving. One transfer more decides among few, where a link
// might fall idle, and hardly matters among many. Unless the drives are about equally full, free space weighs more.
func avoidBusyLinks(cands []candidate, inbound map[string]int) {
	if len(inbound) == 0 {
		return
	}
	least, most, exponent := 1.0, 0.0, 12.0
	for i := range cands {
		least, most = min(least, cands[i].free), max(most, cands[i].free)
	}
	if most-least > preferredNodeSlack {
		exponent = 3
	}
	for i := range cands {
		cands[i].key *= math.Pow(float64(1+inbound[cands[i].topology.Node]), exponent)
	}
}

type capacityResult struct {
	drive.Capacity
	err error
}

// maxParallelMeasures bounds concurrent capacity calls. Measuring thousands of remote drives sequentially would outlast
// capacityTTL.
const maxParallelMeasures = 64

// measureAll returns each candidate's capacity for a write of need bytes.
func (s *DriveSet) measureAll(ctx context.Context, cands []candidate, need int64) []capacityResult {
	results := make([]capacityResult, len(cands))
	stale := make([]int, 0, 8)
	now, usesReserve := s.clock.Now(), drive.IsReclaiming(ctx)
	for i := range cands {
		if last := cands[i].entry.sample.Load(); !usesReserve && last.isFresh(now, capacityTTL) && last.Avail >= need {
			results[i].Capacity = last.Capacity
		} else {
			stale = append(stale, i)
		}
	}
	measure := func(i int) {
		results[i].Capacity, results[i].err = cands[i].entry.capacityFor(ctx, s.clock.Now(), need)
	}
	if len(stale) == 1 {
		measure(stale[0])
		return results
	}
	var wg sync.WaitGroup
	for first := range min(len(stale), maxParallelMeasures) {
		wg.Go(func() {
			for n := first; n < len(stale); n += maxParallelMeasures {
				measure(stale[n])
			}
		})
	}
	wg.Wait()
	return results
}

// capacityFor returns the drive's capacity for a write of need bytes. It bypasses the cache if the cached value would
// reject the write.
func (e *driveEntry) capacityFor(ctx context.Context, now time.Time, need int64) (drive.Capacity, error) {
	if drive.IsReclaiming(ctx) { // such writes may use the reserve, which the cached value excludes
		return e.Capacity(ctx)
	}
	if e.Info().Spindown {
		if c, err := e.cachedCapacity(ctx, now, spindownCapacityTTL); err != nil || c.Avail >= need {
			return c, err
		}
	}
	c, err := e.cachedCapacity(ctx, now, capacityTTL)
	if err == nil && c.Avail < need { // something may have been deleted since
		c, err = e.cachedCapacity(ctx, now, 0)
	}
	return c, err
}

// capacityFailover keeps one hung disk from delaying every placement on its tier.
var capacityFailover = &watch.Failover{After: time.Second}

// cachedCapacity returns a capacity that is at most maxAge old, or the last one of a disk that has stalled. Errors are not cached.
func (e *driveEntry) cachedCapacity(ctx context.Context, now time.Time, maxAge time.Duration) (drive.Capacity, error) {
	select {
	case e.measuring <- struct{}{}:
	case <-ctx.Done():
		return drive.Capacity{}, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "measure drive "+e.Info().Name)
	}
	defer func() { <-e.measuring }()
	last := e.sample.Load()
	if last.isFresh(now, maxAge) {
		return last.Capacity, nil
	}
	if cost := costOf(e.Drive); last != nil && maxAge > 0 && !cost.bucket && !cost.spindown {
		ctx = capacityFailover.Apply(ctx)
	}
	e.changed.Store(false)
	c, err := e.Capacity(ctx)
	if last != nil && errors.Is(err, watch.ErrStalled) {
		c, err = last.Capacity, nil
	}
	if err != nil {
		e.sample.Store(nil)
		return c, err
	}
	e.sample.Store(&capacitySample{c, now})
	return c, nil
}

// chargeCapacity subtracts a planned write from the cached capacity of a drive that spins down.
func (e *driveEntry) chargeCapacity(n int64) {
	if !e.Info().Spindown {
		return
	}
	e.measuring <- struct{}{}
	defer func() { <-e.measuring }()
	e.changed.Store(true)
	if last := e.sample.Load(); last != nil {
		now := *last
		now.Avail -= n
		now.Used += n
		e.sample.Store(&now)
	}
}

// noteRemoval makes Capacity measure a drive again that spins down.
func (s *DriveSet) noteRemoval(id fsapi.DriveID) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if m := s.m[id]; m != nil {
		m.changed.Store(true)
	}
}

// SetReconciled sets the function behind Reconciled. Call it before the set is used.
func (s *DriveSet) SetReconciled(reconciled func(id fsapi.DriveID) bool) { s.reconciled = reconciled }

// Reconciled returns false for a drive that responds but may have been rolled back, and so may lack recorded parts. No
// other copy may be deleted on the strength of those parts (rollback detection, D17).
func (s *DriveSet) Reconciled(id fsapi.DriveID) bool { return s.reconciled == nil || s.reconciled(id) }
