package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/policy"
)

type snapshotCmd struct {
	Create   snapshotCreateCmd   `cmd:"" help:"Take a snapshot of the volume. It is instant, and at first uses no space."`
	List     snapshotListCmd     `cmd:"" help:"List snapshots, oldest first."`
	Show     snapshotShowCmd     `cmd:"" help:"Show one snapshot."`
	Diff     snapshotDiffCmd     `cmd:"" help:"Show what differs between a snapshot and a newer one, or the present."`
	Restore  snapshotRestoreCmd  `cmd:"" help:"Restore the volume, or a path, from a snapshot. A new snapshot is taken first."`
	Remove   snapshotRemoveCmd   `cmd:"" help:"Remove a snapshot; its space is released in the background."`
	Schedule snapshotScheduleCmd `cmd:"" help:"Set, list and stop the schedules of automatic snapshots."`
}

// spanFlag is a time such as 90m, 24h or 365d.
type spanFlag time.Duration

// UnmarshalText reads the flag.
func (f *spanFlag) UnmarshalText(text []byte) error {
	d, err := policy.ParseSpan(string(text))
	*f = spanFlag(d)
	return err
}

// fromNow returns the current time plus the duration, or the zero time if the flag was not given.
func (f spanFlag) fromNow() time.Time {
	if f == 0 {
		return time.Time{}
	}
	return time.Now().Add(time.Duration(f))
}

// sendPeriod calls send with the duration, and again with 0 if the server is older than 0.27.0 and knows only end dates.
func (f spanFlag) sendPeriod(send func(time.Duration) error) error {
	err := send(time.Duration(f))
	if errors.Is(err, fsapi.Invalid) && strings.Contains(err.Error(), `"for_ns"`) {
		return send(0)
	}
	return err
}

type snapshotCreateCmd struct {
	Name    string   `arg:"" help:"Name."`
	Volume  string   `help:"Volume." short:"V"`
	KeepFor spanFlag `help:"Protect it from deletion for this long, as in 30d." placeholder:"TIME"`
}

func (c *snapshotCreateCmd) Run(g *globals) error {
	var s api.Snapshot
	err := c.KeepFor.sendPeriod(func(period time.Duration) (err error) {
		s, err = g.client().CreateSnapshot(g.ctx, api.SnapshotCreate{Volume: c.Volume, Name: c.Name, Until: c.KeepFor.fromNow(), For: period})
		return err
	})
	if err != nil {
		return err
	}
	return g.out.done(s, "made snapshot %s; its files are in /.strake/snapshots/%s, also in the mount", s.Name, s.Name)
}

type snapshotListCmd struct {
	Volume string `help:"Volume." short:"V"`
}

func (c *snapshotListCmd) Run(g *globals) error {
	l, err := g.client().Snapshots(g.ctx, c.Volume)
	if err != nil {
		return err
	}
	return g.out.value(l, func(w io.Writer) {
		var t [][]any
		for _, s := range l.Snapshots {
			t = append(t, []any{s.Name, when(s.Created), size(s.PinnedBytes), when(s.Until), snapshotState(s)})
		}
		rows(w, []any{"NAME", "CREATED", "HOLDS", "KEPT UNTIL", ""}, t)
	})
}

func snapshotState(s api.Snapshot) string {
	switch {
	case s.Deleting:
		return "being deleted"
	case s.Auto:
		return "automatic"
	}
	return ""
}

type snapshotShowCmd struct {
	Name   string `arg:"" help:"Name."`
	Volume string `help:"Volume." short:"V"`
}

func (c *snapshotShowCmd) Run(g *globals) error {
	return report(g, apiv1.ShowSnapshot, api.SnapshotReq{Volume: c.Volume, Name: c.Name}, func(w io.Writer, s api.Snapshot) {
		fmt.Fprintf(w, "name        %s\nnumber      %d\ncreated     %s\nholds       %s that the volume does not have any more\nkept until  %s\n",
			s.Name, s.ID, when(s.Created), size(s.PinnedBytes), when(s.Until))
	})
}

