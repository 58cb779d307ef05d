package health

import (
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/door/session"
)

// firstSafeMount is the first release whose remote mounts lose no closed file (D33).
const firstSafeMount = "v0.26.0"

// OutdatedClients reports each machine that writes through a mount of an earlier release. Such a mount is still admitted,
// since released clients keep working.
func OutdatedClients(mounts []session.Info) (out []problem.Problem) {
	seen := map[string]bool{}
	for i := range mounts {
		if m := &mounts[i]; !m.ReadOnly && !seen[m.Host] && member.IsBefore(m.Release, firstSafeMount) {
			seen[m.Host] = true
			out = append(out, problem.New("client_outdated", problem.Warning, m.Host,
				"%s mounts files with Strake %s, which can lose closed files when its connection breaks", m.Host, m.Release).
				WithAdvice("Upgrade Strake on that machine, and mount again."))
		}
	}
	return out
}
