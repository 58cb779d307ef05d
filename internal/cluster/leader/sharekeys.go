package leader

import (
	"context"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// ShareKeys sends the keyring and the password file to the reachable voters now, and waits for them. The Raft log
// has only the keyring, so a voter cannot lead until it has a changed password. RunVoters retries and reports failures.
func ShareKeys(ctx context.Context, ns *Nodes) {
	if ns.o.Term == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, keysTimeout)
	defer cancel()
	peer.Each(ns.Peers(), func(p *Peer) {
		m := ns.Member(p.Number)
		if _, status, _, err := p.Status(); err == nil && m.Voter && status.Votes && !m.Leader && m.Role != member.RoleWitness {
			_ = ns.sendKeys(ctx, m, p, &status) // it records its error for RunVoters
		}
	})
}

// CheckProtection returns fsapi.Busy unless every voter that holds the password is reachable and could open the
// last keyring sent to it. A voter that missed a password change would keep the old password on its disk.
func CheckProtection(ns *Nodes) error {
	for _, p := range ns.Peers() {
		m := ns.Member(p.Number)
		if !m.Voter || m.Leader || m.Role == member.RoleWitness {
			continue
		}
		p.mu.Lock()
		failed := p.keysErr
		p.mu.Unlock()
		switch {
		case !p.Answers():
			return fsapi.Errorf(fsapi.Busy,
				"voter %s is unreachable, and would miss the change of its password file: start it, or remove it from the cluster", m.Name)
		case failed != nil:
			return fsapi.Errorf(fsapi.Busy, "voter %s has not taken the keys: %v", m.Name, failed)
		}
	}
	return nil
}
