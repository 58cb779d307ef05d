// Package mounttab is the list of a server's mounts in its data directory, from which the next server continues or restores
// them, and in which the plugins find them. It must not know how a volume is mounted.
package mounttab

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/host"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/door/fuse/keeper"
)

// Request describes a mount to make.
type Request struct {
	Volume     string `json:"volume"` // "" is the default one
	Dir        string `json:"dir"`    // created if missing
	AllowOther bool   `json:"allow_other"`
	Options    string `json:"options"` // in the syntax of mount(8)
}

// Record tells the next process of a mount. It holds until the machine reboots.
type Record struct {
	Request        // Dir is absolute
	ID      string `json:"id"`     // localmount.Restartable.ID
	At      string `json:"at"`     // Dir without symlinks
	Source  string `json:"source"` // as in the mount table
	Boot    string `json:"boot"`
	// Configured says that it is the mount of the configuration, and Session that it uses a session, as a node's mounts do.
	Configured bool `json:"configured,omitempty"`
	Session    bool `json:"session,omitempty"`
	// Ended says that a server has run without the mount, so no later one may continue it.
	Ended bool `json:"ended,omitempty"`
	// Until is the host.Uptime up to which a start mounts it again, after a stop has ended it.
	Until time.Duration `json:"until,omitempty"`
}

// Device returns the mount's device number, as in the mount table.
func (r *Record) Device() string {
	device, _, _ := strings.Cut(r.ID, "/")
	return device
}

// IsAttached reports whether the recorded mount is at its directory, whether or not a process serves it.
func (r *Record) IsAttached() bool {
	m, ok := mountinfo.At(mountinfo.Table("self"), r.At)
	return ok && m.Dev == r.Device() && m.Strake()
}

// IsWanted reports whether a start should bring the mount back. It should not if somebody has unmounted it.
func (r *Record) IsWanted() bool { return r.IsAttached() || host.Uptime() < r.Until }

// HasBinds reports whether the recorded mount, which must still exist, is also visible elsewhere, as in a container.
func (r *Record) HasBinds() bool { return len(mountinfo.Binds(r.Device(), r.At)) > 0 }

// deadBinds returns the bind mounts of the recorded mount, as in containers, once that has ended.
func (r *Record) deadBinds() []mountinfo.Bind {
	if keeper.IsKept(r.Device()) { // by now it is another mount's number
		return nil
	}
	return slices.DeleteFunc(mountinfo.Binds(r.Device(), r.At), func(b mountinfo.Bind) bool { return !b.Strake() || b.Source != r.Source })
}

// Records is the directory of a server's records. They are not synced, since they mean nothing after a power cut.
type Records string

// In returns the records in a data directory.
func In(dataDir string) Records { return Records(filepath.Join(dataDir, "run", "mounts")) }

func (d Records) path(r *Record) string {
	sum := sha256.Sum256([]byte(r.Dir + "\x00" + r.ID))
	return filepath.Join(string(d), fmt.Sprintf("%x.json", sum[:8]))
}

// List returns the records of this boot, by directory.
func (d Records) List() []Record { return d.read(func(string) {}) }

// CloseInherited is keeper.CloseInherited for all recorded mounts.
func (d Records) CloseInherited() {
	for _, r := range d.List() {
		keeper.CloseInherited(r.Device())
	}
}

// Load is List for the server, and removes all other files.
func (d Records) Load() []Record {
	return d.read(func(name string) { _ = os.Remove(name) }) // the next start tries again
}

func (d Records) read(invalid func(name string)) (list []Record) {
	entries, _ := os.ReadDir(string(d)) // it is missing if nothing was ever mounted
	for _, e := range entries {
		name := filepath.Join(string(d), e.Name())
		var r Record
		if b, err := os.ReadFile(name); err == nil && json.Unmarshal(b, &r) == nil && r.Boot == host.BootID() && name == d.path(&r) {
			list = append(list, r)
		} else {
			invalid(name)
		}
	}
	slices.SortFunc(list, func(a, b Record) int { return strings.Compare(a.Dir, b.Dir) }) // a mount may lie within another
	return list
}

// Save writes the record of a mount, and fills in Boot, At and Source.
func (d Records) Save(r *Record) error {
	if r.Boot, r.At = host.BootID(), mountinfo.Resolve(mountinfo.Table("self"), r.Dir); r.IsAttached() {
		m, _ := mountinfo.At(mountinfo.Table("self"), r.At)
		r.Source = m.Source
	}
	b, err := json.Marshal(r)
	if err == nil {
		err = os.MkdirAll(string(d), 0o700)
	}
	if err == nil {
		err = os.WriteFile(d.path(r)+".new", b, 0o600)
	}
	if err == nil {
		err = os.Rename(d.path(r)+".new", d.path(r))
	}
	return err
}

// Remove deletes a record, if it exists.
func (d Records) Remove(r *Record) { _ = os.Remove(d.path(r)) }

// End updates the record of a mount that a stop has ended. A start within the time remount mounts it again. The record
// also stays if containers still have the mount, so that the next server can report them.
func (d Records) End(r *Record, remount time.Duration) {
	switch {
	case remount > 0 && !r.Configured:
		r.Until = host.Uptime() + remount
	case len(r.deadBinds()) == 0:
		d.Remove(r)
		return
	}
	_ = d.Save(r) // the log of the stop says that the mount has ended
}

// Ended lists the mounts of earlier processes that could not be continued. Safe for concurrent use.
type Ended struct {
	mu   sync.Mutex
	list []Record // guarded by mu
}

// Add lists a mount, and removes its record unless containers still have the mount.
func (e *Ended) Add(d Records, r Record) {
	if r.Ended, r.Until = true, 0; len(r.deadBinds()) == 0 {
		d.Remove(&r)
		return
	}
	_ = d.Save(&r) // at worst a later start mounts it once more
	e.mu.Lock()
	defer e.mu.Unlock()
	e.list = append(e.list, r)
}

// Problems reports DeadBinds.
func (e *Ended) Problems() []problem.Problem { return DeadBindProblems(e.DeadBinds(), "") }

// DeadBindProblems converts the result of Ended.DeadBinds. prefix may name its node.
func DeadBindProblems(binds []string, prefix string) (out []problem.Problem) {
	for _, text := range binds {
		out = append(out, problem.New("mount_dead", problem.Warning, prefix+text, "%s%s", prefix, text).WithAdvice("Restart that container, or bind the directory again."))
	}
	return out
}

// DeadBinds describes the bind mounts that still show an ended mount.
func (e *Ended) DeadBinds() (found []string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.list = slices.DeleteFunc(e.list, func(r Record) bool {
		binds := r.deadBinds()
		for _, b := range binds {
			where := b.At
			if b.PID != "self" {
				where += " in the container of process " + b.PID
			}
			found = append(found, fmt.Sprintf("%s shows an earlier mount of %s, which has ended", where, r.Dir))
		}
		return len(binds) == 0 // its device number is free again
	})
	return found
}
