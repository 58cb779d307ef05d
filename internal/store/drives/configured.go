package drives

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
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

// A drive can be changed in two places: its [[drive]] in the configuration, and by
// commands. For each setting, the last change wins. So that a start can
// tell which that was, the metadata keeps every [[drive]] as the last start found it.
// Settings that commands have overridden are logged.
//
// A drive that a command removed does not come back because the file still has it. A
// store that has drives starts whatever the file says of others.

// entrySetting is the prefix of the settings that hold a ConfigRecord. The name in the
// configuration follows.
const entrySetting = "drive.configured."

// ConfigRecord is what the metadata knows of a [[drive]], stored as JSON.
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

// configured reconciles the [[drive]] sections of the configuration with the records. Safe for
// concurrent use.
type configured struct {
	m    *Manager
	file string // for messages
	list []config.Drive

	mu      sync.Mutex
	ids     map[string]fsapi.DriveID // which drive each stands for, by its name; guarded by mu
	failed  map[string]error         // why a [[drive]] could not be added; guarded by mu
	retryAt time.Time                // when these are tried again; guarded by mu
}

func newConfigured(m *Manager, cfg *config.Config) *configured {
	c := &configured{m: m, file: "the configuration", list: cfg.Drives, ids: map[string]fsapi.DriveID{}, failed: map[string]error{}}
	if cfg.File != "" {
		c.file = "the configuration file " + cfg.File
	}
	return c
}

