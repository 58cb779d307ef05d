package setup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/namekey"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/survival"
	"github.com/strakefs/strake/internal/store/volumes"
)

// Admin makes the changes that the guide asks for, as the commands of the same names do.
type Admin interface {
	AddDrive(context.Context, api.DriveAdd) (api.Drive, error)
	SetDrive(context.Context, api.DriveSet) (api.Drive, error)
	ShowDrive(context.Context, api.Named) (api.Drive, error)
	EvacuateDrive(context.Context, api.Named) (api.Drive, error)
	SetPolicy(context.Context, api.PolicySet) (api.Policy, error)
	SetVolume(context.Context, api.VolumeSet) (api.Volume, error)
	// SetSchedule changes the default volume's snapshot schedule. note names the volumes that still have none.
	SetSchedule(context.Context, api.ScheduleSet) (set api.Schedule, note string, err error)
	// WithoutCopies returns a sentence that names the volumes not covered by the default volume's new copies, or
	// "".
	WithoutCopies(ctx context.Context, copies string) (string, error)
	// CopyMetadata brings the copies of the metadata on all drives up to date.
	CopyMetadata(context.Context) error
	// ShareNewFolder makes a folder in which everybody may write; fsapi.Exist if the path is taken.
	ShareNewFolder(ctx context.Context, path string) error
	// People returns the value of api.Setup.People.
	People() []string
}

// Options are the parts of a store that the guide uses. All are required.
type Options struct {
	Node    *datadir.Node
	Meta    *meta.Store
	Drives  *drives.Table
	Admin   Admin
	Volumes *volumes.Table
	// Settings is the configuration with the shared settings.
	Settings *config.Live
	// Policies returns the copies that each volume asks for, at its root and below.
	Policies func(context.Context) ([]survival.Policy, error)
	// Cluster reports whether the store belongs to a cluster.
	Cluster func() bool
}

// Guide serves the REST routes of the set-up guide. Safe for concurrent use.
type Guide struct {
	o          Options
	machine    *machine
	changeMu   sync.Mutex // serializes changes, and so also limits concurrent bucket tests
	progressMu sync.Mutex // serializes updates of the progress record; taken after changeMu

	declined atomic.Pointer[[]string] // caches progress.Declined; nil: not read. Stored under progressMu
}

// New returns the guide of a store. It does no I/O.
func New(o Options) *Guide { return &Guide{o: o, machine: newMachine(o.Node.FS, o.Node.Clock)} }

// Endpoints returns the routes of the guide.
func (g *Guide) Endpoints() []rest.Endpoint {
	const admin = rest.RoleAdmin
	return []rest.Endpoint{
		rest.JSON(apiv1.ShowSetup, admin, g.show),
		rest.JSON(apiv1.MarkSetup, admin, g.mark),
		rest.JSON(apiv1.ListDisks, admin, g.listDisks),
		rest.JSON(apiv1.SetupFolder, admin, g.addFolder),
		rest.JSON(apiv1.SetupBucket, admin, g.addBucket),
		rest.JSON(apiv1.ListProposals, admin, g.listProposals),
		rest.JSON(apiv1.ApplyProposal, admin, g.applyProposal),
		rest.JSON(apiv1.SetupSnapshots, admin, g.protect),
		rest.JSON(apiv1.SetupFamily, admin, g.makeFamilyFolder),
	}
}

// progressSetting holds a progress as JSON. A store of an earlier release has none.
const progressSetting = "setup.progress"

// progress is the stored state of the guide.
type progress struct {
	New      bool     `json:"new,omitempty"` // the store was created by a release that has the guide
	Finished bool     `json:"finished,omitempty"`
	Done     []string `json:"done,omitempty"`
	// Normalized records that the guide has enabled Unicode normalization. It does so only once, since the owner
	// may disable it.
	Normalized bool `json:"normalized,omitempty"`
	// Family records that the family folder was created. It is not created again if the owner renames or removes
	// it.
	Family   bool     `json:"family,omitempty"`
	Declined []string `json:"declined,omitempty"` // kinds of api.Reminder
}

// Begin records that the store was created just now, so that the guide opens by itself.
func (g *Guide) Begin(ctx context.Context) error {
	return g.update(ctx, func(p *progress) { p.New = true })
}

func (g *Guide) progress(ctx context.Context) (p progress, err error) {
	_, err = g.o.Meta.SettingJSON(ctx, progressSetting, "the progress of the set-up", &p)
	return p, err
}