type snapshotDiffCmd struct {
	From   string `arg:"" help:"The older snapshot."`
	To     string `arg:"" optional:"" help:"The newer snapshot (default: the present)."`
	Volume string `help:"Volume." short:"V"`
}

func (c *snapshotDiffCmd) Run(g *globals) error {
	ended := false
	err := client.Stream(g.ctx, g.client(), apiv1.DiffSnapshots, api.SnapshotDiff{Volume: c.Volume, From: c.From, To: c.To}, func(d api.Difference) error {
		ended = ended || d.End
		switch {
		case d.Error != "":
			return errors.New(d.Error)
		case g.JSON:
			return json.NewEncoder(g.out.w).Encode(d)
		case d.End:
			return nil
		}
		d.Path, d.From = api.TextOrRaw(d.Path, d.RawPath), api.TextOrRaw(d.From, d.RawFrom)
		slash := ""
		if d.Type == "directory" && d.Path != "/" {
			slash = "/"
		}
		if d.From != "" {
			inert.Fprintf(g.out.w, "%-8s  %s%s -> %s%s\n", d.Kind, listedPath(g, d.From), slash, listedPath(g, d.Path), slash)
			return nil
		}
		inert.Fprintf(g.out.w, "%-8s  %s%s\n", d.Kind, listedPath(g, d.Path), slash)
		return nil
	})
	if err == nil && !ended {
		err = client.ErrCutShort
	}
	return err
}

type snapshotRestoreCmd struct {
	Name   string `arg:"" help:"Name of the snapshot."`
	Path   string `arg:"" optional:"" in:"volume,deleted" help:"File or directory to restore (default: everything)."`
	To     string `in:"volume,echo" help:"Make a copy at this path instead of restoring in place." placeholder:"PATH"`
	Volume string `help:"Volume." short:"V"`

	RemoveMissing bool `help:"Remove the path if the snapshot does not have it."`
	Yes           bool `help:"Do not ask on a terminal before restoring the whole volume." short:"y"`
}

func (*snapshotRestoreCmd) Validate(k *kong.Context) error { return refuseEmptyPath(k) }

func (c *snapshotRestoreCmd) Run(g *globals) error {
	req := api.SnapshotRestore{Volume: c.Volume, Name: c.Name, Path: c.Path, To: c.To, RemoveMissing: c.RemoveMissing}
	if c.To == "" && !c.Yes {
		if err := g.confirmOmitted(c.Volume, c.Path, "Restore everybody's files?"); err != nil {
			return err
		}
	}
	if c.To == "" {
		g.announce("restoring", c.Volume, c.Path)
	} else {
		g.announce("restoring a copy of", c.Volume, c.Path)
	}
	return followCopy(g, g.client().RestoreSnapshot, req, func(e *api.CopyEvent) string {
		at := "/" + strings.TrimLeft(c.Path, "/")
		switch {
		case at == "/":
			return g.advice("strake snapshot restore %s --volume %s", e.UndoSnapshot, c.Volume)
		case e.WasMissing:
			return g.advice("strake snapshot restore %s %s --remove-missing --volume %s", e.UndoSnapshot, at, c.Volume)
		}
		return g.advice("strake snapshot restore %s %s --volume %s", e.UndoSnapshot, at, c.Volume)
	})
}

