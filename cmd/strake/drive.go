package main

import (
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/problem"
)

type driveCmd struct {
	inGroup
	Add driveAddCmd `cmd:"" help:"Add a directory on a disk or NAS, or a bucket, as a drive."`
	Set driveSetCmd `cmd:"" help:"Change a drive."`

	Mirror   driveMirrorCmd   `cmd:"" help:"Keep a second copy of all files, now that there is a drive for it. The copies in a bucket or on a NAS stay."`
	Replace  driveReplaceCmd  `cmd:"" help:"Replace a dead, failing or too small drive with a new disk, and copy or rebuild its data there."`
	Evacuate driveEvacuateCmd `cmd:"" help:"Move all data from a drive to other drives."`
	Remove   driveRemoveCmd   `cmd:"" help:"Remove a drive; refused while it holds the only copy of any data."`
	Replicas driveReplicasCmd `cmd:"" help:"List the segments on a drive."`
	List     driveListCmd     `cmd:"" help:"List drives."`
	Show     driveShowCmd     `cmd:"" help:"Show one drive. An unreachable drive is retried at once."`
	Only     driveOnlyCmd     `cmd:"" help:"Show the data on a drive that has no other readable copy."`
}

type driveAddCmd struct {
	Name    string   `arg:"" help:"Name for the drive."`
	Path    string   `arg:"" help:"Directory on it, whose last part is created if missing; or the URL of a bucket, as in s3://BUCKET/PREFIX; or a directory on another node, as in NODE:/DIRECTORY."`
	Tier    string   `help:"hot, warm or cold." default:"hot" enum:"hot,warm,cold"`
	Domain  string   `help:"Failure domain: drives of one domain fail together. A path such as rack1/node2 spreads over racks first (default: the drive's name)."`
	Reserve sizeFlag `help:"Space to leave free on it (0: the usual 256 MiB)." placeholder:"SIZE"`
	Mirror  *bool    `help:"Keep another copy of all files with it, as 'strake drive mirror' does (default: ask on a terminal; otherwise it only adds space)." negatable:""`

	bucketKeyFlags

	Quota        sizeFlag      `help:"Bytes that may be used." placeholder:"SIZE"`
	Rate         rateFlag      `help:"Bytes per second." placeholder:"SIZE"`
	RateSchedule string        `help:"Rates by the server's local time of day, as in '08:00,512KiB 23:00,off'. A lower --rate takes precedence." placeholder:"TIMETABLE"`
	Calls        int           `help:"Maximum number of concurrent requests." placeholder:"N"`
	Deadline     time.Duration `help:"Timeout of a request." placeholder:"TIME"`
	Spindown     bool          `help:"Let the disk spin down: background jobs use it only in batches, and reads prefer other copies."`
	Cache        sizeFlag      `help:"Size of the local disk cache for reads from this drive." placeholder:"SIZE"`
	TakeOver     bool          `help:"Use a location that belongs to another store or another copy of this one, which can then no longer use it. Another store's files do not appear here, but stay readable with its recovery kit."`
	yesFlag
}

func (c *driveAddCmd) Run(g *globals) error {
	path, err := drivePath(c.Path)
	if err != nil {
		return err
	}
	keys, err := c.keys()
	if err != nil {
		return err
	}
	d, err := postConfirmed(g, c.yesFlag, apiv1.AddDrive, api.DriveAdd{
		Name: c.Name, Path: config.NewDriveAt(os.Getenv, path), Keys: keys, Tier: c.Tier, Domain: c.Domain, ReserveBytes: int64(c.Reserve), TakeOver: c.TakeOver,
		DriveLimits: api.DriveLimits{
			Quota: int64(c.Quota), Rate: int64(c.Rate), RateSchedule: c.RateSchedule, Calls: c.Calls,
			Deadline: c.Deadline, Spindown: c.Spindown, Cache: int64(c.Cache),
		},
	})
	if report := api.ReportOf(err); report != nil && g.JSON {
		_ = g.out.done(map[string]any{"report": report}, "") // err matters more
	}
	if err != nil {
		return err
	}
	if err := g.out.done(d, "added drive %s at %s with %s available%s%s",
		d.Name, d.Location, size(d.AvailBytes), noteText(d.Note), noteText(d.Report.Text())); err != nil {
		return err
	}
	return c.mirror(g, &d)
}