func (g *Guide) update(ctx context.Context, change func(*progress)) error {
	g.progressMu.Lock()
	defer g.progressMu.Unlock()
	p, err := g.progress(ctx)
	if err != nil {
		return err
	}
	change(&p)
	defer g.declined.Store(nil)
	return g.o.Meta.PutSettingJSON(ctx, progressSetting, p)
}

// Declined returns the kinds of api.Reminder that the owner does not want; none if that cannot be read. Notices poll
// it, so a server that writes the metadata reads it only once. The result must not be modified.
func (g *Guide) Declined(ctx context.Context) []string {
	if list := g.declined.Load(); list != nil {
		return *list
	}
	if !g.progressMu.TryLock() { // an update may be waiting for the metadata, and status must not
		p, _ := g.progress(ctx)
		return p.Declined
	}
	defer g.progressMu.Unlock()
	p, err := g.progress(ctx)
	if err == nil && !g.o.Drives.Guard.ReadOnly() {
		g.declined.Store(&p.Declined)
	}
	return p.Declined
}

func (p *progress) markDone(step string) {
	if step != "" && !slices.Contains(p.Done, step) {
		p.Done = append(p.Done, step)
	}
}

// markDone records a completed step. It only logs a failure, because the step itself has succeeded.
func (g *Guide) markDone(ctx context.Context, step string) {
	if err := g.update(ctx, func(p *progress) { p.markDone(step) }); err != nil {
		g.o.Node.Log.Warn("cannot record a step of the set-up", "step", step, "err", err)
	}
}

// normalize enables NFC normalization on the default volume of a new store, so that the decomposed names from a
// Mac match. It does so only once.
func (g *Guide) normalize(ctx context.Context) error {
	if p, err := g.progress(ctx); err != nil || !p.New || p.Normalized {
		return err
	}
	if _, err := g.o.Admin.SetVolume(ctx, api.VolumeSet{Name: g.o.Node.Config.Volume.Name, Normalization: new("nfc")}); err != nil {
		return err
	}
	return g.update(ctx, func(p *progress) { p.Normalized = true })
}

func (g *Guide) mark(ctx context.Context, req api.SetupMark) (api.Setup, error) {
	steps := []string{api.StepDisks, api.StepNAS, api.StepBucket, api.StepCopies, api.StepNetwork, api.StepPeople, api.StepAlerts, api.StepKit}
	if req.Step != "" && !slices.Contains(steps, req.Step) {
		return api.Setup{}, invalid("step", "there is no step %q: want one of %s", req.Step, strings.Join(steps, ", "))
	}
	kinds := []string{api.RemindSnapshots, api.RemindAlerts, api.RemindCopies, api.RemindKit}
	if req.Decline != "" && !slices.Contains(kinds, req.Decline) {
		return api.Setup{}, invalid("decline", "there is no reminder %q: want one of %s", req.Decline, strings.Join(kinds, ", "))
	}
	if req.Finished != nil && *req.Finished {
		if err := g.normalize(ctx); err != nil {
			return api.Setup{}, err
		}
	}
	err := g.update(ctx, func(p *progress) {
		if req.Decline != "" && !slices.Contains(p.Declined, req.Decline) {
			p.Declined = append(p.Declined, req.Decline)
		}
		p.markDone(req.Step)
		if req.Finished != nil {
			p.Finished = *req.Finished
		}
	})
	if err != nil {
		return api.Setup{}, err
	}
	if req.Finished != nil && *req.Finished && req.Step == api.StepKit {
		g.copyMetadata(ctx) // the guide's last page shows status
	}
	return g.show(ctx, api.Empty{})
}

