package drives

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/drive/limit"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
)

// MainDrive is the name of the drive inside the data directory.
const MainDrive = "main"

// Table holds all recorded drives: their settings, health and capacity. It opens and changes none;
// Manager does. Safe for concurrent use.
type Table struct {
	Set        *blob.DriveSet // the open drives
	Guard      *Guard
	Closing    *CloseProbe
	Versioning *Versioning
	Disks      Disks
	Speeds     *Speeds
	Sharing    *Sharing

	n     *datadir.Node
	o     *Options
	tally *redundancy.Tally // nil until Manager.Attach

	awaited chan struct{} // holds a token after ProbeSoon

	mu            sync.Mutex // guards the fields up to arrivals
	recs          map[fsapi.DriveID]meta.DriveRecord
	errs          map[fsapi.DriveID]error                // why a drive is not open
	refused       map[fsapi.DriveID]Refusal              // drives that are not opened at every health check
	watched       map[fsapi.DriveID]*watch.Drive         // the health of open drives
	lines         map[fsapi.DriveID]*limit.Line          // the bandwidth of open drives
	capacities    map[fsapi.DriveID]*capacity            // the capacity of open drives
	opening       map[fsapi.DriveID]meta.DriveRecord     // attempts to open that have not returned
	next          time.Time                              // of the next health check
	unclean       map[fsapi.DriveID]drive.CrashTracker   // not detached cleanly, and no verify job yet
	retaken       map[fsapi.DriveID]identity.Incarnation // the marks of drives that were taken over
	creationNotes map[fsapi.DriveID]string               // see Entry.CreationNote
	closing       bool                                   // the store is closing: no drive may be opened
	arrivals      arrivals

	queries       context.Context // of capacity queries, which may hang
	cancelQueries context.CancelFunc
	querying      sync.WaitGroup // capacity queries in flight
}

func newTable(o *Options) *Table {
	t := &Table{
		n: o.Node, o: o, Set: blob.NewDriveSet(), awaited: make(chan struct{}, 1),
		recs: map[fsapi.DriveID]meta.DriveRecord{}, errs: map[fsapi.DriveID]error{}, refused: map[fsapi.DriveID]Refusal{},
		watched: map[fsapi.DriveID]*watch.Drive{}, capacities: map[fsapi.DriveID]*capacity{}, opening: map[fsapi.DriveID]meta.DriveRecord{},
		unclean: map[fsapi.DriveID]drive.CrashTracker{}, retaken: map[fsapi.DriveID]identity.Incarnation{}, creationNotes: map[fsapi.DriveID]string{},
		lines: map[fsapi.DriveID]*limit.Line{},
	}
	t.Versioning = &Versioning{t: t, states: map[fsapi.DriveID]versioningState{}}
	t.Disks = Disks{t}
	t.Speeds = &Speeds{t: t, wake: make(chan struct{}, 1), suspects: map[fsapi.DriveID]*suspect{}, cleared: map[fsapi.DriveID]time.Time{}}
	t.Closing = &CloseProbe{n: o.Node, t: t, unresponsive: map[fsapi.DriveID]bool{}}
	return t
}

// Entry is a snapshot of the table's state for one drive.
type Entry struct {
	meta.DriveRecord
	Err          error        // why it is not open
	Watch        *watch.Drive // its health and call statistics; nil: it is not open
	Readable     bool         // it is open and responds, and its state allows reads
	Disk         string       // the bucket or the group of disks (drive.DiskGroups) that it is on; "" unless it is open
	UnknownDisks bool         // its disks cannot be determined, and nobody has named its failure domain
	Image        bool         // as in device.Place.Image
	FS, Mount    string       // its file system, and where that is mounted; "" unless it is open
	Share        string       // the NAS share that it is on; "" unless it is open
	CreationNote string       // a note for the user, if this process created its directory
}

