package voter

import (
	"cmp"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// stateRecord is the stored form of a State.
type stateRecord struct {
	Form        int             `json:"form"`            // format version; always stateFormat
	First       bool            `json:"first,omitempty"` // this node's standalone store bootstraps the Raft group
	Ended       bool            `json:"ended,omitempty"` // the replica is retired, and is removed at the next start
	Aside       bool            `json:"aside,omitempty"` // with Ended: move the metadata aside instead of deleting it
	Alone       bool            `json:"alone,omitempty"` // a forced recovery has made this node the only voter
	Incarnation uint32          `json:"life,omitempty"`  // the member.Member.Incarnation of the local replica
	Begun       bool            `json:"begun,omitempty"` // the replica has been opened in this incarnation
	Renewed     bool            `json:"anew,omitempty"`  // the replica on disk belongs to an earlier incarnation
	Term        uint64          `json:"term,omitempty"`  // the term of the leader that sent Members
	Members     []member.Member `json:"members"`
	Level       member.Level    `json:"level,omitempty"`    // the cluster version
	Recovery    *member.Lineage `json:"recovery,omitempty"` // with Alone: the history that it begins
}

const stateFormat = 1

// State is the durable state that a voter or learner keeps outside its Raft log: the last member table that it
// received, and the lifecycle of its replica. Every change is written to disk before it becomes visible. Safe for
// concurrent use.
type State struct {
	fs   osfs.FS
	file string

	mu  sync.Mutex                  // serializes calls of change
	rec atomic.Pointer[stateRecord] // replaced, never modified
}

// OpenState reads the state from file. It returns fsapi.NotExist if this node has no Raft replica, and
// fsapi.NotSupported if the file's format or the cluster version is newer than this release supports.
func OpenState(fsys osfs.FS, file string) (*State, error) {
	s, rec := &State{fs: fsys, file: file}, new(stateRecord)
	if err := member.ReadJSON(fsys, file, rec); err != nil {
		return nil, err
	}
	if rec.Form != stateFormat {
		return nil, fsapi.Errorf(fsapi.NotSupported, "%s has format version %d, which this release does not know; use a newer one", file, rec.Form)
	}
	if rec.Level > member.NewestLevel {
		return nil, fsapi.Errorf(fsapi.NotSupported,
			"the other nodes of this cluster have a newer strake, whose records this one cannot read: install the same here")
	}
	s.rec.Store(rec)
	return s, nil
}

// CreateState writes the state file, which makes this node run a Raft replica from its next start. Set first on
// the node whose standalone store bootstraps the group.
func CreateState(fsys osfs.FS, file string, self member.NodeID, first bool, members []member.Member) error {
	return member.WriteJSON(fsys, file, stateRecord{Form: stateFormat, First: first, Members: members, Incarnation: member.Find(members, self).Incarnation})
}

// CreateEnded writes a state file that makes a standalone server move its metadata aside at its next start.
func CreateEnded(fsys osfs.FS, file string) error {
	return member.WriteJSON(fsys, file, stateRecord{Form: stateFormat, Ended: true, Aside: true})
}

// change applies fn to a copy of the record. If fn changed it, the copy is written to disk and then published.
func (s *State) change(fn func(*stateRecord)) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := *s.rec.Load()
	if fn(&next); reflect.DeepEqual(&next, s.rec.Load()) {
		return nil
	}
	err := member.WriteJSON(s.fs, s.file, &next)
	if err == nil {
		s.rec.Store(&next)
	}
	return err
}

// First reports whether this node's standalone store bootstraps the Raft group.
func (s *State) First() bool { return s.rec.Load().First }

// Incarnation returns the incarnation of the local replica, which increases each time the replica is reset.
func (s *State) Incarnation() uint32 { return s.rec.Load().Incarnation }

// Begun reports whether the replica has been opened in this incarnation. If so, a missing Raft log is lost state,
// and must not be replaced by an empty one.
func (s *State) Begun() bool { return s.rec.Load().Begun }

