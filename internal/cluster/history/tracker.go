package history

import (
	"errors"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/cluster/locate"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
)

// Options configure a Tracker. The functions may be called concurrently.
type Options struct {
	Node *datadir.Node // of the group
	// Term is the fencing term in the node's voter state, or 0. It names the history that an older release left.
	Term uint64
	// ReadOnly keeps changes in memory, for an offline tool.
	ReadOnly bool

	// The remaining fields are nil if the node cannot follow another leader.
	Identity *member.Identity
	// Peers completes the peers of the last heartbeat, which may be none, with what the node knows otherwise.
	Peers func(recorded []member.Member) []member.Member
	// HasLog reports whether the node has usable metadata of its history.
	HasLog func() bool
	// Leave durably sets that metadata aside, if there is any, before the node changes its history.
	Leave func() error
}

// Tracker knows which history a node follows in one metadata group. Safe for concurrent use.
type Tracker struct {
	o   Options
	rec atomic.Pointer[record] // nil: the history is unknown; replaced under storing

	deciding sync.Mutex // held while the node chooses between histories; taken first
	storing  sync.Mutex // held while rec is changed; taken before mu
	unsaved  bool       // the file is behind rec; guarded by storing
	left     bool       // the node has changed its history since Open; guarded by storing

	mu       sync.Mutex
	led      bool                       // a serving leader has sent a heartbeat since Open; guarded by mu
	lastBeat time.Time                  // when the last one came, or else the time of Open; guarded by mu
	refusals map[member.History]refusal // guarded by mu
}

// Open reads the node's history. If the file is missing or damaged, the node learns it again.
func Open(o Options) *Tracker {
	t := &Tracker{o: o, lastBeat: time.Now(), refusals: map[member.History]refusal{}}
	rec, err := read(o.Node.Dir, o.Term)
	if err != nil {
		o.Node.Log.Warn("cannot read which history this node follows: it asks the other nodes", "err", err)
	}
	t.rec.Store(rec)
	return t
}

// read returns the best record that is known, even with an error. term is Options.Term.
func read(at datadir.Layout, term uint64) (rec *record, err error) {
	if err = member.ReadJSON(at.FS(), File(at), &rec); err != nil {
		rec = nil
	}
	if errors.Is(err, fsapi.NotExist) {
		err = nil
	}
	ofLog := member.Lineage{History: member.History{Era: member.EraOf(term)}}
	switch {
	case rec == nil && term != 0:
		rec = &record{Lineage: ofLog, Era: ofLog.Era}
	case rec != nil && rec.Era < ofLog.Era && rec.MinEra <= ofLog.Era: // 'cluster recover' or an older release has gone on
		rec = rec.leave(&ofLog)
	}
	return rec, err
}

// Stored returns the lineage of a group that has no Tracker now, or nil if it is unknown. term is Options.Term.
func Stored(at datadir.Layout, term uint64) *member.Lineage {
	if rec, _ := read(at, term); rec != nil { // Open reports the error
		return &rec.Lineage
	}
	return nil
}

// Claim returns the node's history for its handshakes, or nil if it is unknown.
func (t *Tracker) Claim() *member.Claim {
	if rec := t.rec.Load(); rec != nil {
		return &member.Claim{Lineage: member.Lineage{History: rec.Lineage.History}}
	}
	return nil
}

// Holding returns the fields of the node's census entry that describe its history.
func (t *Tracker) Holding() (h locate.Holding) {
	if rec := t.rec.Load(); rec != nil {
		h.Lineage, h.Revoked = &rec.Lineage, rec.Revoked
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	h.Led, h.Silence = t.led, time.Since(t.lastBeat)
	return h
}

// Lead records the history of the metadata that this node leads. It returns ErrSuperseded if the node has left it.
func (t *Tracker) Lead(table *member.Table) error {
	t.storing.Lock()
	defer t.storing.Unlock()
	if t.left {
		return ErrSuperseded
	}
	l := table.Lineage()
	next := record{Lineage: l}
	if rec := t.rec.Load(); rec != nil && rec.is(l.History) {
		next = *rec
		next.Lineage.Founder = l.Founder
	} else if rec != nil {
		next = *rec.leave(&l)
	}
	next.learn(&l, table.Term(), table.Revocations())
	t.storeLocked(&next)
	return nil
}

// ErrSuperseded ends the term of a leader whose group was recovered without it.
var ErrSuperseded = fsapi.Errorf(fsapi.Fenced, "the metadata was recovered on another node: this node puts its own aside")

// Heartbeat records a heartbeat that Admit has accepted, and returns what the leader must know. It returns
// fsapi.NoDevice if the node has changed its history meanwhile.
func (t *Tracker) Heartbeat(from member.Caller, hb *peer.Heartbeat) (report peer.HistoryReport, err error) {
	t.storing.Lock()
	defer t.storing.Unlock()
	next := *t.rec.Load()
	if !next.is(from.Claim.History) {
		return report, fsapi.Errorf(fsapi.NoDevice, "it follows history %s of the metadata now", next.Lineage.History)
	}
	next.learn(&from.Claim.Lineage, hb.Term, hb.Revoked)
	next.Peers = peersOf(hb, from.NodeID)
	if !hb.Starting {
		t.mu.Lock()
		t.led, t.lastBeat = true, time.Now()
		t.mu.Unlock()
		next.noteUnreachable(hb.Unreachable)
		// The group serves although those leaders exist, so they have not recovered it from its death.
		report.Refused = t.Refused()
		for _, other := range report.Refused {
			next.Lineage.Rivals = next.Lineage.Rivals.With(other.History)
		}
	}
	t.storeLocked(&next)
	report.MinEra, report.Revoked = next.MinEra, missingFrom(hb.Revoked, next.Revoked)
	return report, nil
}

// storeLocked publishes next even if it cannot be written, because a node with a full disk must go on serving its
// drives. The next heartbeat tries again. REQUIRES t.storing.
func (t *Tracker) storeLocked(next *record) {
	unchanged := reflect.DeepEqual(t.rec.Swap(next), next)
	if t.o.ReadOnly || unchanged && !t.unsaved {
		return
	}
	n := t.o.Node
	err := member.WriteJSON(n.FS, File(n.Dir), next)
	if err != nil && !t.unsaved {
		n.Log.Warn("cannot record which history this node follows; trying again", "err", err)
	}
	t.unsaved = err != nil
}