// List returns all drives, sorted by name.
func (t *Table) List() []Entry {
	t.mu.Lock()
	defer t.mu.Unlock()
	list := make([]Entry, 0, len(t.recs))
	for id := range t.recs {
		list = append(list, t.entryLocked(id))
	}
	slices.SortFunc(list, func(a, b Entry) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// Get returns one drive. The record is zero if there is no such drive.
func (t *Table) Get(id fsapi.DriveID) Entry {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.entryLocked(id)
}

func (t *Table) entryLocked(id fsapi.DriveID) Entry {
	e := Entry{DriveRecord: t.recs[id], Err: t.errs[id], Watch: t.watched[id], Readable: t.readableLocked(id), CreationNote: t.creationNotes[id]}
	if r := t.capacities[id]; r != nil {
		e.Disk, e.FS, e.Mount, e.Share = r.diskGroup(t.Set), r.device, r.mount, r.share
		e.Image, e.UnknownDisks = r.image, r.unknown && (e.Domain == "" || e.Domain == e.Name)
	}
	return e
}

// Record returns the record of a drive, and whether there is one.
func (t *Table) Record(id fsapi.DriveID) (meta.DriveRecord, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	rec, ok := t.recs[id]
	return rec, ok
}

// forget takes a drive that is not open off the table.
func (t *Table) forget(id fsapi.DriveID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	forgetLocked(t, id)
}

func forgetLocked(t *Table, id fsapi.DriveID) {
	delete(t.recs, id)
	delete(t.errs, id)
	delete(t.refused, id)
	delete(t.watched, id)
	delete(t.lines, id)
	delete(t.Versioning.states, id)
	delete(t.capacities, id)
	delete(t.unclean, id)
	t.Guard.tracker.Remove(id)
}

// ByName returns the id of the drive with a name; 0: there is none.
func (t *Table) ByName(name string) fsapi.DriveID {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, r := range t.recs {
		if r.Name == name {
			return id
		}
	}
	return 0
}

// Recorded reports whether there is a record of a drive.
func (t *Table) Recorded(id fsapi.DriveID) bool {
	_, ok := t.Record(id)
	return ok
}

// Label is a drive's name, or its id where it has none.
func (t *Table) Label(id fsapi.DriveID) string {
	if r, ok := t.Record(id); ok {
		return r.Name
	}
	return id.String()
}

// notOpen names the drives of a tier that should accept data but could not be opened.
func (t *Table) notOpen(tier string) (names []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id := range t.errs {
		if rec := t.recs[id]; rec.Tier == tier && t.Wanted(rec).Writable() {
			names = append(names, rec.Name)
		}
	}
	slices.Sort(names)
	return names
}

// Kind is the kind of a drive, "" where it is not known.
func (t *Table) Kind(id fsapi.DriveID) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.recs[id].Kind
}

// OpenError returns the reason that a drive is not open; nil if it is.
func (t *Table) OpenError(id fsapi.DriveID) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.errs[id]
}

// Wanted is the state that an administrator has set for a drive, combined with the admin state of
// its node. A preserved drive is read-only. It does not lock the table.
func (t *Table) Wanted(rec meta.DriveRecord) drive.State {
	st := WantedState(rec)
	switch t.o.Nodes.AdminState(&rec) {
	case drive.ReadOnly:
		if st == drive.Online {
			return drive.ReadOnly
		}
	case drive.Draining:
		if st == drive.Online || st == drive.ReadOnly {
			return drive.Draining
		}
	}
	if st == drive.Online && t.Guard.Preserved(rec.ID) {
		return drive.ReadOnly
	}
	return st
}

// Buckets returns the bucket drives that are not being removed.
func (t *Table) Buckets() (list []meta.DriveRecord) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, rec := range t.recs {
		if rec.Kind == KindBucket && !WantedState(rec).Leaving() {
			list = append(list, rec)
		}
	}
	return list
}

// records returns the records of all drives, in no order.
func (t *Table) records() []meta.DriveRecord {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Values(t.recs))
}

// KindNode is the kind of drives that other nodes serve. Such a drive is added automatically, with
// the settings that its [[drive]] has then; 'strake drive set' changes them later. One that a
// command removed stays removed until a command adds it.
const KindNode = "node"

// IsURL reports whether a place is a bucket's URL and not a path.
func IsURL(where string) bool { return strings.Contains(where, "://") }

// KindBucket is the kind of drives in an object store.
const KindBucket = "bucket"

// UnknownCapacity stands for the free space, in bytes, of drives that have not reported yet.
const UnknownCapacity = 1 << 60

// KindDir is the kind of drives in a directory.
const KindDir = "dir"
