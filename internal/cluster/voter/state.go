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

// stateRecord is a State as it is stored.
type stateRecord struct {
	Form        int             `json:"form"`            // 1
	First       bool            `json:"first,omitempty"` // this node had the metadata alone before
	Ended       bool            `json:"ended,omitempty"` // it is to keep the metadata no more
	Aside       bool            `json:"aside,omitempty"` // then what it has is to be put aside, not removed
	Alone       bool            `json:"alone,omitempty"` // the others are lost for good
	Incarnation uint32          `json:"life,omitempty"`  // member.Member.Incarnation that the metadata here is of
	Begun       bool            `json:"begun,omitempty"` // it was opened in this incarnation
	Renewed     bool            `json:"anew,omitempty"`  // what is there is of an incarnation before
	Term        uint64          `json:"term,omitempty"`  // of the leader that said who the members are
	Members     []member.Member `json:"members"`
	Level       member.Level    `json:"level,omitempty"` // of the cluster
}

const stateForm = 1

// State is who belongs to the cluster, as this node heard last. Safe for concurrent use.
type State struct {
	fs   osfs.FS
	file string

	mu  sync.Mutex                  // held during change
	rec atomic.Pointer[stateRecord] // not changed in place
}

// OpenState reads the state: fsapi.NotExist where this node keeps no metadata with others; fsapi.NotSupported
// where the others do so in a way that this release does not know.
func OpenState(fsys osfs.FS, file string) (*State, error) {
	s, rec := &State{fs: fsys, file: file}, new(stateRecord)
	if err := member.ReadJSON(fsys, file, rec); err != nil {
		return nil, err
	}
	if rec.Form != stateForm {
		return nil, fsapi.Errorf(fsapi.NotSupported, "%s has format version %d, which this release does not know; use a newer one", file, rec.Form)
	}
	if rec.Level > member.NewestLevel {
		return nil, fsapi.Errorf(fsapi.NotSupported, "the other nodes of this cluster have a newer strake, whose records this one cannot read: install the same here")
	}
	s.rec.Store(rec)
	return s, nil
}

// CreateState makes this node one that keeps the metadata from its next start on. first: it had it alone.
func CreateState(fsys osfs.FS, file string, self member.NodeID, first bool, members []member.Member) error {
	return member.WriteJSON(fsys, file, stateRecord{Form: stateForm, First: first, Members: members, Incarnation: member.Find(members, self).Incarnation})
}

// CreateEnded has a node that keeps the metadata alone put it aside at its next start.
func CreateEnded(fsys osfs.FS, file string) error {
	return member.WriteJSON(fsys, file, stateRecord{Form: stateForm, Ended: true, Aside: true})
}

// change applies fn to a copy of the record. If that differs, it is stored before it takes effect.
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

// First reports whether this node had the metadata alone before.
func (s *State) First() bool { return s.rec.Load().First }

// Incarnation is how often this node has begun anew to keep the metadata (member.Member).
func (s *State) Incarnation() uint32 { return s.rec.Load().Incarnation }

// Begun reports whether the metadata here was opened in this incarnation. If it is gone then, it is lost.
func (s *State) Begun() bool { return s.rec.Load().Begun }

// Begin notes that the metadata was opened in an incarnation. No message of the node may leave before.
// fsapi.Stale: Renew was called meanwhile, and what was opened is to be removed.
func (s *State) Begin(incarnation uint32) error {
	stale := fsapi.Errorf(fsapi.Stale, "the leader has reset this node while it opened its metadata")
	err := s.change(func(r *stateRecord) {
		if r.Incarnation == incarnation {
			r.Begun, r.Renewed, stale = true, false, nil
		}
	})
	return cmp.Or(stale, err)
}

// Renew notes that the leader has given this node a new incarnation, and so counts on nothing that it has: its
// metadata is to be removed, and got from the others.
func (s *State) Renew(incarnation uint32) error {
	return s.change(func(r *stateRecord) { r.Incarnation, r.First, r.Begun, r.Renewed = incarnation, false, false, true })
}

// Renewed reports whether Renew was called since Begin.
func (s *State) Renewed() bool { return s.rec.Load().Renewed }

// Heard notes who belongs to the cluster, and its level, as a leader says in its term. An older one than that of which
// this node has heard knows less: it is not heeded.
func (s *State) Heard(term uint64, level member.Level, members []member.Member) error {
	return s.change(func(r *stateRecord) {
		if len(members) > 0 && (term > r.Term || term == r.Term && (level > r.Level || !slices.Equal(members, r.Members))) {
			r.Term, r.Members, r.Alone, r.Level = term, members, false, max(level, r.Level)
		}
	})
}

// Renumber applies member.Renumber to the members.
func (s *State) Renumber(nodes []member.Member) error {
	return s.change(func(r *stateRecord) {
		r.Members, r.Level = member.Renumber(r.Members, nodes), max(r.Level, member.OneClusterLevel)
	})
}

// Term is that of the newest leader of which this node has heard.
func (s *State) Term() uint64 { return s.rec.Load().Term }

// End notes that this node is to keep the metadata no more, from its next start on. aside: others may not
// have all that it has.
func (s *State) End(aside bool) error {
	return s.change(func(r *stateRecord) { r.Ended, r.Aside = true, aside })
}

// Alone notes that all others that kept the metadata are lost for good. No leader below term is heeded any more.
func (s *State) Alone(self member.NodeID, term uint64) error {
	return s.change(func(r *stateRecord) {
		r.Alone, r.Term, r.Members = true, term, slices.Clone(r.Members)
		for i := range r.Members {
			r.Members[i].Voter = r.Members[i].NodeID == self
		}
	})
}

// IsAlone reports whether Alone was called, and no member was heard of since.
func (s *State) IsAlone() bool { return s.rec.Load().Alone }

// Ended reports whether End was called.
func (s *State) Ended() bool { return s.rec.Load().Ended }

// Aside is what End was told.
func (s *State) Aside() bool { return s.rec.Load().Aside }

// Members are all nodes.
func (s *State) Members() []member.Member { return s.rec.Load().Members }

// Member is a node; nothing where there is none with that number.
func (s *State) Member(n member.NodeID) member.Member { return member.Find(s.Members(), n) }

// Admit lets in who keeps the metadata, too: fsapi.Unauthorized.
func (s *State) Admit(c member.Caller) error {
	if m := s.Member(c.NodeID); m.NodeID == 0 || !m.Voter && !m.Learner || m.KeyFingerprint != c.KeyFingerprint {
		return fsapi.Errorf(fsapi.Unauthorized, "node %d is not a voter, as far as this node knows", c.NodeID)
	}
	return nil
}
