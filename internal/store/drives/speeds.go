package drives

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
)

// A stalled or slow call only makes a drive a suspect: the machine may be busy, or all links equally slow. The
// drive is then probed together with others of its tier, and counts as slow if it takes several times as long
// as the best. An idle or healthy store probes nothing.
const (
	probeBlob    = "strake-speed"
	probeBytes   = 256 << 10
	probeTimeout = 3 * time.Second

	slowProbe    = 500 * time.Millisecond // a quicker probe is never slow
	slowFarProbe = 2 * time.Second        // the same for another site, where a probe takes many long round trips
	slowTimes    = 5                      // a slow probe also takes more than this multiple of the best

	slowRounds = 3 // slow probes in a row after which a drive is reported
	fastRounds = 2 // quick probes in a row after which that ends

	roundPause     = time.Second      // between probes while a verdict is open
	slowPause      = 5 * time.Second  // between probes once all suspects are reported: probes load a slow link
	stallAvoided   = 5 * time.Second  // least time that a stalled drive is avoided: probes may not cross the link that stalled
	slowRemembered = time.Minute      // how long an unreachable drive stays slow: a slow link loses some heartbeats
	delaysIgnored  = 30 * time.Second // after a quick probe, so that a busy store is not probed all the time
)

// Speeds finds the drives that are much slower than the others of their tier, by their own fault or their link's. Safe for
// concurrent use.
type Speeds struct {
	t    *Table
	wake chan struct{}

	mu       sync.RWMutex                // taken after Table.mu
	suspects map[fsapi.DriveID]*suspect  // guarded by mu
	cleared  map[fsapi.DriveID]time.Time // when each drive last ceased to be a suspect; guarded by mu
}

var _ blob.Speeds = (*Speeds)(nil)

// suspect is the state of a drive that is being probed.
type suspect struct {
	node       string    // as in drive.Info.Node
	stalledAt  time.Time // when a call was last abandoned; zero if none was
	stalledFor string    // the node that abandoned the call
	diskIsSlow bool      // it is slow from its own node, too
	slow, fast int       // probes in a row; fast ones do not reset slow
	last       verdict   // of the last slow probe
}

func (d *suspect) avoided() bool  { return d.slow > 0 || !d.stalledAt.IsZero() }
func (d *suspect) reported() bool { return d.slow >= slowRounds }

// verdict is the outcome of a slow probe.
type verdict struct {
	at         time.Time
	took, best time.Duration
	leaderLink bool // the drive is the leader's, and the probes of all other nodes were slow
}

// speedTarget is an open drive that is expected to keep up.
type speedTarget struct {
	id         fsapi.DriveID
	tier, node string
	watch      *watch.Drive
	readOnly   bool // the administrator wants nothing written there, so it is not probed
}

// tracksLocked is Speeds.Tracks. Buckets, disks that sleep, and drives with limits or a cache are slow by intent. REQUIRES t.mu.
func tracksLocked(t *Table, id fsapi.DriveID) bool {
	r := t.recs[id]
	return t.watched[id] != nil && t.capacities[id] != nil &&
		r.Kind != KindBucket && !r.Spindown && r.Rate == 0 && r.RateSchedule == "" && r.Calls == 0 && r.Cache == 0
}

// Tracks implements blob.Speeds.
func (s *Speeds) Tracks(id fsapi.DriveID) bool {
	s.t.mu.Lock()
	defer s.t.mu.Unlock()
	return tracksLocked(s.t, id)
}

// online returns the tracked drives that respond, by id.
func (s *Speeds) online() (list []speedTarget) {
	t := s.t
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(t.watched)) {
		if tracksLocked(t, id) && t.watched[id].Status().State == watch.Online {
			list = append(list, speedTarget{id, t.recs[id].Tier, t.capacities[id].node, t.watched[id], WantedState(t.recs[id]) == drive.ReadOnly})
		}
	}
	return list
}

// Slow implements blob.Speeds. A node behind a slow link still does best with its own drives.
func (s *Speeds) Slow(node string) (ids []fsapi.DriveID) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for id, d := range s.suspects {
		if d.avoided() && (d.diskIsSlow || d.node != node) {
			ids = append(ids, id)
		}
	}
	return ids
}