// followCopy runs a restore or clone, and prints its progress and result. undo formats the command that reverts
// it, and is called only if the server has taken an undo snapshot.
func followCopy[Req any](g *globals, run func(context.Context, Req, func(api.CopyEvent) error) (api.CopyEvent, error),
	req Req, undo func(*api.CopyEvent) string) error {
	bar := newProgress(g)
	defer bar.clear()
	last, err := run(g.ctx, req, func(e api.CopyEvent) error {
		if g.JSON {
			return json.NewEncoder(g.out.w).Encode(e)
		}
		bar.show("inodes", e.Examined, 0, count)
		return nil
	})
	bar.clear()
	if err != nil && last.UndoSnapshot != "" {
		return fmt.Errorf("%w\nto undo what was restored so far: %s", err, undo(&last))
	}
	if err != nil || g.JSON {
		return err
	}
	fmt.Fprintf(g.out.w, "made or changed %d, removed %d, unchanged %d\n", last.Changed, last.Removed, max(0, last.Examined-last.Changed))
	if last.UndoSnapshot != "" {
		fmt.Fprintf(g.out.w, "to undo this: %s\n", undo(&last))
	}
	for _, p := range last.Skipped {
		inert.Fprintf(g.out.w, "under retention, left unchanged: %s\n", p)
	}
	for _, p := range last.Denied {
		why := "not allowed"
		if slices.Contains(last.Written, p) {
			why = "written during the restore"
		}
		inert.Fprintf(g.out.w, "%s, left unchanged: %s\n", why, p)
	}
	return nil
}

type snapshotRemoveCmd struct {
	Name   string `arg:"" help:"Name."`
	Volume string `help:"Volume." short:"V"`
}

func (c *snapshotRemoveCmd) Run(g *globals) error {
	if err := g.client().RemoveSnapshot(g.ctx, c.Volume, c.Name); err != nil {
		return err
	}
	return g.out.done(api.Empty{}, "deleted snapshot %s", c.Name)
}

type snapshotScheduleCmd struct {
	List  scheduleListCmd  `cmd:"" help:"List the schedules of all volumes."`
	Set   scheduleSetCmd   `cmd:"" help:"Set how many snapshots of each period are kept of a volume."`
	Unset scheduleUnsetCmd `cmd:"" help:"Stop the scheduled snapshots of a volume; existing ones are kept."`
}

type scheduleListCmd struct{}

func (c *scheduleListCmd) Run(g *globals) error {
	return report(g, apiv1.ListSchedules, api.Empty{}, func(w io.Writer, l api.Schedules) {
		var t [][]any
		for _, s := range l.Schedules {
			t = append(t, []any{s.Volume, s.Hourly, s.Daily, s.Weekly, s.Monthly, strings.Join(scheduleMarks(s), ", ")})
		}
		rows(w, []any{"VOLUME", "HOURLY", "DAILY", "WEEKLY", "MONTHLY", ""}, t)
	})
}

func scheduleMarks(s api.Schedule) (marks []string) {
	if s.Protected {
		marks = append(marks, "protected")
	}
	if s.GivesWay {
		marks = append(marks, "gives way")
	}
	return marks
}

type scheduleSetCmd struct {
	Volume  string `help:"Volume." short:"V"`
	Hourly  *int   `help:"Hourly snapshots to keep; 0 stops them. Periods that are not given are unchanged." placeholder:"N"`
	Daily   *int   `help:"Daily snapshots to keep." placeholder:"N"`
	Weekly  *int   `help:"Weekly snapshots to keep." placeholder:"N"`
	Monthly *int   `help:"Monthly snapshots to keep." placeholder:"N"`
	Protect *bool  `help:"Allow only commands on the server itself to delete these snapshots or to lower their number." negatable:""`
	GiveWay *bool  `help:"When a write needs their space, delete the oldest early, except the last 7 daily ones." negatable:""`
	Inherit bool   `help:"Let the volume follow the default volume's schedule again."`
	yesFlag
}