// onNode matches a directory on another node, such as nas2:/mnt/disk1.
var onNode = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]*:/`)

// drivePath makes a directory absolute; a URL and a directory of another node stay as they are.
func drivePath(path string) (string, error) {
	if strings.Contains(path, "://") || onNode.MatchString(path) {
		return path, nil
	}
	return filepath.Abs(kong.ExpandPath(path)) // some shells do not expand the tilde in --path=~/x
}

// driveSettings are the flags that 'drive set' and 'drive replace' share. A nil field leaves the setting unchanged.
type driveSettings struct {
	Tier         *string        `help:"hot, warm or cold." placeholder:"TIER"`
	Domain       *string        `help:"Failure domain." placeholder:"DOMAIN"`
	Reserve      *sizeFlag      `help:"Space to leave free on it (0: the usual 256 MiB)." placeholder:"SIZE"`
	Quota        *sizeFlag      `help:"Bytes that may be used; 0: no limit." placeholder:"SIZE"`
	Rate         *rateFlag      `help:"Bytes per second; 0: no limit." placeholder:"SIZE"`
	RateSchedule *string        `help:"Rates by the server's local time of day, as in '08:00,512KiB 23:00,off'; '': none. A lower --rate takes precedence." placeholder:"TIMETABLE"`
	Calls        *int           `help:"Maximum number of concurrent requests; 0: the default." placeholder:"N"`
	Deadline     *time.Duration `help:"Timeout of a request; 0: the default." placeholder:"TIME"`
	Spindown     *bool          `help:"Let the disk spin down." negatable:""`
	Cache        *sizeFlag      `help:"Size of the local disk cache for reads from this drive; 0: none." placeholder:"SIZE"`
}

func (s *driveSettings) request() api.DriveSettings {
	return api.DriveSettings{
		Tier: s.Tier, Domain: s.Domain, ReserveBytes: (*int64)(s.Reserve), Quota: (*int64)(s.Quota), Rate: (*int64)(s.Rate),
		Calls: s.Calls, Deadline: s.Deadline, Spindown: s.Spindown, Cache: (*int64)(s.Cache), RateSchedule: s.RateSchedule,
	}
}

type driveSetCmd struct {
	Name   string  `arg:"" help:"Name of the drive."`
	Rename *string `help:"New name." placeholder:"NAME"`
	Path   *string `help:"Where it is now, after a disk was mounted elsewhere. Its identity must be the same." placeholder:"PATH"`
	State  *string `help:"online or readonly." placeholder:"STATE"`
	driveSettings
	bucketKeyFlags
	ForgetKeys bool `help:"Remove the stored keys of a bucket. The server then looks for credentials in its environment."`
	TakeOver   bool `help:"Reclaim its location from another store, or another copy of this one, that took it over. On a server that is read-only after a rollback: keep the present metadata, and claim all drives. For a drive with newer metadata than the store was recovered from: give up that metadata, which the drive keeps for 30 days."`
	yesFlag
}

func (c *driveSetCmd) Run(g *globals) error {
	if *c == (driveSetCmd{Name: c.Name, yesFlag: c.yesFlag}) {
		return fsapi.Errorf(fsapi.Invalid, "nothing to change: give a flag such as --tier cold ('strake help drive set' lists them)")
	}
	if c.ForgetKeys && c.AccessKey != "" {
		return fsapi.Errorf(fsapi.Invalid, "give either --access-key or --forget-keys")
	}
	keys, err := c.keys()
	if err != nil {
		return err
	}
	if c.ForgetKeys {
		keys = &api.BucketKeys{}
	}
	req := api.DriveSet{Name: c.Name, Rename: c.Rename, Path: c.Path, State: c.State, DriveSettings: c.request(), Keys: keys, TakeOver: c.TakeOver}
	if c.Path != nil {
		path, err := drivePath(*c.Path)
		if err != nil {
			return err
		}
		req.Path = &path
	}
	d, err := postConfirmed(g, c.yesFlag, apiv1.SetDrive, req)
	if err == nil {
		d, err = afterRestart(g.ctx, g.client(), d)
	}
	if err != nil {
		return err
	}
	return g.out.done(d, "drive %s is %s on tier %s, %s available%s", d.Name, d.State, d.Tier, size(d.AvailBytes), noteText(d.Note))
}

type driveListCmd struct{}

func (c *driveListCmd) Run(g *globals) error {
	return report(g, apiv1.ListDrives, api.Empty{}, func(w io.Writer, l api.Drives) { printDrives(w, l.Drives, true) })
}

// printDrives prints a table of drives, and their errors and notes. counted is false on a node that does not lead,
// because only the leader knows how much data a drive holds.
func printDrives(w io.Writer, ds []api.Drive, counted bool) {
	var t [][]any
	for _, d := range ds {
		segments := "-"
		if counted {
			segments = size(d.Bytes)
		}
		t = append(t, []any{d.Name, d.Tier, d.State, segments, size(d.AvailBytes), size(d.TotalBytes), d.Domain, d.Location})
	}
	rows(w, []any{"DRIVE", "TIER", "STATE", "SEGMENTS", "AVAIL", "SIZE", "DOMAIN", "WHERE"}, t)
	printed := map[string]bool{} // a note that several drives share is printed once
	for _, d := range ds {
		if d.Error != "" {
			fmt.Fprintf(w, "%s: %s\n", d.Name, d.Error)
		}
		if d.RateNow != "" {
			fmt.Fprintf(w, "%s: rate schedule %s\n", d.Name, scheduleText(&d))
		}
		if d.Note != "" && !printed[d.Note] {
			fmt.Fprintf(w, "%s: %s\n", d.Name, d.Note)
		}
		printed[d.Note] = true
	}
	printUnwatched(w, ds)
}

// printUnwatched lists the drives whose disk health cannot be monitored, grouped by cause.
func printUnwatched(w io.Writer, ds []api.Drive) {
	names := map[string][]string{}
	for _, d := range ds {
		for _, disk := range d.Disks {
			if disk.Condition == "unwatched" {
				names[disk.Detail] = append(names[disk.Detail], d.Name+" ("+disk.Device+")")
			}
		}
	}
	for _, why := range slices.Sorted(maps.Keys(names)) {
		inert.Fprintf(w, "disk health is not watched for %s: %s\n", strings.Join(names[why], ", "), why)
	}
}

type driveShowCmd struct {
	Name string `arg:"" help:"Name of the drive."`
}

func (c *driveShowCmd) Run(g *globals) error {
	return report(g, apiv1.ShowDrive, api.Named{Name: c.Name}, func(w io.Writer, d api.Drive) {
		reserve := size(d.ReserveBytes)
		if d.ReserveBytes == 0 && d.Kind != "bucket" {
			reserve = "the default amount"
		}
		fmt.Fprintf(w, "name      %s\nid        %s\nkind      %s\nwhere     %s\ntier      %s\ndomain    %s\nstate     %s\n"+
			"segments  %d, %s\ncapacity  %s used of %s, %s available, %s reserved\n",
			d.Name, d.ID, d.Kind, d.Location, d.Tier, d.Domain, strings.TrimSpace(d.State+" "+d.Error), d.Segments, size(d.Bytes),
			size(d.UsedBytes), size(d.TotalBytes), size(d.AvailBytes), reserve)
		if d.StoredKeys {
			fmt.Fprintln(w, "keys      stored in the server")
		}
		for _, disk := range d.Disks {
			inert.Fprintf(w, "disk      %s: %s\n",
				strings.TrimSpace(disk.Device+" "+disk.Model+" "+disk.Serial), strings.TrimSuffix(disk.Condition+", "+disk.Detail, ", "))
		}
		if d.Cache > 0 {
			fmt.Fprintf(w, "cache     %s of %s\n", size(d.CachedBytes), size(d.Cache))
		}
		for _, l := range [][2]string{
			{"latency", latencyText(d.Latency)}, {"limits", limitsText(d.DriveLimits)},
			{"schedule", scheduleText(&d)}, {"note", d.Note},
		} {
			if l[1] != "" {
				fmt.Fprintf(w, "%-9s %s\n", l[0], l[1])
			}
		}
	})
}

// latencyText formats a drive's recent latencies, starting with the operations that users wait for.
func latencyText(took map[string]time.Duration) string {
	var parts []string
	for _, call := range []string{"read", "write", "commit", "stat", "delete"} {
		if d, ok := took[call]; ok {
			parts = append(parts, call+" "+d.Round(10*time.Microsecond).String())
		}
	}
	return strings.Join(parts, ", ")
}

// scheduleText formats a drive's rate schedule and its current rate. It returns "" if there is no schedule.
func scheduleText(d *api.Drive) string {
	if d.RateNow == "" {
		return ""
	}
	return strings.Join(strings.Fields(d.RateSchedule), " ") + " (now: " + d.RateNow + ")"
}

// limitsText formats the limits that are set on a drive.
func limitsText(l api.DriveLimits) string {
	var parts []string
	for _, p := range []struct {
		set  bool
		text string
	}{
		{l.Quota > 0, "quota " + size(l.Quota)}, {l.Rate > 0, "rate " + size(l.Rate) + "/s"}, {l.Calls > 0, fmt.Sprintf("%d calls at a time", l.Calls)},
		{l.Deadline > 0, "deadline " + l.Deadline.String()}, {l.Spindown, "spins down"},
	} {
		if p.set {
			parts = append(parts, p.text)
		}
	}
	return strings.Join(parts, ", ")
}

type driveEvacuateCmd struct {
	Name string `arg:"" help:"Name of the drive."`
	yesFlag
}

func (c *driveEvacuateCmd) Run(g *globals) error {
	d, err := postConfirmed(g, c.yesFlag, apiv1.EvacuateDrive, api.Named{Name: c.Name})
	if err != nil {
		return err
	}
	return g.out.done(d, "drive %s is %s: a job moves %d segments of %s elsewhere (strake job list)%s",
		d.Name, d.State, d.Segments, size(d.Bytes), noteText(d.Note))
}

type driveRemoveCmd struct {
	Name string `arg:"" help:"Name of the drive."`
	Lose bool   `help:"Even if data is lost with it. Refused while the drive can still read the only copy of a file under retention."`
	Wait bool   `help:"Wait until its data is rebuilt on other drives, and then forget it. Otherwise a drive with data is only retired, and the command must be repeated later."`
	yesFlag
}

func (c *driveRemoveCmd) Run(g *globals) error {
	d, err := postConfirmed(g, c.yesFlag, apiv1.RemoveDrive, api.DriveRemove{Name: c.Name, AcceptLoss: c.Lose})
	if err == nil && c.Wait && d.Error != "" {
		err = repeatUntilDone(g.ctx, onTerminal(os.Stderr), func() (string, error) {
			next, err := removeRetired(g, &d)
			if next.Error == "" && err == nil {
				if c.Lose { // the first answer has named the lost files
					next.Note = problem.Lines(next.Note, d.Note)
				}
				d = next
				if d.QuarantinedBytes > 0 {
					printWarning(d.Warning)
				}
			}
			return next.Error, err
		})
	}
	if err != nil {
		return err
	}
	if d.Error != "" {
		return g.out.done(d, "drive %s: %s%s", d.Name, d.Error, noteText(d.Note))
	}
	return g.out.done(d, "drive %s is %s%s", d.Name, d.State, noteText(d.Note))
}

// removeRetired repeats the removal of a retired drive. It gives up no further data, and leaves the drive alone if it is
// in use again.
func removeRetired(g *globals, retired *api.Drive) (api.Drive, error) {
	l, err := client.Invoke(g.ctx, g.client(), apiv1.ListDrives, api.Empty{})
	if err != nil {
		return api.Drive{}, err
	}
	i := slices.IndexFunc(l.Drives, func(d api.Drive) bool { return d.ID == retired.ID })
	if i < 0 && g.leaveGroup() {
		return removeRetired(g, retired)
	}
	if i < 0 { // the server drops the drives of a removed node by itself
		return api.Drive{ID: retired.ID, Name: retired.Name, State: "removed"}, nil
	}
	if d := &l.Drives[i]; d.State != "retired" && d.State != "offline" {
		return api.Drive{}, fsapi.Errorf(fsapi.Busy, "drive %s is %s again, and was not removed", d.Name, d.State)
	}
	return client.Invoke(g.ctx, g.client(), apiv1.RemoveDrive, api.DriveRemove{Name: l.Drives[i].Name})
}

// noteText formats a note for appending to a message, on a line of its own. An empty note adds nothing.
func noteText(note string) inert.Lines {
	if note == "" {
		return ""
	}
	return inert.Lines("\n" + note)
}

type driveReplicasCmd struct {
	Name  string `arg:"" help:"Name of the drive."`
	Limit int    `help:"Entries to list; 0: all." default:"1000"`
}

func (c *driveReplicasCmd) Run(g *globals) error {
	l := api.Replicas{Replicas: []api.Replica{}}
	var err error
	l.More, err = pages(c.Limit, func(limit int) (int, bool, error) {
		req := api.ReplicasReq{Name: c.Name, Limit: limit}
		if n := len(l.Replicas); n > 0 {
			req.After = l.Replicas[n-1].Segment
		}
		page, err := client.Invoke(g.ctx, g.client(), apiv1.DriveReplicas, req)
		l.Replicas = append(l.Replicas, page.Replicas...)
		return len(l.Replicas), page.More, err
	})
	if err != nil {
		return err
	}
	return g.out.value(l, func(w io.Writer) {
		var t [][]any
		for _, r := range l.Replicas {
			t = append(t, []any{r.Blob, size(r.Bytes), size(r.LiveBytes), survivesText(r.ToleratedFailures)})
		}
		rows(w, []any{"BLOB", "SIZE", "LIVE IN SEGMENT", "SURVIVES LOSS OF"}, t)
		if l.More {
			fmt.Fprintln(w, "there are more: --limit shows them")
		}
	})
}

type driveOnlyCmd struct {
	Name  string `arg:"" help:"Name of the drive."`
	Limit int    `help:"List at most this many files." default:"1000"`
}

func (c *driveOnlyCmd) Run(g *globals) error {
	req := api.DriveOnlyReq{Name: c.Name}
	if c.Limit != api.LostFilesLimit { // a server of an earlier release does not know the parameter
		req.Limit = c.Limit
	}
	return report(g, apiv1.OnlyOnDrive, req, func(w io.Writer, o api.LostFiles) {
		fmt.Fprintf(w, "%d segments with %s of live data cannot be read without drive %s\n", o.Segments, size(o.Bytes), c.Name)
		for _, f := range o.Files {
			fmt.Fprintf(w, "%s: %s\n", printable(f.String()), size(f.Bytes))
		}
		if o.Files == nil { // a server of an earlier release names files by segment
			for _, s := range o.Listed {
				inert.Fprintf(w, "segment %s of volume %s: %s\n", s.Segment, s.Volume, strings.Join(s.Files, ", "))
			}
		}
		if o.More {
			fmt.Fprintln(w, "there are more files: --limit shows them")
		}
	})
}

// afterRestart waits until the server is ready again if a drive change has restarted it, and returns the drive's
// new state. A server restarts to take over its drives, or to compare a drive at a new path with its metadata.
// That can take minutes: it may roll the metadata forward, or scan all drives for content that the metadata does
// not know.
func afterRestart(ctx context.Context, c *client.Client, d api.Drive) (api.Drive, error) {
	const limit = 10 * time.Minute // the server may have failed to start
	for name, begun := d.Name, time.Now(); d.Restarting; {
		if err := clock.Sleep(ctx, clock.Real, 200*time.Millisecond); err != nil {
			return d, err
		}
		resp, err := client.Send(ctx, c, apiv1.Readyz, "", api.Empty{}, nil, nil)
		var now api.Drive
		if err == nil {
			_ = resp.Body.Close() // only the status counts
			now, err = client.Invoke(ctx, c, apiv1.ShowDrive, api.Named{Name: name})
		}
		if err == nil {
			d = now
		} else if time.Since(begun) > limit {
			return d, err
		}
	}
	return d, nil
}