// Begin records that the replica was opened in the given incarnation. The node must not send any Raft message
// before Begin returns. It returns fsapi.Stale if Renew was called in the meantime; the opened replica must then
// be discarded.
func (s *State) Begin(incarnation uint32) error {
	stale := fsapi.Errorf(fsapi.Stale, "the leader has reset this node while it opened its metadata")
	err := s.change(func(r *stateRecord) {
		if r.Incarnation == incarnation {
			r.Begun, r.Renewed, stale = true, false, nil
		}
	})
	return cmp.Or(stale, err)
}

// Renew records that the leader has assigned this node a new incarnation, and so no longer relies on its log. The
// caller must delete the replica and copy it again from the other voters.
func (s *State) Renew(incarnation uint32) error {
	return s.change(func(r *stateRecord) { r.Incarnation, r.First, r.Begun, r.Renewed = incarnation, false, false, true })
}

// Renewed reports whether Renew was called since Begin.
func (s *State) Renewed() bool { return s.rec.Load().Renewed }

// RecordMembers records the member table and cluster version from a heartbeat. It ignores an empty table and heartbeats
// from an older term. The cluster version never decreases.
func (s *State) RecordMembers(term uint64, level member.Level, members []member.Member) error {
	return s.change(func(r *stateRecord) {
		differs := level > r.Level || !slices.Equal(members, r.Members)
		newer := term > r.Term || term == r.Term && differs
		if len(members) > 0 && newer {
			r.Term, r.Members = term, members
			r.Level = max(level, r.Level)
			r.Alone, r.Recovery = false, nil
		}
	})
}

// Renumber applies member.Renumber to the members.
func (s *State) Renumber(nodes []member.Member) error {
	return s.change(func(r *stateRecord) {
		r.Members, r.Level = member.Renumber(r.Members, nodes), max(r.Level, member.OneClusterLevel)
	})
}

// Term returns the highest fencing term recorded by a heartbeat or a forced recovery.
func (s *State) Term() uint64 { return s.rec.Load().Term }

// End retires the replica, which is removed at the next start. Set aside if it may contain changes that no other
// node has: it is then moved aside instead of deleted.
func (s *State) End(aside bool) error {
	return s.change(func(r *stateRecord) { r.Ended, r.Aside = true, r.Aside || aside })
}

// Alone records a forced recovery after all other voters were permanently lost. It makes self the only voter, and
// from then on heartbeats from eras before that of l are ignored.
func (s *State) Alone(self member.NodeID, l member.Lineage) error {
	return s.change(func(r *stateRecord) {
		r.Alone, r.Recovery, r.Term, r.Members = true, &l, l.Era.FirstTerm(), slices.Clone(r.Members)
		for i := range r.Members {
			r.Members[i].Voter = r.Members[i].NodeID == self
		}
	})
}

// Recovery returns the history that Alone has begun. It is valid while IsAlone.
func (s *State) Recovery() member.Lineage {
	r := s.rec.Load()
	if r.Recovery == nil { // a release up to 0.24.0 has run the command
		return member.Lineage{History: member.History{Era: member.EraOf(r.Term)}}
	}
	return *r.Recovery
}

// IsAlone reports whether Alone was called and no heartbeat has updated the members since.
func (s *State) IsAlone() bool { return s.rec.Load().Alone }

// Ended reports whether End was called.
func (s *State) Ended() bool { return s.rec.Load().Ended }

// Aside reports whether the retired replica must be moved aside instead of deleted.
func (s *State) Aside() bool { return s.rec.Load().Aside }

// Members returns all nodes of the cluster. The caller must not modify the slice.
func (s *State) Members() []member.Member { return s.rec.Load().Members }

// Member returns node n, or the zero Member if it is unknown.
func (s *State) Member(n member.NodeID) member.Member { return member.Find(s.Members(), n) }

// Admit returns fsapi.Unauthorized unless the caller is a known voter or learner with its recorded key.
func (s *State) Admit(c member.Caller) error {
	if m := s.Member(c.NodeID); m.NodeID == 0 || !m.Voter && !m.Learner || m.KeyFingerprint != c.KeyFingerprint {
		return fsapi.Errorf(fsapi.Unauthorized, "node %d is not a voter, as far as this node knows", c.NodeID)
	}
	return nil
}