func (g *Guide) show(ctx context.Context, _ api.Empty) (api.Setup, error) {
	p, err := g.progress(ctx)
	if err != nil {
		return api.Setup{}, err
	}
	policies, err := g.o.Policies(ctx)
	if err != nil {
		return api.Setup{}, err
	}
	out := api.Setup{Finished: p.Finished, DoneSteps: append([]string{}, p.Done...), Drives: []api.SetupDrive{}, Copies: g.currentCopies(policies)}
	out.Alerts, out.People, out.Declined = g.alerts(), g.o.Admin.People(), p.Declined
	if out.Schedule, err = g.schedule(ctx); err != nil {
		return api.Setup{}, err
	}
	if err := g.checkSupported(); err != nil {
		out.UnavailableReason = err.Error()
	}
	out.Show = p.New && !p.Finished && out.UnavailableReason == ""
	var onSystem []string
	for _, d := range g.describeDrives(ctx) {
		if d.inDataDir && !d.writable { // the files were taken off the system disk
			continue
		}
		out.Drives = append(out.Drives, api.SetupDrive{
			Name: d.name, Location: d.where, Kind: d.kind, State: g.o.Drives.Set.State(d.id).String(),
			AvailBytes: max(d.avail, 0), OnSystemDisk: d.system, StoredKeys: d.storedKeys,
		})
		if d.system && d.writable {
			onSystem = append(onSystem, fmt.Sprintf("%s (drive %s)", d.where, d.name))
		}
	}
	if len(onSystem) > 0 {
		out.SystemDiskWarning = "Files are stored on the system disk, in " + joinAnd(onSystem) + ". They can fill it, and reinstalling the system may erase them."
	}
	for _, s := range services() {
		out.Providers = append(out.Providers, s.Provider)
	}
	return out, nil
}

// currentCopies returns the copies at the root of the default volume.
func (g *Guide) currentCopies(policies []survival.Policy) string {
	if i := slices.IndexFunc(policies, g.isDefault); i >= 0 {
		return policy.Copies(policies[i].Copies).String()
	}
	return ""
}

func (g *Guide) isDefault(p survival.Policy) bool {
	return p.Volume == g.o.Node.Config.Volume.Name && p.Path == "/"
}

// checkSupported returns fsapi.NotSupported, with the reason, if the guide cannot plan disks and copies for this
// store.
func (g *Guide) checkSupported() error {
	switch {
	case g.o.Cluster():
		return fsapi.Errorf(fsapi.NotSupported, "In a cluster, each node serves the disks in its own configuration, "+
			"and 'strake cluster auto' chooses the copies. A bucket can be added here, and used with 'strake policy set / copies=…'.")
	case g.o.Node.Config.Engine.Shared():
		return fsapi.Errorf(fsapi.NotSupported, "The metadata of this store is not on this machine, "+
			"so the guide cannot judge its disks. Use 'strake drive add' and 'strake policy set'.")
	}
	return nil
}

// freeName returns name, with a numeric suffix if it is already taken by a drive.
func (g *Guide) freeName(name string) string {
	free := name
	for i := 2; g.o.Drives.ByName(free) != 0; i++ {
		free = fmt.Sprintf("%s-%d", name, i)
	}
	return free
}

// maxName bounds the name of a drive, in characters.
const maxName = 64

// driveName validates the requested drive name. If that is empty, it derives an unused name from usual.
func (g *Guide) driveName(asked, usual string) (string, error) {
	switch {
	case asked == "":
		return g.freeName(usual), nil
	case utf8.RuneCountInString(asked) > maxName || strings.ContainsAny(asked[:1], "-._") ||
		strings.ContainsFunc(asked, func(r rune) bool { return !namekey.Alphanumeric(r) && !strings.ContainsRune("-._", r) }):
		return "", invalid("name", "a drive's name has up to %d letters, digits, dots, dashes and underscores, and begins with a letter or digit", maxName)
	case g.o.Drives.ByName(asked) != 0:
		return "", invalid("name", "there is a drive named %s already: choose another name", asked)
	}
	return asked, nil
}

// plainName lower-cases text and replaces all characters that might need quoting in a shell.
func plainName(text string) string {
	return strings.TrimLeft(strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= '0' && r <= '9' || r == '.' || r == '_' {
			return r
		}
		return '-'
	}, strings.ToLower(text)), "-._")
}

// rewordOtherStore replaces the error for a location that belongs to another store. The original error explains
// how to take the location over, but a new user more likely wants to recover that store's files.
func rewordOtherStore(err error) error {
	if errors.Is(err, fsapi.CodeOtherStore) {
		return fsapi.Errorf(fsapi.Busy, "this folder holds the files of another Strake server: choose another one. "+
			"If that server is lost, 'strake recover' with its recovery kit brings them back")
	}
	return err
}

func invalid(field, format string, args ...any) error {
	return fsapi.InField(field, fsapi.Errorf(fsapi.Invalid, format, args...))
}

// joinAnd formats a list as "a, b and c".
func joinAnd(list []string) string {
	if n := len(list); n > 1 {
		return strings.Join(list[:n-1], ", ") + " and " + list[n-1]
	}
	return strings.Join(list, "")
}
