package health

import (
	"github.com/strakefs/strake/internal/backend/intent"
	"github.com/strakefs/strake/internal/core/problem"
)

// UnreplayedIntents reports the files of the intent log that the start has had to leave.
func UnreplayedIntents(dir *intent.Dir) []problem.Problem {
	paths, _ := dir.Unreplayed() // a failing data directory has its own problems
	if len(paths) == 0 {
		return nil
	}
	p := problem.New("intent_log", problem.Critical, "",
		"files that were written just before an outage may be incomplete: %d files of the intent log%s could not be replayed",
		len(paths), someOf(paths[:1], len(paths)))
	return []problem.Problem{p.WithAdvice("The server's log has the reason, and each start tries again. To give these writes up, delete the files found-* in %s.", dir.Path)}
}