// HasSlowLink implements blob.Speeds.
func (s *Speeds) HasSlowLink(node string) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.hasSlowLinkLocked(node)
}

func (s *Speeds) hasSlowLinkLocked(node string) bool {
	for _, d := range s.suspects {
		if d.node == node && d.slow > 0 && !d.diskIsSlow {
			return true
		}
	}
	return false
}

// Stalled implements blob.Speeds. After a stall across the network, the link at either end may be the cause.
func (s *Speeds) Stalled(id fsapi.DriveID, node string) {
	all := s.online()
	at := slices.IndexFunc(all, func(d speedTarget) bool { return d.id == id })
	if at < 0 {
		return
	}
	own := all[at].node == node
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, d := range all {
		switch {
		case d.id == id, !own && d.node == all[at].node:
			x := s.suspectLocked(d)
			x.stalledAt, x.stalledFor = time.Now(), node
			x.diskIsSlow = x.diskIsSlow || own
		case !own && d.node == node:
			s.suspectLocked(d)
		}
	}
}

// Delayed implements blob.Speeds.
func (s *Speeds) Delayed(id fsapi.DriveID) {
	s.mu.RLock()
	known := s.suspects[id] != nil || time.Since(s.cleared[id]) < delaysIgnored
	s.mu.RUnlock()
	if known {
		return
	}
	all := s.online()
	at := slices.IndexFunc(all, func(d speedTarget) bool { return d.id == id })
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, d := range all {
		if at >= 0 && (d.id == id || d.node == all[at].node && d.node != s.self()) {
			s.suspectLocked(d)
		}
	}
}

// suspectLocked makes a drive a suspect, which starts its probes. REQUIRES: s.mu held.
func (s *Speeds) suspectLocked(d speedTarget) *suspect {
	if s.suspects[d.id] == nil {
		s.suspects[d.id] = &suspect{node: d.node}
		chans.Wake(s.wake)
	}
	return s.suspects[d.id]
}

// self is the drive.Info.Node of this machine's drives.
func (s *Speeds) self() string { return s.t.o.Voter.Position() }

// run probes the suspects until ctx ends.
func (s *Speeds) run(ctx context.Context) {
	for next := (<-chan time.Time)(nil); ; {
		select {
		case <-ctx.Done():
			return
		case <-s.wake:
		case <-next:
		}
		all := s.online()
		s.mu.RLock()
		suspects := slices.Collect(maps.Keys(s.suspects))
		leaderWasSlow := slices.ContainsFunc(suspects, func(id fsapi.DriveID) bool { return s.suspects[id].slow > 0 && s.suspects[id].last.leaderLink })
		s.mu.RUnlock()
		probed := withReferences(all, suspects, s.self())
		took := probeAll(ctx, all, probed)
		if next = nil; ctx.Err() != nil {
			return
		}
		if pause := s.record(suspects, probed, judge(probed, took, s.self(), leaderWasSlow)); pause > 0 {
			next = time.After(pause)
		}
	}
}

// withReferences returns the suspects, and other drives of their tiers to compare them with: one on this
// machine, and one on each of two other nodes.
func withReferences(all []speedTarget, suspects []fsapi.DriveID, self string) (list []speedTarget) {
	others := map[string][]string{} // the nodes of the references, by tier
	for _, d := range all {
		if slices.Contains(suspects, d.id) {
			list = append(list, d)
			others[d.tier] = nil
		}
	}
	for _, d := range all {
		nodes, wanted := others[d.tier]
		remote := len(slices.DeleteFunc(slices.Clone(nodes), func(n string) bool { return n == self }))
		if wanted && !d.readOnly && !slices.Contains(suspects, d.id) && !slices.Contains(nodes, d.node) && (d.node == self || remote < 2) {
			list, others[d.tier] = append(list, d), append(nodes, d.node)
		}
	}
	return list
}

