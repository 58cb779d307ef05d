package access

import (
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/policy"
)

// LegalHoldKey is the condition key for the legal hold that a request sets: ON or OFF.
const LegalHoldKey = "s3:object-lock-legal-hold"

// LockKeys returns the s3:object-lock-* condition keys of a request that sets the lock r at the time now. The
// remaining days are rounded up, so that a client's "in 30 days" is still 30 when the request arrives.
func LockKeys(r policy.Retained, now time.Time) map[string][]string {
	keys := map[string][]string{}
	if r.Mode != "" {
		days := math.Ceil(r.Until.Sub(now).Hours() / 24)
		keys["s3:object-lock-mode"] = []string{strings.ToUpper(string(r.Mode))}
		keys["s3:object-lock-retain-until-date"] = []string{r.Until.UTC().Format(time.RFC3339)}
		keys["s3:object-lock-remaining-retention-days"] = []string{strconv.Itoa(int(days))}
	}
	if r.Hold {
		keys[LegalHoldKey] = []string{"ON"}
	}
	return keys
}
