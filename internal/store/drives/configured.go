package drives

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
)

// A drive can be changed in two ways: in its [[drive]] section of the configuration, and by commands. For each
// setting the last change wins. The metadata keeps every [[drive]] as it was at the last start, which allows a
// three-way merge: a value that has changed in the file since then is applied, and any other difference comes
// from a command and is only logged.
//
// A drive that a command has removed stays removed, even if the file still lists it. A store that already has
// drives starts even if a [[drive]] cannot be added.

// entrySetting is the prefix of the settings that hold a ConfigRecord. The name in the
// configuration follows.
const entrySetting = "drive.configured."

// ConfigRecord links a [[drive]] section to its drive. It is stored in the metadata as JSON.
type ConfigRecord struct {
	Form    int         `json:"form"`              // 1
	Drive   string      `json:"drive"`             // id of the drive it stands for
	Removed *time.Time  `json:"removed,omitempty"` // when a command removed that
	Last    configEntry `json:"last"`              // as the last start found it
}

const entryForm = 1

// configEntry is a [[drive]] or a record, in a form in which they can be compared.
type configEntry struct {
	Path     string        `json:"path"`
	Tier     string        `json:"tier"`
	Domain   string        `json:"domain,omitempty"` // "": the drive's name
	Reserve  int64         `json:"reserve,omitempty"`
	Quota    int64         `json:"quota,omitempty"`
	Rate     int64         `json:"rate,omitempty"`
	Calls    int           `json:"calls,omitempty"`
	Deadline time.Duration `json:"deadline_ns,omitempty"`
	Spindown bool          `json:"spindown,omitempty"`
	Cache    int64         `json:"cache,omitempty"`

	RateSchedule string `json:"rate_schedule,omitempty"`
}

func entryOf(name string, where, tier, domain string, reserve int64, l api.DriveLimits) configEntry {
	if domain == name {
		domain = ""
	}
	if !IsURL(where) {
		where = filepath.Clean(where)
	}
	return configEntry{where, tier, domain, reserve, l.Quota, l.Rate, l.Calls, l.Deadline, l.Spindown, l.Cache, l.RateSchedule}
}

func configuredEntry(c config.Drive) configEntry {
	a := driveOf(c)
	return entryOf(a.Name, a.Path, a.Tier, a.Domain, a.ReserveBytes, a.DriveLimits)
}

func recordedEntry(r *meta.DriveRecord) configEntry {
	return entryOf(r.Name, r.Where, r.Tier, r.Domain, r.Reserve, api.DriveLimits(r.DriveLimits))
}

// configReconciler reconciles the [[drive]] sections of the configuration with the records. Safe for
// concurrent use.
type configReconciler struct {
	m    *Manager
	file string // for messages
	list []config.Drive

	mu      sync.Mutex
	ids     map[string]fsapi.DriveID // which drive each stands for, by its name; guarded by mu
	failed  map[string]error         // why a [[drive]] could not be added; guarded by mu
	retryAt time.Time                // when these are tried again; guarded by mu
}

func newConfigReconciler(m *Manager, cfg *config.Config) *configReconciler {
	c := &configReconciler{m: m, file: "the configuration", list: cfg.Drives, ids: map[string]fsapi.DriveID{}, failed: map[string]error{}}
	if cfg.File != "" {
		c.file = "the configuration file " + cfg.File
	}
	return c
}

