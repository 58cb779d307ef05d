package setup

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/volumes"
)

// How many snapshots the recommended schedule keeps.
const (
	keepHourly = 24
	keepDaily  = 14
	keepWeekly = 8
)

const protectedText = "Only the server itself can delete them: no paired device can."

// schedule returns the snapshot schedule of the default volume, or nil if it has none.
func (g *Guide) schedule(ctx context.Context) (*api.Schedule, error) {
	v, err := g.o.Volumes.Get("")
	if err != nil {
		return nil, err
	}
	s, err := g.o.Volumes.Schedule(ctx, v.ID)
	if err != nil || s.IsZero() {
		return nil, err
	}
	return new(volumes.ScheduleOf(v, s)), nil
}

// startSchedule gives the default volume the recommended schedule, and returns a note that describes it. If the
// volume already has a schedule, it changes nothing and returns "".
func (g *Guide) startSchedule(ctx context.Context) (note string, err error) {
	if s, err := g.schedule(ctx); err != nil || s != nil {
		return "", err
	}
	s, others, err := g.o.Admin.SetSchedule(ctx, api.ScheduleSet{Hourly: new(keepHourly), Daily: new(keepDaily), Weekly: new(keepWeekly),
		Protected: new(true), GivesWay: new(true)})
	if err != nil {
		return "", fsapi.Wrap(fsapi.KindOf(err), err, "schedule snapshots")
	}
	return problem.Lines(fmt.Sprintf("Snapshots: volume %s keeps %d hourly, %d daily and %d weekly ones. %s "+
		"When space runs short, all but the last %d daily ones give way.",
		s.Volume, s.Hourly, s.Daily, s.Weekly, protectedText, volumes.KeptDays), others), nil
}

// protect ensures that the default volume has a snapshot schedule, and that paired devices cannot delete its
// snapshots.
func (g *Guide) protect(ctx context.Context, _ api.Empty) (out api.SetupDone, err error) {
	g.changeMu.Lock()
	defer g.changeMu.Unlock()
	if out.Note, err = g.startSchedule(ctx); err != nil || out.Note != "" {
		return out, err
	}
	s, others, err := g.o.Admin.SetSchedule(ctx, api.ScheduleSet{Protected: new(true)})
	return api.SetupDone{Note: problem.Lines(fmt.Sprintf("Snapshots: volume %s keeps the schedule that it has. %s", s.Volume, protectedText), others)}, err
}

// familyFolder is shared with everybody, and so also with people who are added later.
const familyFolder = "/family"

func (g *Guide) makeFamilyFolder(ctx context.Context, _ api.Empty) (api.SetupDone, error) {
	g.changeMu.Lock()
	defer g.changeMu.Unlock()
	if p, err := g.progress(ctx); err != nil || p.Family {
		return api.SetupDone{}, err
	}
	note := "Everybody can read and write the folder " + familyFolder + ", also people who are added later."
	if err := g.o.Admin.ShareNewFolder(ctx, familyFolder); errors.Is(err, fsapi.Exist) || errors.Is(err, fsapi.Conflict) {
		note = fmt.Sprintf("No family folder was made: %v. 'strake folder share FOLDER --everybody --write --create' shares one.", err)
	} else if err != nil {
		return api.SetupDone{}, err
	}
	return api.SetupDone{Note: note}, g.update(ctx, func(p *progress) { p.Family = true })
}

// alerts returns the e-mail addresses and webhook names that receive alerts.
func (g *Guide) alerts() []string {
	c := &g.o.Settings.Now().Notify
	names := slices.Clone(c.Email.To)
	for _, w := range c.Webhooks {
		names = append(names, w.Name)
	}
	return names
}

// Reminders lists the safeguards that the store lacks and its owner has not declined. It returns none for a
// further metadata group or a read-only store, which cannot be set up. It also returns none if the metadata is
// unreadable, which status reports separately.
func (g *Guide) Reminders(ctx context.Context) (list []api.Reminder) {
	p, err := g.progress(ctx)
	if err != nil || g.o.Node.Config.Group != 0 || g.o.Drives.Guard.ReadOnly() {
		return nil
	}
	remind := func(kind, text string) {
		if !slices.Contains(p.Declined, kind) {
			list = append(list, api.Reminder{Kind: kind, Text: text + " 'strake setup --decline " + kind + "' ends this reminder."})
		}
	}
	if v, err := g.o.Volumes.Get(""); err == nil && v.Local.ServedSnapshot() == 0 { // a site replica gets its snapshots from the source
		if s, err := g.o.Volumes.Schedule(ctx, v.ID); err == nil && s.IsZero() {
			remind(api.RemindSnapshots, "No snapshots are scheduled, so an overwritten file may be gone for good. Run 'strake setup --snapshots'.")
		}
	}
	if len(g.alerts()) == 0 {
		remind(api.RemindAlerts, "No alerts are set up, so nobody is told when a disk dies. "+
			"Run 'strake setup --alert-url URL', or follow 'strake setup' for e-mail.")
	}
	return list
}
