package leader

import (
	"context"
	"sync"

	"github.com/strakefs/strake/internal/cluster/member"
)

// ShareKeys sends the keyring and the password file to the reachable voters now, and waits for them. The Raft log
// has only the keyring, so a voter cannot lead until it has a changed password. RunVoters retries and reports failures.
func ShareKeys(ctx context.Context, ns *Nodes) {
	if ns.o.Term == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, keysTimeout)
	defer cancel()
	var sends sync.WaitGroup
	for _, p := range ns.Peers() {
		m := ns.Member(p.Number)
		if _, status, _, err := p.Status(); err == nil && m.Voter && status.Votes && !m.Leader && m.Role != member.RoleWitness {
			sends.Go(func() { _ = ns.sendKeys(ctx, m, p, &status) }) // it records its error for RunVoters
		}
	}
	sends.Wait()
}