// apply adds the drives that are new in the configuration, and applies changed settings. If the store has no
// drives yet (firstDrives), a drive that cannot be added is an error. Otherwise that drive is retried later,
// and apply returns only errors of the metadata.
func (c *configReconciler) apply(ctx context.Context, firstDrives bool) error {
	known, err := c.records(ctx)
	if err != nil {
		return err
	}
	for _, d := range c.list {
		if err := c.applyOne(ctx, d, known, firstDrives); err != nil {
			return err
		}
	}
	if len(c.list) == 0 {
		return nil // keep the records: the server may have been started without its file
	}
	for name := range known {
		if !slices.ContainsFunc(c.list, func(d config.Drive) bool { return d.Name == name }) {
			if err := c.m.o.Meta.DeleteSetting(ctx, entrySetting+name); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *configReconciler) records(ctx context.Context) (map[string]ConfigRecord, error) {
	known := map[string]ConfigRecord{}
	err := c.m.o.Meta.EachSetting(ctx, entrySetting, func(name string, value []byte) error {
		var r ConfigRecord
		if err := json.Unmarshal(value, &r); err != nil {
			return fsapi.Wrap(fsapi.Corrupt, err, "read the records of configured drives")
		}
		if r.Form == entryForm { // records of a newer release are ignored
			known[strings.TrimPrefix(name, entrySetting)] = r
		}
		return nil
	})
	return known, err
}

func (c *configReconciler) put(ctx context.Context, name string, r ConfigRecord) error {
	r.Form = entryForm
	return c.m.o.Meta.PutSettingJSON(ctx, entrySetting+name, &r)
}

// applyOne is apply for one [[drive]].
func (c *configReconciler) applyOne(ctx context.Context, d config.Drive, known map[string]ConfigRecord, firstDrives bool) error {
	log, now := c.m.n.Log, configuredEntry(d)
	previous, seen := known[d.Name]
	id := c.m.Table.ByName(d.Name)
	if old, err := fsapi.ParseDriveID(previous.Drive); id == 0 && seen && err == nil && c.m.Table.Recorded(old) {
		id = old
	}
	if id == 0 && previous.Removed != nil && previous.Last.Path == now.Path {
		log.Warn("a drive that was removed is still in "+c.file+": delete its [[drive]] there; to have it again, use 'strake drive add'",
			"drive", d.Name, "path", d.Path, "removed", previous.Removed.Format(time.DateOnly))
		return nil
	}
	if id == 0 {
		var err error
		if id, err = c.add(ctx, d, known); err != nil {
			if firstDrives {
				return fsapi.Errorf(fsapi.KindOf(err), "[[drive]] %s: %w", d.Name, err)
			}
			log.Error("a drive of "+c.file+" cannot be added; trying again", "drive", d.Name, "path", d.Path, "err", err)
			c.fail(d.Name, err)
			return nil
		}
		seen = false
	} else {
		now = c.merge(ctx, id, d, previous.Last, seen)
	}
	c.mu.Lock()
	c.ids[d.Name] = id
	c.mu.Unlock()
	next := ConfigRecord{Form: entryForm, Drive: id.String(), Last: now}
	if seen && next == previous {
		return nil
	}
	return c.put(ctx, d.Name, next)
}

// add adds a new [[drive]], unless it is recorded under another name.
func (c *configReconciler) add(ctx context.Context, d config.Drive, known map[string]ConfigRecord) (fsapi.DriveID, error) {
	if !slices.ContainsFunc(c.m.Table.records(), func(r meta.DriveRecord) bool { return r.Where == d.Path }) {
		d.Path = config.NewDriveAt(os.Getenv, d.Path)
	}
	rec, err := c.m.plan(ctx, driveOf(d))
	if !errors.Is(err, fsapi.Exist) || !c.m.Table.Recorded(rec.ID) {
		if err != nil {
			return 0, err
		}
		return c.m.Add(ctx, driveOf(d))
	}
	old := c.m.Table.Label(rec.ID)
	for name, previous := range known {
		// The drive's former name has left the file, so this section is a rename.
		if previous.Drive == rec.ID.String() && !slices.ContainsFunc(c.list, func(o config.Drive) bool { return o.Name == name || o.Name == old }) {
			if err := c.m.Change(ctx, rec.ID, api.DriveSet{Name: old, Rename: &d.Name}); err != nil {
				return 0, err
			}
			c.m.n.Log.Info("a drive was renamed in "+c.file, "was", old, "is", d.Name)
			return rec.ID, nil
		}
	}
	c.m.n.Log.Warn("a drive has another name in "+c.file+": change it there", "drive", old, "there", d.Name, "path", d.Path)
	return rec.ID, nil
}

// merge applies the settings that have changed in the file since the last start, and logs other differences. It
// returns the entry to record. After a failure that is the old entry, so the next start tries again.
func (c *configReconciler) merge(ctx context.Context, id fsapi.DriveID, d config.Drive, previous configEntry, seen bool) configEntry {
	rec, _ := c.m.Table.Record(id)
	file, recorded := configuredEntry(d), recordedEntry(&rec)
	next := file
	if recorded.Path == config.NewDriveAt(os.Getenv, file.Path) { // add has completed the URL
		recorded.Path = file.Path
	}
	req, differ := diffEntries(file, previous, recorded, seen)
	if req != (api.DriveSet{}) {
		if req.Domain != nil && *req.Domain == "" {
			req.Domain = &rec.Name
		}
		req.Name = rec.Name
		if err := c.m.Change(ctx, id, req); err != nil {
			next = previous
			c.m.n.Log.Error("a change to a drive in "+c.file+" cannot be applied, and the drive stays as it was. To replace a disk, use 'strake drive replace'",
				"drive", rec.Name, "where", rec.Where, "err", err)
		} else {
			c.m.n.Log.Info("a drive was changed in "+c.file, "drive", rec.Name)
		}
	}
	if rec.Name != d.Name {
		differ = append(differ, fmt.Sprintf("name=%s", rec.Name))
	}
	if len(differ) > 0 {
		c.m.n.Log.Warn("a drive was changed by commands, which take precedence: change "+c.file+", too", "drive", d.Name, "holds", strings.Join(differ, " "))
	}
	return next
}

// diffEntries compares a drive's settings in the file, in the file at the last start (previous, valid if seen),
// and in the drive's record. It returns the changes to apply, and as KEY=VALUE the settings that commands have
// overridden.
func diffEntries(file, previous, recorded configEntry, seen bool) (req api.DriveSet, differ []string) {
	c := comparison{seen: seen}
	diffSetting(&c, "path", file.Path, previous.Path, recorded.Path, &req.Path)
	diffSetting(&c, "tier", file.Tier, previous.Tier, recorded.Tier, &req.Tier)
	diffSetting(&c, "domain", file.Domain, previous.Domain, recorded.Domain, &req.Domain)
	diffSetting(&c, "reserve", file.Reserve, previous.Reserve, recorded.Reserve, &req.ReserveBytes)
	diffSetting(&c, "quota", file.Quota, previous.Quota, recorded.Quota, &req.Quota)
	diffSetting(&c, "rate", file.Rate, previous.Rate, recorded.Rate, &req.Rate)
	diffSetting(&c, "rate_schedule", file.RateSchedule, previous.RateSchedule, recorded.RateSchedule, &req.RateSchedule)
	diffSetting(&c, "calls", file.Calls, previous.Calls, recorded.Calls, &req.Calls)
	diffSetting(&c, "deadline", file.Deadline, previous.Deadline, recorded.Deadline, &req.Deadline)
	diffSetting(&c, "spindown", file.Spindown, previous.Spindown, recorded.Spindown, &req.Spindown)
	diffSetting(&c, "cache", file.Cache, previous.Cache, recorded.Cache, &req.Cache)
	return req, c.differ
}

type comparison struct {
	seen   bool // an earlier start has recorded this [[drive]]
	differ []string
}

// diffSetting does the work of diffEntries for one setting. It points *set at the file's value if that wins.
func diffSetting[T comparable](c *comparison, key string, file, previous, recorded T, set **T) {
	switch {
	case file == recorded:
	case c.seen && file != previous:
		*set = &file
	default:
		text := fmt.Sprint(recorded)
		if n, ok := any(recorded).(int64); ok { // all of these are bytes
			text = config.Size(n).String()
		}
		c.differ = append(c.differ, key+"="+text)
	}
}

// fail notes that a [[drive]] could not be added.
func (c *configReconciler) fail(name string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failed[name] = err
	c.retryAt = c.m.n.Clock.Now().Add(configRetryInterval)
}

// configRetryInterval is the pause before a [[drive]] that could not be added is tried again.
const configRetryInterval = time.Minute

// retry tries again to add each [[drive]] that failed: its disk or network may be back.
func (c *configReconciler) retry(ctx context.Context) {
	c.mu.Lock()
	due := len(c.failed) > 0 && !c.m.n.Clock.Now().Before(c.retryAt)
	c.mu.Unlock()
	if !due {
		return
	}
	known, err := c.records(ctx)
	for _, d := range c.list {
		c.mu.Lock()
		_, failed := c.failed[d.Name]
		delete(c.failed, d.Name)
		c.mu.Unlock()
		if failed && err == nil {
			err = c.applyOne(ctx, d, known, false)
		}
		if failed && err != nil {
			c.fail(d.Name, err)
		}
	}
	if err != nil && ctx.Err() == nil {
		c.m.n.Log.Error("the drives of "+c.file+" cannot be added", "err", err)
	}
}

// Problems reports failing disks, buckets that keep deleted objects, slow drives, and drives of the catalog or
// the configuration that could not be added.
func (m *Manager) Problems() []problem.Problem {
	out, _ := m.Table.Disks.Problems()
	out = slices.Concat(out, readOnlyProblems(m.Table), m.Table.Versioning.problems(), m.Table.Speeds.problems(), m.Table.Sharing.problems())
	c := m.entries
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(c.failed)) {
		out = append(out, problem.New("drive_not_added", problem.Warning, name, "drive %s of %s cannot be added: %v", name, c.file, c.failed[name]).
			WithAdvice("Check that its path exists, or correct its [[drive]] and restart the server. Strake retries automatically."))
	}
	return out
}

// remove records that a command is about to remove a drive, so that the next start does not add it
// again.
func (c *configReconciler) remove(ctx context.Context, id fsapi.DriveID) error {
	known, err := c.records(ctx)
	if err != nil {
		return err
	}
	now := c.m.n.Clock.Now().UTC()
	for name, r := range known {
		if r.Drive != id.String() {
			continue
		}
		r.Removed = &now
		if err := c.put(ctx, name, r); err != nil {
			return err
		}
	}
	return nil
}

// moved records that drive to has replaced drive id.
func (c *configReconciler) moved(ctx context.Context, id, to fsapi.DriveID) error {
	known, err := c.records(ctx)
	if err != nil {
		return err
	}
	c.mu.Lock()
	for name, d := range c.ids {
		if d == id {
			c.ids[name] = to
		}
	}
	c.mu.Unlock()
	for name, r := range known {
		if r.Drive != id.String() {
			continue
		}
		r.Drive = to.String()
		if err := c.put(ctx, name, r); err != nil {
			return err
		}
	}
	return nil
}

// note returns advice on how to update the configuration after a command has changed a drive, or removed it
// (gone). It returns "" if no update is needed.
func (c *configReconciler) note(id fsapi.DriveID, gone bool) string {
	rec, _ := c.m.Table.Record(id)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, d := range c.list {
		if c.ids[d.Name] != id {
			continue
		}
		if gone {
			return fmt.Sprintf("it is still in %s: delete its [[drive]] %q there", c.file, d.Name)
		}
		_, differ := diffEntries(configuredEntry(d), configEntry{}, recordedEntry(&rec), false)
		if d.Name != rec.Name {
			differ = append(differ, "name="+rec.Name)
		}
		if len(differ) > 0 {
			return fmt.Sprintf("%s differs for [[drive]] %q, and the command takes precedence: change it there, too (%s)",
				c.file, d.Name, strings.Join(differ, " "))
		}
	}
	return ""
}

// ConfigNote returns advice on how to update the configuration after a command has changed a drive, or "".
func (m *Manager) ConfigNote(id fsapi.DriveID) string { return m.entries.note(id, false) }

// ConfigRecords returns the record of each [[drive]], by its name in the configuration.
func (m *Manager) ConfigRecords(ctx context.Context) (map[string]ConfigRecord, error) {
	return m.entries.records(ctx)
}