// probeAll probes drives at once, and returns how long each took; 0 if it refused or is read-only. A probe queues behind
// this process's other transfers to its node, so it is charged only its share of the time.
func probeAll(ctx context.Context, all, probed []speedTarget) []time.Duration {
	moved := func(node string) (bytes int64) {
		for _, d := range all {
			if d.node == node {
				bytes += d.watch.Stats(watch.Read).Bytes + d.watch.Stats(watch.Write).Bytes
			}
		}
		return bytes
	}
	took := make([]time.Duration, len(probed))
	var wg sync.WaitGroup
	for i, d := range probed {
		if d.readOnly {
			continue
		}
		wg.Go(func() {
			before := moved(d.node)
			took[i] = probe(ctx, d.watch)
			if others := moved(d.node) - before - probeBytes; others > 0 {
				took[i] = max(time.Duration(float64(took[i])*2*probeBytes/float64(others+2*probeBytes)), min(took[i], 1))
			}
		})
	}
	wg.Wait()
	return took
}

// probe writes a blob durably and reads it. It returns how long that took, at most probeTimeout, or 0 if the drive refused.
func probe(ctx context.Context, d drive.Drive) time.Duration {
	ctx, cancel := context.WithCancel(drive.Essential(ctx)) // a full drive is still read
	defer cancel()
	defer time.AfterFunc(probeTimeout, cancel).Stop() // a deadline would count as a failure of the drive
	start, data := time.Now(), make([]byte, probeBytes)
	err := d.Replace(ctx, probeBlob, data)
	if err == nil {
		_, err = d.ReadAt(ctx, probeBlob, 0, data)
	}
	took := time.Since(start)
	_ = d.Delete(ctx, probeBlob) // else the next probe does
	switch {
	case err == nil:
		return took
	case ctx.Err() != nil, fsapi.KindOf(err) == fsapi.TimedOut: // also while the last probe has not returned
		return probeTimeout
	}
	return 0
}

// judge returns a verdict for each slow drive. took is parallel to probed. If only the leader's own drives are
// fast, it blames the leader's link and returns those drives instead. That conclusion needs two slow nodes at
// first, and one if leaderWasSlow.
func judge(probed []speedTarget, took []time.Duration, self string, leaderWasSlow bool) map[fsapi.DriveID]verdict {
	best := map[string]time.Duration{} // by tier
	for i, d := range probed {
		if took[i] > 0 {
			best[d.tier] = min(cmp.Or(best[d.tier], took[i]), took[i])
		}
	}
	slow, slowNodes, quickNodes := map[fsapi.DriveID]verdict{}, map[string]verdict{}, map[string]bool{}
	for i, d := range probed {
		least := slowProbe
		if site, _, _ := strings.Cut(d.node, "/"); site != "" {
			least = slowFarProbe
		}
		if v := (verdict{at: time.Now(), took: took[i], best: best[d.tier]}); v.took > max(least, slowTimes*v.best) {
			slow[d.id], slowNodes[d.node] = v, v
		} else if v.took > 0 {
			quickNodes[d.node] = true
		}
	}
	witnesses := len(slowNodes) > 1 || len(slowNodes) == 1 && leaderWasSlow
	if _, ownSlow := slowNodes[self]; ownSlow || !witnesses || len(quickNodes) != 1 || !quickNodes[self] {
		return slow
	}
	v := slices.MinFunc(slices.Collect(maps.Values(slowNodes)), func(a, b verdict) int { return cmp.Compare(a.took, b.took) })
	v.leaderLink = true
	clear(slow)
	for _, d := range probed {
		if d.node == self {
			slow[d.id] = v
		}
	}
	return slow
}

