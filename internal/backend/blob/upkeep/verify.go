package upkeep

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// verifySlack allows for a drive's blob timestamps lagging behind the local clock.
const verifySlack = time.Minute

func checkVerifyArgs(args []string) ([]string, error) {
	if len(args) != 2 {
		return nil, fsapi.Errorf(fsapi.Invalid, "give a drive and a time")
	}
	id, err := fsapi.ParseDriveID(args[0])
	if err != nil {
		return nil, err
	}
	at, err := time.Parse(time.RFC3339, args[1])
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "time %q: want one such as 2006-01-02T15:04:05Z", args[1])
	}
	return []string{id.String(), at.UTC().Format(time.RFC3339)}, nil
}

// runVerify checks that all parts recorded on a drive exist, and verifies those written since a given time, which an unclean detach
// may have damaged. It repairs bad parts. It is retried after any failure: only the job records that the drive needs it.
func (scrub *scrubber) runVerify(ctx context.Context, t *job.Task) error {
	args, err := checkVerifyArgs(t.Args())
	if err != nil {
		return err
	}
	on, _ := fsapi.ParseDriveID(args[0])
	since, _ := time.Parse(time.RFC3339, args[1])
	return scrub.scrubAll(ctx, t, scrubScope{onlyDrive: on, since: since.Add(-verifySlack), cursor: parseScrubCursor(t.Cursor())}, nil, &ScrubReport{})
}