// apply adds the drives that are new in the configuration, and applies what was changed there.
// none: the store has no drives yet, so that a drive that cannot be added is an error. Otherwise
// only errors of the metadata are returned.
func (c *configured) apply(ctx context.Context, none bool) error {
	known, err := c.records(ctx)
	if err != nil {
		return err
	}
	for _, d := range c.list {
		if err := c.applyOne(ctx, d, known, none); err != nil {
			return err
		}
	}
	if len(c.list) == 0 {
		return nil // a start without the file says nothing of what is in it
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

func (c *configured) records(ctx context.Context) (map[string]ConfigRecord, error) {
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

func (c *configured) put(ctx context.Context, name string, r ConfigRecord) error {
	r.Form = entryForm
	return c.m.o.Meta.PutSettingJSON(ctx, entrySetting+name, &r)
}

// applyOne is apply for one [[drive]].
func (c *configured) applyOne(ctx context.Context, d config.Drive, known map[string]ConfigRecord, none bool) error {
	log, now := c.m.n.Log, configuredEntry(d)
	was, seen := known[d.Name]
	id := c.m.Table.ByName(d.Name)
	if old, err := fsapi.ParseDriveID(was.Drive); id == 0 && seen && err == nil && c.m.Table.Recorded(old) {
		id = old
	}
	if id == 0 && was.Removed != nil && was.Last.Path == now.Path {
		log.Warn("a drive that was removed is still in "+c.file+": delete its [[drive]] there; to have it again, use 'strake drive add'",
			"drive", d.Name, "path", d.Path, "removed", was.Removed.Format(time.DateOnly))
		return nil
	}
	if id == 0 {
		var err error
		if id, err = c.add(ctx, d, known); err != nil {
			if none {
				return fsapi.Errorf(fsapi.KindOf(err), "[[drive]] %s: %w", d.Name, err)
			}
			log.Error("a drive of "+c.file+" cannot be added; trying again", "drive", d.Name, "path", d.Path, "err", err)
			c.fail(d.Name, err)
			return nil
		}
		seen = false
	} else {
		now = c.merge(ctx, id, d, was.Last, seen)
	}
	c.mu.Lock()
	c.ids[d.Name] = id
	c.mu.Unlock()
	next := ConfigRecord{Form: entryForm, Drive: id.String(), Last: now}
	if seen && next == was {
		return nil
	}
	return c.put(ctx, d.Name, next)
}

// add adds a new [[drive]], unless it is recorded under another name.
func (c *configured) add(ctx context.Context, d config.Drive, known map[string]ConfigRecord) (fsapi.DriveID, error) {
	rec, err := c.m.plan(ctx, driveOf(d))
	if !errors.Is(err, fsapi.Exist) || !c.m.Table.Recorded(rec.ID) {
		if err != nil {
			return 0, err
		}
		return c.m.Add(ctx, driveOf(d))
	}
	old := c.m.Table.Label(rec.ID)
	for name, was := range known {
		// It was called so in the file, and is not any more.
		if was.Drive == rec.ID.String() && !slices.ContainsFunc(c.list, func(o config.Drive) bool { return o.Name == name || o.Name == old }) {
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

// merge applies what was changed in the file since the last start, and logs what else differs. It
// returns the entry to record: the old one if a change failed, so that it is tried again.
func (c *configured) merge(ctx context.Context, id fsapi.DriveID, d config.Drive, was configEntry, seen bool) configEntry {
	rec, _ := c.m.Table.Record(id)
	file, has := configuredEntry(d), recordedEntry(&rec)
	next := file
	req, differ := compare(file, was, has, seen)
	if req != (api.DriveSet{}) {
		if req.Domain != nil && *req.Domain == "" {
			req.Domain = &rec.Name
		}
		req.Name = rec.Name
		if err := c.m.Change(ctx, id, req); err != nil {
			next = was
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

// compare returns the changes to apply from the file, and as KEY=VALUE the settings that commands
// have changed since.
func compare(file, was, has configEntry, seen bool) (req api.DriveSet, differ []string) {
	c := comparison{seen: seen}
	differs(&c, "path", file.Path, was.Path, has.Path, &req.Path)
	differs(&c, "tier", file.Tier, was.Tier, has.Tier, &req.Tier)
	differs(&c, "domain", file.Domain, was.Domain, has.Domain, &req.Domain)
	differs(&c, "reserve", file.Reserve, was.Reserve, has.Reserve, &req.ReserveBytes)
	differs(&c, "quota", file.Quota, was.Quota, has.Quota, &req.Quota)
	differs(&c, "rate", file.Rate, was.Rate, has.Rate, &req.Rate)
	differs(&c, "rate_schedule", file.RateSchedule, was.RateSchedule, has.RateSchedule, &req.RateSchedule)
	differs(&c, "calls", file.Calls, was.Calls, has.Calls, &req.Calls)
	differs(&c, "deadline", file.Deadline, was.Deadline, has.Deadline, &req.Deadline)
	differs(&c, "spindown", file.Spindown, was.Spindown, has.Spindown, &req.Spindown)
	differs(&c, "cache", file.Cache, was.Cache, has.Cache, &req.Cache)
	return req, c.differ
}

type comparison struct {
	seen   bool // an earlier start has recorded this [[drive]]
	differ []string
}

// differs compares one setting.
func differs[T comparable](c *comparison, key string, file, was, has T, set **T) {
	switch {
	case file == has:
	case c.seen && file != was:
		*set = &file
	default:
		text := fmt.Sprint(has)
		if n, ok := any(has).(int64); ok { // all of these are bytes
			text = config.Size(n).String()
		}
		c.differ = append(c.differ, key+"="+text)
	}
}

// fail notes that a [[drive]] could not be added.
func (c *configured) fail(name string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failed[name] = err
	c.retryAt = c.m.n.Clock.Now().Add(configRetryInterval)
}

// configRetryInterval is the pause before a [[drive]] that could not be added is tried again.
const configRetryInterval = time.Minute

// retry tries again to add each [[drive]] that failed: its disk or network may be back.
func (c *configured) retry(ctx context.Context) {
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
	}
	if err != nil && ctx.Err() == nil {
		c.m.n.Log.Error("the drives of "+c.file+" cannot be added", "err", err)
	}
}

// Problems reports each bucket that keeps deleted objects, and each [[drive]] that could not be added.
func (m *Manager) Problems() []problem.Problem {
	out, _ := m.Table.Disks.Problems()
	out = slices.Concat(out, m.Table.Versioning.problems(), m.Table.Speeds.problems(), m.Table.Sharing.problems())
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
func (c *configured) remove(ctx context.Context, id fsapi.DriveID) error {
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
func (c *configured) moved(ctx context.Context, id, to fsapi.DriveID) error {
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

// note tells the user what to change in the configuration after a command has changed a drive; "":
// nothing. gone: the drive was removed.
func (c *configured) note(id fsapi.DriveID, gone bool) string {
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
		_, differ := compare(configuredEntry(d), configEntry{}, recordedEntry(&rec), false)
		if d.Name != rec.Name {
			differ = append(differ, "name="+rec.Name)
		}
		if len(differ) > 0 {
			return fmt.Sprintf("%s differs for [[drive]] %q, and the command takes precedence: change it there, too (%s)", c.file, d.Name, strings.Join(differ, " "))
		}
	}
	return ""
}

// ConfigNote tells the user what to change in the configuration after a command has changed a
// drive; "": nothing.
func (m *Manager) ConfigNote(id fsapi.DriveID) string { return m.entries.note(id, false) }

// ConfigRecords returns what the metadata knows of each [[drive]], by its name in the configuration.
func (m *Manager) ConfigRecords(ctx context.Context) (map[string]ConfigRecord, error) {
	return m.entries.records(ctx)
}