func (c *scheduleSetCmd) Run(g *globals) error {
	switch none := c.Hourly == nil && c.Daily == nil && c.Weekly == nil && c.Monthly == nil && c.Protect == nil && c.GiveWay == nil; {
	case c.Inherit && none:
		return c.inherit(g)
	case c.Inherit:
		return fsapi.Errorf(fsapi.Invalid, "--inherit takes the whole schedule of the default volume: leave out the other values")
	case none:
		return fsapi.Errorf(fsapi.Invalid, "give how many to keep, as in --hourly 24 --daily 7; 'strake snapshot schedule unset' ends a schedule")
	}
	return setSchedule(g, c.yesFlag, api.ScheduleSet{
		Volume: c.Volume, Hourly: c.Hourly, Daily: c.Daily, Weekly: c.Weekly,
		Monthly: c.Monthly, Protected: c.Protect, GivesWay: c.GiveWay,
	})
}

func (c *scheduleSetCmd) inherit(g *globals) error {
	s, err := client.Invoke(g.ctx, g.client(), apiv1.InheritableSchedule, api.Named{Name: c.Volume})
	if err != nil {
		return err
	}
	same := api.ScheduleSet{
		Volume: c.Volume, Hourly: &s.Hourly, Daily: &s.Daily, Weekly: &s.Weekly, Monthly: &s.Monthly,
		Protected: &s.Protected, GivesWay: &s.GivesWay,
	}
	if s, err = postConfirmed(g, c.yesFlag, apiv1.SetSchedule, same); err != nil {
		return err
	}
	if _, err := client.Invoke(g.ctx, g.client(), apiv1.InheritSchedule, api.Named{Name: c.Volume}); err != nil {
		return err
	}
	return g.out.done(s, "volume %s follows the snapshot schedule of the default volume", s.Volume)
}

type scheduleUnsetCmd struct {
	Volume string `help:"Volume." short:"V"`
	yesFlag
}

func (c *scheduleUnsetCmd) Run(g *globals) error {
	none := new(int)
	return setSchedule(g, c.yesFlag, api.ScheduleSet{Volume: c.Volume, Hourly: none, Daily: none, Weekly: none, Monthly: none})
}

func setSchedule(g *globals, yes yesFlag, change api.ScheduleSet) error {
	s, err := postConfirmed(g, yes, apiv1.SetSchedule, change)
	if err != nil {
		return err
	}
	if s.Hourly+s.Daily+s.Weekly+s.Monthly == 0 {
		return g.out.done(s, "volume %s has no snapshot schedule now; existing snapshots are kept", s.Volume)
	}
	return g.out.done(s, "volume %s keeps %s", s.Volume, scheduleSummary(s))
}

// scheduleSummary formats a non-empty schedule, as in "24 hourly and 7 daily snapshots".
func scheduleSummary(s api.Schedule) string {
	var parts []string
	for _, p := range []struct {
		n    int
		what string
	}{{s.Hourly, "hourly"}, {s.Daily, "daily"}, {s.Weekly, "weekly"}, {s.Monthly, "monthly"}} {
		if p.n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", p.n, p.what))
		}
	}
	text := parts[0]
	if last := len(parts) - 1; last > 0 {
		text = strings.Join(parts[:last], ", ") + " and " + parts[last]
	}
	return strings.Join(append([]string{text + " snapshots"}, scheduleMarks(s)...), "; ")
}

type cloneCmd struct {
	From   string `arg:"" in:"volume" help:"File or directory to copy. For an earlier state, give a path below .strake/snapshots/NAME."`
	To     string `arg:"" in:"volume" help:"Destination, which must not exist."`
	Volume string `help:"Volume." short:"V"`
}

func (c *cloneCmd) Run(g *globals) error {
	return followCopy(g, g.client().Clone, api.Clone{Volume: c.Volume, From: c.From, To: c.To}, nil)
}

// listedPath escapes a path for a listing that scripts also read. In a pipe, a name that is not UTF-8 keeps its
// bytes, unless it contains control characters.
func listedPath(g *globals, path string) inert.Lines {
	if _, ok := g.out.w.(terminal); !ok && !strings.ContainsFunc(path, inert.Active) {
		return inert.Lines(path)
	}
	return inert.Lines(inert.Line(path))
}
