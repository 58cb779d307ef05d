package main

import (
	"cmp"
	"fmt"
	"os"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
)

type driveReplaceCmd struct {
	Name string `arg:"" help:"Name of the drive to replace. The new drive takes over its name and settings."`
	Path string `arg:"" help:"Directory on the new disk, or the URL of a bucket. The directory's last part is created if missing. It may be the old drive's path if the new disk is mounted there."`
	Wait bool   `help:"Show progress until everything is copied; exit 1 if that failed. Otherwise copying continues in the background, as it does after Ctrl-C or a restart."`

	driveSettings
	bucketKeyFlags
	SameDisk bool `help:"Allow a location on the same disk as the old drive, or on the system disk."`
	TakeOver bool `help:"Claim a place that belongs to another store or another copy of this one, which can then no longer use it. Another store's files stay readable with its recovery kit."`
	yesFlag
}

func (c *driveReplaceCmd) Run(g *globals) error {
	path, err := drivePath(c.Path)
	if err != nil {
		return err
	}
	keys, err := c.keys()
	if err != nil {
		return err
	}
	r, err := postConfirmed(g, c.yesFlag, apiv1.ReplaceDrive, api.DriveReplace{
		Name: c.Name, Path: config.NewDriveAt(os.Getenv, path), DriveSettings: c.request(), Keys: keys, SameDisk: c.SameDisk, TakeOver: c.TakeOver,
	})
	if err != nil {
		return err
	}
	if g.JSON && !c.Wait {
		return g.out.value(r, nil)
	}
	if !g.JSON {
		fmt.Fprintf(g.out.w, "drive %s is now %s, with %s available%s\n", r.Drive.Name, r.Drive.Location, size(r.Drive.AvailBytes), noteText(r.Drive.Note))
		if r.Old.Name != "" {
			fmt.Fprintf(g.out.w, "the old disk is drive %s until all is copied: %s\n", r.Old.Name, r.Old.Note)
		}
	}
	if !c.Wait {
		fmt.Fprintf(g.out.w, "job %d copies %s: 'strake job show %d' shows its progress\n", r.Job.ID, size(r.Old.Bytes), r.Job.ID)
		return nil
	}
	if len(r.Job.SiblingIDs) > 0 { // the answer is from group 0
		g.leaveGroup()
	}
	j, err := c.follow(g, r.Job)
	outcome := cmp.Or(j.Note, "everything is copied: the old disk can be removed")
	for i := 0; i < len(r.Job.SiblingIDs) && err == nil; i++ {
		var sibling api.Job
		if sibling, err = c.follow(g, api.Job{ID: r.Job.SiblingIDs[i]}); strings.Contains(sibling.Note, "keep the old disk") {
			outcome = sibling.Note
		}
	}
	if err != nil {
		return err
	}
	return g.out.done(j, "%s%s", outcome, noteText(stillMissing(g)))
}

// stillMissing returns a note that lists the offline drives, or "" if there are none or the request fails.
func stillMissing(g *globals) string {
	l, _ := client.Invoke(g.ctx, g.client(), apiv1.ListDrives, api.Empty{}) // the replacement is done all the same
	var names []string
	for i := range l.Drives {
		if d := &l.Drives[i]; d.State == "offline" {
			names = append(names, d.Name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return "still missing: " + strings.Join(names, ", ") + ". 'strake status' says what to do"
}

// follow shows a job until it has ended.
func (c *driveReplaceCmd) follow(g *globals, j api.Job) (api.Job, error) {
	bar := newProgress(g)
	defer bar.clear()
	for j.Ended == nil {
		bar.show("copy", j.DoneBytes, j.TotalBytes, size)
		if clock.Sleep(g.ctx, clock.Real, jobPoll) != nil {
			bar.clear()
			return j, fmt.Errorf("copying continues: 'strake job show %d' shows its progress", j.ID)
		}
		var err error
		if j, err = showJob(g, j.ID); err != nil {
			return j, err
		}
	}
	bar.clear()
	if j.State != "done" {
		return j, fmt.Errorf("job %d is %s, and is retried automatically if that can help: %s", j.ID, j.State, j.Error)
	}
	return j, nil
}
