package member

import (
	"context"
	"fmt"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Era is the upper half of a fencing term. A recovery moves to a higher one, so that earlier leaders never reach its
// terms, however many elections they hold. It fences drives, and does not decide which history a node follows.
type Era uint32

// MaxEra bounds the eras that are accepted from other nodes, so that terms cannot overflow.
const MaxEra Era = 1<<32 - 1<<16

// EraOf returns the era of a fencing term.
func EraOf(term uint64) Era { return Era(term >> 32) }

// FirstTerm returns the lowest fencing term of the era.
func (e Era) FirstTerm() uint64 { return uint64(e) << 32 }

// History identifies a group's metadata from one recovery to the next. The zero History is that of a group that was
// never recovered.
type History struct {
	// ID is random. Releases up to 0.24.0 neither draw nor keep one, and their histories are known only by Era.
	ID  string `json:"id,omitempty"`
	Era Era    `json:"era,omitempty"` // in which it began
}

// Is reports whether h and other are the same history.
func (h History) Is(other History) bool {
	if h.ID == "" || other.ID == "" {
		return h.Era == other.Era
	}
	return h.ID == other.ID
}

// String returns the name that status shows, and that 'strake cluster adopt' takes.
func (h History) String() string {
	switch {
	case h.ID != "":
		return h.ID
	case h.Era == 0:
		return "original"
	}
	return fmt.Sprintf("%08x", uint32(h.Era))
}

// Histories is a set of at most maxHistories, oldest first. It is never changed in place.
type Histories []History

const maxHistories = 32

// Has reports whether h is in the set.
func (s Histories) Has(h History) bool { return slices.ContainsFunc(s, h.Is) }

// With returns the union of s and more, less the oldest if it is too large.
func (s Histories) With(more ...History) Histories {
	for _, h := range more {
		if !s.Has(h) {
			s = append(slices.Clip(s), h)
		}
	}
	return s[max(len(s)-maxHistories, 0):]
}

// Without returns s less h.
func (s Histories) Without(h History) Histories { return slices.DeleteFunc(slices.Clone(s), h.Is) }

// Lineage is a history with the facts from which a node decides whether to follow it. Package history has the rules.
type Lineage struct {
	History
	Former Histories `json:"former,omitempty"` // the histories that it replaces
	Rivals Histories `json:"rivals,omitempty"` // the histories that have served at the same time

	Founder   NodeID   `json:"founder,omitempty"`   // the node as which the recovered machine runs; 0: unknown
	Origin    string   `json:"origin,omitempty"`    // the address that Founder had before the recovery
	Consulted []NodeID `json:"consulted,omitempty"` // the nodes that answered the recovery command
	// Isolated is set if the recovery reached no node, and was not made from a disk of the cluster, as in a trial.
	Isolated bool `json:"isolated,omitempty"`
	// FirstAddress is where an isolated history began to serve. Moved is set while its leader has another address.
	FirstAddress string `json:"first_address,omitempty"`
	Moved        bool   `json:"moved,omitempty"`
	// Settled is set once the history has proved to be no trial, as when all members follow it, until it meets a new rival.
	Settled bool `json:"settled,omitempty"`
}

// Replaces reports whether l comes from a recovery of h, directly or not.
func (l *Lineage) Replaces(h History) bool {
	recoveredByOlderRelease := l.ID == "" && h.ID == "" && h.Era < l.Era
	return l.Former.Has(h) || recoveredByOlderRelease
}

// Contested reports whether a history that l was meant to replace has served beside it, and may still do so.
func (l *Lineage) Contested() bool { return !l.Settled && slices.ContainsFunc(l.Rivals, l.Former.Has) }

// Unproven reports whether nothing shows yet that l was made on a machine of the cluster.
func (l *Lineage) Unproven() bool { return l.Isolated && !l.Settled }

// MayBeTrial reports whether the cluster that l was recovered from may be alive.
func (l *Lineage) MayBeTrial() bool { return l.Contested() || l.Unproven() }

// Claim is what a caller says about its history in the handshake.
type Claim struct {
	Lineage
	Address string `json:"address,omitempty"` // HOST:PORT at which a leader listens, or is about to
}

// SetClaim sets the source of the Claim in this node's handshakes, which returns nil while the history is unknown.
func (i *Identity) SetClaim(claim func() *Claim) { i.claimFunc.Store(&claim) }

func (i *Identity) claim() *Claim {
	if f := i.claimFunc.Load(); f != nil {
		return (*f)()
	}
	return nil
}

// history returns the history that this node follows, or nil if it is unknown.
func (i *Identity) history() *History {
	if c := i.claim(); c != nil {
		return &c.History
	}
	return nil
}

// CheckHistory returns fsapi.NoDevice if a caller is known to follow another history than this node.
func (i *Identity) CheckHistory(caller *History) error {
	if own := i.history(); own != nil && caller != nil && !own.Is(*caller) {
		return fsapi.Errorf(fsapi.NoDevice, "node %d serves history %s of the metadata, and not history %s", i.NodeID, own, caller)
	}
	return nil
}

func (r *tableRecord) lineage() Lineage {
	if r.Lineage == nil {
		return Lineage{History: History{Era: EraOf(r.Term)}}
	}
	return *r.Lineage
}

// Lineage returns the history of the metadata that holds the table.
func (t *Table) Lineage() Lineage { return t.record().lineage() }

// Claim returns the leader's Claim.
func (t *Table) Claim() *Claim {
	self, _ := t.Leader()
	return &Claim{Lineage: t.Lineage(), Address: self.Address}
}

// BeginHistory records that the metadata was recovered as l, and in the same write moves the term into the era of l.
func (t *Table) BeginHistory(ctx context.Context, l Lineage) error {
	return t.updateRecord(ctx, func(r *tableRecord) error {
		was := r.lineage()
		l.Former = was.Former.With(l.Former...).With(was.History).Without(l.History)
		r.Lineage, r.Term = &l, max(r.Term, l.Era.FirstTerm())
		return nil
	})
}

// NoteAddresses updates Lineage.FirstAddress and Lineage.Moved for a leader that serves at addresses, of which there is
// at least one.
func (t *Table) NoteAddresses(ctx context.Context, addresses []string) error {
	return t.updateRecord(ctx, func(r *tableRecord) error {
		l := r.lineage()
		if l.FirstAddress == "" {
			l.FirstAddress = addresses[0]
		}
		l.Moved = !slices.Contains(addresses, l.FirstAddress)
		r.Lineage = &l
		return nil
	})
}

// Settle records that the history is no trial.
func (t *Table) Settle(ctx context.Context) error {
	return t.updateRecord(ctx, func(r *tableRecord) error {
		l := r.lineage()
		l.Settled = true
		r.Lineage = &l
		return nil
	})
}

// AddRival records that another history has served at the same time as this one.
func (t *Table) AddRival(ctx context.Context, h History) error {
	return t.updateRecord(ctx, func(r *tableRecord) error {
		l := r.lineage()
		l.Rivals, l.Settled = l.Rivals.With(h), l.Settled && l.Rivals.Has(h)
		r.Lineage = &l
		return nil
	})
}
