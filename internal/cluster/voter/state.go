package voter

import (
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"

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

	mu  sync.Mutex
	rec stateRecord // its members are not changed in place; guarded by mu
}

// OpenState reads the state: fsapi.NotExist where this node keeps no metadata with others; fsapi.NotSupported
// where the others do so in a way that this release does not know.
func OpenState(fsys osfs.FS, file string) (*State, error) {
	f, err := fsys.OpenFile(file, os.O_RDONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fsapi.Errorf(fsapi.NotExist, "there is no %s", file)
	}
	if err != nil {
		return nil, fsapi.Wrap(fsapi.IO, err, "read "+file)
	}
	defer f.Close()
	s := &State{fs: fsys, file: file}
	text, err := io.ReadAll(io.LimitReader(f, 1<<20))
	if err != nil {
		return nil, fsapi.Wrap(fsapi.IO, err, "read "+file)
	}
	if err := json.Unmarshal(text, &s.rec); err != nil {
		return nil, fsapi.Wrap(fsapi.Corrupt, err, "read "+file)
	}
	if s.rec.Form != stateForm {
		return nil, fsapi.Errorf(fsapi.NotSupported, "%s has format version %d, which this release does not know; use a newer one", file, s.rec.Form)
	}
	if s.rec.Level > member.NewestLevel {
		return nil, fsapi.Errorf(fsapi.NotSupported, "the other nodes of this cluster have a newer strake, whose records this one cannot read: install the same here")
	}
	return s, nil
}

// CreateState makes this node one that keeps the metadata from its next start on. first: it had it alone.
func CreateState(fsys osfs.FS, file string, self member.NodeID, first bool, members []member.Member) error {
	s := &State{fs: fsys, file: file}
	s.rec = stateRecord{Form: stateForm, First: first, Members: members}
	s.rec.Incarnation = s.Member(self).Incarnation
	return s.write(s.rec)
}

// CreateEnded has a node that keeps the metadata alone put it aside at its next start.
func CreateEnded(fsys osfs.FS, file string) error {
	return (&State{fs: fsys, file: file}).write(stateRecord{Form: stateForm, Ended: true, Aside: true})
}

func (s *State) write(r stateRecord) error {
	text, err := json.Marshal(&r)
	if err == nil {
		err = osfs.MkdirSynced(s.fs, filepath.Dir(s.file), 0o700)
	}
	if err == nil {
		err = osfs.ReplaceFile(s.fs, s.file, text, 0o600)
	}
	return fsapi.Wrap(fsapi.IO, err, "write "+s.file)
}

// First reports whether this node had the metadata alone before.
func (s *State) First() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rec.First
}

// Incarnation is how often this node has begun anew to keep the metadata (member.Member).
func (s *State) Incarnation() uint32 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rec.Incarnation
}

// Begun reports whether the metadata here was opened in this incarnation. If it is gone then, it is lost.
func (s *State) Begun() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rec.Begun
}

// Begin notes that the metadata was opened in an incarnation. No message of the node may leave before.
// fsapi.Stale: Renew was called meanwhile, and what was opened is to be removed.
func (s *State) Begin(incarnation uint32) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if incarnation != s.rec.Incarnation {
		return fsapi.Errorf(fsapi.Stale, "the leader has reset this node while it opened its metadata")
	}
	if s.rec.Begun && !s.rec.Renewed {
		return nil
	}
	next := s.rec
	next.Begun, next.Renewed = true, false
	return s.changeLocked(next)
}

// Renew notes that the leader has given this node a new incarnation, and so counts on nothing that it has: its
// metadata is to be removed, and got from the others.
func (s *State) Renew(incarnation uint32) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := s.rec
	next.Incarnation, next.First, next.Begun, next.Renewed = incarnation, false, false, true
	return s.changeLocked(next)
}

// Renewed reports whether Renew was called since Begin.
func (s *State) Renewed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rec.Renewed
}

// Heard notes who belongs to the cluster, and its level, as a leader says in its term. An older one than that of which
// this node has heard knows less: it is not heeded.
func (s *State) Heard(term uint64, level member.Level, members []member.Member) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(members) == 0 || term < s.rec.Term || term == s.rec.Term && level <= s.rec.Level && slices.Equal(members, s.rec.Members) {
		return nil
	}
	next := s.rec
	next.Term, next.Members, next.Alone, next.Level = term, members, false, max(level, next.Level)
	return s.changeLocked(next)
}

// Renumber applies member.Renumber to the members.
func (s *State) Renumber(nodes []member.Member) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := s.rec
	next.Members, next.Level = member.Renumber(next.Members, nodes), max(next.Level, member.OneClusterLevel)
	return s.changeLocked(next)
}

// changeLocked requires mu.
func (s *State) changeLocked(next stateRecord) error {
	err := s.write(next)
	if err == nil {
		s.rec = next
	}
	return err
}

// Term is that of the newest leader of which this node has heard.
func (s *State) Term() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rec.Term
}

// Older reports whether a leader's term is after that of all leaders that this node has heard of.
func (s *State) Older(term uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return term > s.rec.Term
}

// End notes that this node is to keep the metadata no more, from its next start on. aside: others may not
// have all that it has.
func (s *State) End(aside bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := s.rec
	next.Ended, next.Aside = true, aside
	return s.changeLocked(next)
}

// Alone notes that all others that kept the metadata are lost for good. No leader below term is heeded any more.
func (s *State) Alone(self member.NodeID, term uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := s.rec
	next.Members = slices.Clone(next.Members)
	for i := range next.Members {
		next.Members[i].Voter = next.Members[i].NodeID == self
	}
	next.Alone, next.Term = true, term
	return s.changeLocked(next)
}

// IsAlone reports whether Alone was called, and no member was heard of since.
func (s *State) IsAlone() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rec.Alone
}

// Ended reports whether End was called.
func (s *State) Ended() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rec.Ended
}

// Aside is what End was told.
func (s *State) Aside() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rec.Aside
}

// Members are all nodes.
func (s *State) Members() []member.Member {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rec.Members
}

// Member is a node; nothing where there is none with that number.
func (s *State) Member(n member.NodeID) (m member.Member) {
	all := s.Members()
	if i := slices.IndexFunc(all, func(m member.Member) bool { return m.NodeID == n }); i >= 0 {
		return all[i]
	}
	return m
}

// Admit lets in who keeps the metadata, too: fsapi.Unauthorized.
func (s *State) Admit(c member.Caller) error {
	if m := s.Member(c.NodeID); m.NodeID == 0 || !m.Voter && !m.Learner || m.KeyFingerprint != c.KeyFingerprint {
		return fsapi.Errorf(fsapi.Unauthorized, "node %d is not a voter, as far as this node knows", c.NodeID)
	}
	return nil
}
