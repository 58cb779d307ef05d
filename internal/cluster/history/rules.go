package history

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/cluster/locate"
	"github.com/strakefs/strake/internal/cluster/member"
)

// How long a group must have had no leader before it counts as dead, unless there is better evidence.
const (
	restartGrace  = 15 * time.Second // covers an election, and the restart of a server
	isolatedGrace = 10 * time.Minute // covers machines that boot after a power cut
)

// evidence is what a node knows about its own group when it meets the leader of another history.
type evidence struct {
	self       member.NodeID
	own, other *member.Lineage
	outlived   []member.NodeID // see record.Outlived

	voters  int // of the node's own group
	present int // voters that answer, and still have its log
	taken   int // voters at whose address the other history runs

	foothold     bool // the other history runs at the address of a voter, or of another node with the keys
	inPlace      bool // the recovered machine itself does, and not just a node that follows it
	behind       bool // the group has served without that machine, and so has changes that it lacks
	founderLives bool // the node that the recovered machine runs as still answers with the group's log
	rival        bool // a node has seen both histories serve

	led       bool          // a node that answers has had a leader since it started
	sinceLed  time.Duration // the shortest silence among those nodes; valid with led
	sinceSeen time.Duration // the shortest silence among all nodes that answer
}

// gather evaluates the answers of peers, which include this node. callerAt is the address of the other leader, which
// may not listen yet.
func (e *evidence) gather(group uint32, peers []member.Member, answers []locate.Answer, callerAt string) {
	e.rival = e.own.Rivals.Has(e.other.History) || e.other.Rivals.Has(e.own.History)
	// These are sets, because the only voter of a cluster is listed once for each of its addresses.
	voters, present, taken := map[member.NodeID]bool{}, map[member.NodeID]bool{}, map[member.NodeID]bool{}
	for _, m := range peers {
		if m.Voter {
			voters[m.NodeID] = true
		}
		// A call alone proves little: a trial in a container on a member's machine calls from that member's address.
		runsOther, isFounder := m.Address == callerAt && !e.other.Unproven(), true
		if i := slices.IndexFunc(answers, func(a locate.Answer) bool { return a.Asked.Address == m.Address }); i >= 0 {
			a := &answers[i]
			h := a.Groups[group]
			theirs := h.Follows()
			runsOwn := theirs == nil || theirs.Is(e.own.History)
			runsOther = !runsOwn && theirs.Is(e.other.History)
			isFounder = a.From.NodeID == e.other.Founder
			hasLog := runsOwn && a.HasLog(group)
			if hasLog && m.Voter {
				present[m.NodeID] = true
			}
			e.founderLives = e.founderLives || hasLog && isFounder
			if runsOwn && h.Lineage != nil {
				e.noteSilence(h.Led, h.Silence)
				e.rival = e.rival || theirs.Rivals.Has(e.other.History)
			}
		}
		isRecoveredMachine := isFounder || e.other.Founder == 0
		if isRecoveredMachine && e.other.Unproven() && e.other.Moved {
			continue // it began elsewhere, and may have got this address by chance, as from DHCP after a power cut
		}
		if runsOther && m.Voter {
			taken[m.NodeID] = true
		}
		e.foothold = e.foothold || runsOther
		if runsOther && isRecoveredMachine {
			e.inPlace = true
			e.behind = e.behind || isFounder && slices.Contains(e.outlived, m.NodeID)
		}
	}
	for n := range present {
		delete(taken, n)
	}
	e.voters, e.present, e.taken = len(voters), len(present), len(taken)
}

func (e *evidence) noteSilence(led bool, silence time.Duration) {
	e.sinceSeen = min(e.sinceSeen, silence)
	if led && (!e.led || silence < e.sinceLed) {
		e.led, e.sinceLed = true, silence
	}
}

func (e *evidence) hasQuorum() bool { return e.present > e.voters/2 }

// objection returns why the node keeps its history, or nil if it follows the other one.
func (e *evidence) objection() error {
	// A mere follower of the other history may have changed over by mistake, and so does not outweigh a quorum.
	wentOnWithoutIt := e.other.Replaces(e.own.History) && !e.behind && (e.inPlace || e.foothold && !e.hasQuorum())
	switch {
	case e.taken > e.voters/2:
		return nil // the group can never have a quorum again
	case e.rival:
		return errors.New("both have served at the same time")
	case e.own.Replaces(e.other.History):
		return errors.New("a recovery has replaced that one")
	case e.founderLives && !e.inPlace:
		return errors.New("the node from which that one was copied still runs")
	case wentOnWithoutIt && !e.led:
		// These are old voters that return. The cluster's own machines have gone on without them, and they must
		// not begin to serve as a second cluster. This is the only case in which a majority gives way: it has not
		// served yet, and the recovery was made in the place of one of its members.
		return nil
	case e.hasQuorum():
		return errors.New("a majority of its own voters runs")
	case slices.Contains(e.other.Consulted, e.self):
		return nil // the recovery command has found no quorum either
	case e.behind:
		return awaitSilence(e.sinceSeen, isolatedGrace) // that machine may only have been cut off
	case e.foothold && e.led:
		return awaitSilence(e.sinceLed, restartGrace)
	case e.other.Isolated && !e.foothold:
		return awaitSilence(e.sinceSeen, isolatedGrace) // nothing tells it from a trial
	}
	return awaitSilence(e.sinceSeen, restartGrace)
}

func awaitSilence(silence, grace time.Duration) error {
	if silence >= grace {
		return nil
	}
	return fmt.Errorf("its own voters may be restarting, and it waits %v for them", grace)
}

// LegacyWait decides for the nodes of releases up to 0.24.0, which would obey any leader, whether an unproven history
// may call them. The zero value is ready. Not safe for concurrent use.
type LegacyWait struct {
	since time.Time // from when all surveys have found such nodes without a leader; zero: the last did not
}

// Over takes the answers to a survey by the leader of own. It reports whether such nodes answer, have no leader or
// quorum, and would by now follow own under the rules of objection.
func (w *LegacyWait) Over(group uint32, own *member.Lineage, answers []locate.Answer, now time.Time) bool {
	_, served := Living(group, own.History, answers)
	found, inPlace := false, false
	for i := range answers {
		a := &answers[i]
		if h := a.Groups[group]; h.Lineage == nil {
			found = true
			served = served || h.Term != 0 && !a.HasLog(group) // that is the term of a recent heartbeat
		} else if h.Lineage.Is(own.History) && a.Asked.Address == own.Origin {
			inPlace = !own.Moved
		}
	}
	if !found || served || own.Contested() {
		w.since = time.Time{}
		return false
	}
	if w.since.IsZero() {
		w.since = now
	}
	return inPlace || now.Sub(w.since) >= isolatedGrace
}

// Living returns a history of group other than own whose voters have a quorum and have had a leader.
func Living(group uint32, own member.History, answers []locate.Answer) (member.History, bool) {
	for i := range answers {
		h := answers[i].Groups[group]
		theirs := h.Follows()
		led := h.Led || h.Lineage == nil // releases up to 0.24.0 do not say
		if theirs == nil || theirs.Is(own) || len(h.Voters) == 0 || !led {
			continue
		}
		present := map[member.NodeID]bool{}
		for j := range answers {
			a := &answers[j]
			if l := a.Groups[group].Follows(); l != nil && l.Is(theirs.History) && a.HasLog(group) && slices.Contains(h.Voters, a.Asked.Name) {
				present[a.From.NodeID] = true
			}
		}
		if len(present) > len(h.Voters)/2 {
			return theirs.History, true
		}
	}
	return member.History{}, false
}
