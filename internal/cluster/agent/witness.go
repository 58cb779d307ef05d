package agent

import (
	"time"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/voter"
)

// A witness is a Raft member like any other, but has no keys, and so cannot serve a term. It must still be able to
// win one: if the leader dies when only the witness has its last entries, no other voter can be elected. So it
// stands for election when nobody else has won for a while. The first entry of its term commits only once another
// voter has its whole log, and then it hands the leadership to that voter.

// witnessDelay is how long a witness leaves an election to the others, after it has noticed that there is no leader.
const witnessDelay = 1500 * time.Millisecond

// witnessMayStand is raft.Options.MayLead for a witness. It is false while the witness itself leads, so that Raft
// ends that term as soon as it has begun.
func (v *replica) witnessMayStand() bool {
	at := v.led.Load()
	if at == nil || v.leader() != 0 {
		v.led.Store(new(time.Now()))
		return false
	}
	return time.Since(*at) >= witnessDelay
}

// becomeWitness is becomeVoter for a witness, which stores no keys whatever it is sent. REQUIRES l.voterMu.
func (l *Agent) becomeWitness(members []member.Member) error {
	if l.replica != nil {
		return nil
	}
	if err := voter.CreateState(l.FS, l.Dir.Voter(), l.member.NodeID, false, members); err != nil {
		return err
	}
	l.restart()
	return nil
}
