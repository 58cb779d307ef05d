package health

import (
	"time"

	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/problem"
)

// dateProblems reports a date that the store does not trust.
func dateProblems(now age.Reading) []problem.Problem {
	kind, level, what := "date_wrong", problem.Warning, ""
	switch now.Doubt() {
	case age.NoDoubt:
		return nil
	case age.Behind:
		what = "the server's clock has gone back, so older data does not expire"
	case age.Stepped:
		what = "the server's clock has jumped forward, and the skipped time does not count for the trash, retention and other expiry"
	case age.Downtime:
		kind, level = "long_downtime", problem.Info
		what = "the server was off for a long time or its clock is ahead, and that time does not count yet for the trash, retention and other expiry"
	}
	return []problem.Problem{
		problem.New(kind, level, "", "%s: the clock says %s, and the store expects %s. If the clock is right, run 'strake clock accept'",
			what, now.Wall.Format(time.RFC3339), now.Trusted.Format(time.RFC3339)).
			WithAdvice("If the clock is wrong, set it, as with 'timedatectl set-ntp true'."),
	}
}