// record applies a round of probes. It returns the pause before the next round, or 0 if no suspect is left.
func (s *Speeds) record(suspects []fsapi.DriveID, probed []speedTarget, slow map[fsapi.DriveID]verdict) (pause time.Duration) {
	var became, recovered []fsapi.DriveID
	s.mu.Lock()
	for _, d := range probed {
		if v, ok := slow[d.id]; ok {
			x := s.suspectLocked(d)
			x.slow, x.fast, x.last = x.slow+1, 0, v
			x.diskIsSlow = x.diskIsSlow || d.node == s.self() && !v.leaderLink
			if x.slow == slowRounds {
				became = append(became, d.id)
			}
		}
	}
	for _, id := range suspects {
		if _, ok := slow[id]; ok {
			continue
		}
		x := s.suspects[id]
		if x.slow > 0 && time.Since(x.last.at) < slowRemembered && !slices.ContainsFunc(probed, func(d speedTarget) bool { return d.id == id }) {
			continue
		}
		if x.fast++; x.reported() && x.fast < fastRounds {
			continue
		}
		if x.reported() {
			recovered = append(recovered, id)
		}
		if x.slow = 0; time.Since(x.stalledAt) >= stallAvoided || s.hasSlowLinkLocked(x.stalledFor) {
			delete(s.suspects, id)
			s.cleared[id] = time.Now()
		}
	}
	maps.DeleteFunc(s.cleared, func(_ fsapi.DriveID, at time.Time) bool { return time.Since(at) > delaysIgnored })
	for _, x := range s.suspects {
		if pause = cmp.Or(pause, slowPause); !x.reported() || x.fast > 0 {
			pause = roundPause
		}
	}
	s.mu.Unlock()
	for _, id := range became {
		s.t.n.Log.Warn("a drive or its link is slow", "drive", s.t.Label(id), "probe", slow[id].took, "best", slow[id].best)
	}
	for _, id := range recovered {
		s.t.n.Log.Info("a drive is no longer slow", "drive", s.t.Label(id))
	}
	return pause
}

// Slowness is why a drive or node is reported as slow.
type Slowness struct {
	// LeaderLink says that the node is the leader, and that its probes of all other nodes are slow.
	LeaderLink bool
	// Text compares the probes, as a clause.
	Text string
}

func (v verdict) slowness() Slowness {
	took, other := v.took.Round(10*time.Millisecond).String(), "on another drive"
	if v.took >= probeTimeout {
		took = "more than " + took
	}
	if v.leaderLink {
		took, other = took+" to each other node", "to its own drive"
	}
	best := max(v.best.Round(time.Millisecond), time.Millisecond)
	return Slowness{v.leaderLink, "a test transfer of 256 KiB takes " + took + ", and " + best.String() + " " + other}
}

// Reported returns the drives that have been slow for several probes, and by name the nodes that are slow as a whole: by
// their link, or with all their drives.
func (s *Speeds) Reported() (drives map[fsapi.DriveID]Slowness, nodes map[string]Slowness) {
	drives, nodes = map[fsapi.DriveID]Slowness{}, map[string]Slowness{}
	s.mu.RLock()
	for id, x := range s.suspects {
		if x.reported() {
			drives[id] = x.last.slowness()
		}
	}
	s.mu.RUnlock()
	if len(drives) == 0 {
		return drives, nodes
	}
	for id, why := range drives {
		if name := s.nodeName(id); name != "" {
			nodes[name] = why
		}
	}
	quick := map[string]bool{}
	for _, d := range s.online() {
		if _, slow := drives[d.id]; !slow {
			quick[s.nodeName(d.id)] = true
		}
	}
	maps.DeleteFunc(nodes, func(name string, why Slowness) bool { return quick[name] && !why.LeaderLink })
	return drives, nodes
}

// nodeName is the node that serves a drive; "": none does.
func (s *Speeds) nodeName(id fsapi.DriveID) (name string) {
	if rec, _ := s.t.Record(id); rec.Kind == KindNode {
		name, _, _ = SplitNodePath(rec.Where)
	}
	return name
}

// problems reports the slow drives. The cluster reports slow nodes.
func (s *Speeds) problems() (out []problem.Problem) {
	drives, nodes := s.Reported()
	for _, id := range slices.Sorted(maps.Keys(drives)) {
		if _, whole := nodes[s.nodeName(id)]; !whole {
			name := s.t.Label(id)
			out = append(out, problem.New("drive_slow", problem.Warning, name, "drive %s is slow: %s", name, drives[id].Text).
				WithAdvice("Strake uses other drives where it can, until this one is quick again. "+
					"Check its disk and cable with 'dmesg' and 'smartctl', or move it to a colder tier."))
		}
	}
	return out
}
