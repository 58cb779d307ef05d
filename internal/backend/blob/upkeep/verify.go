package upkeep

import (
	"context"
	"errors"
	"slices"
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
// may have damaged. It repairs bad parts. If the drive is unreachable it fails, and retryVerifications starts it again.
func (scrub *scrubber) runVerify(ctx context.Context, t *job.Task) error {
	args, err := checkVerifyArgs(t.Args())
	if err != nil {
		return err
	}
	on, _ := fsapi.ParseDriveID(args[0])
	since, _ := time.Parse(time.RFC3339, args[1])
	return scrub.scrubAll(ctx, t, scrubScope{onlyDrive: on, since: since.Add(-verifySlack)}, nil, &ScrubReport{})
}

// retryVerifications restarts failed verify jobs of readable drives, after failedJobRetry or as soon as the drive
// returns. The drive no longer records that it needs verification, so only the job does.
func (sched *scheduler) retryVerifications(ctx context.Context, now time.Time) error {
	jobs, err := sched.Runner.Jobs(ctx)
	if err != nil {
		return err
	}
	var errs []error
	for i, j := range jobs { // the newest first
		like := func(o job.Job) bool { return o.Kind == JobVerify && slices.Equal(o.Args, j.Args) }
		if j.Kind != JobVerify || j.State != job.Failed || slices.ContainsFunc(jobs[:i], like) {
			continue
		}
		id, err := fsapi.ParseDriveID(j.Args[0])
		if err != nil || isRecent(now, j.Ended, failedJobRetry) && !sched.drives.returned[id] || !sched.o.Drives.State(id).Readable() {
			continue
		}
		delete(sched.drives.returned, id)
		_, err = sched.Runner.Start(ctx, JobVerify, j.Args, false)
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}
