package notice

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/problem"
)

// Limits of a Log.
const (
	defaultKeep = 1000
	// mergeWindow is how soon an event must repeat, or a problem return, to be merged into its earlier notice.
	mergeWindow = 10 * time.Minute
	// maxMergeWindow limits how long repeated events share a notice, and how far reopenWindow grows.
	maxMergeWindow = 24 * time.Hour
	// maxText limits a notice's text and its advice, in bytes each, because they may quote long errors.
	maxText = 2000
)

// Options configure a Log.
type Options struct {
	FS    osfs.FS
	Path  string // of the file; "" keeps the log in memory only
	Node  string // this node's name, since another node may have written the file; "" outside a cluster
	Clock clock.Clock
	Log   *slog.Logger
	Keep  int // maximum number of notices, 1000 by default; active problems are never dropped
}

// Log holds the notices of a server. Changes stay in memory until Save. It is safe for concurrent use.
type Log struct {
	o      Options
	killed bool

	saving sync.Mutex // one Save at a time, taken before mu

	mu      sync.Mutex
	last    uint64               // the newest id; guarded by mu
	list    []*Notice            // the oldest first; guarded by mu
	since   map[string]time.Time // when each receiver was added; guarded by mu
	changed bool                 // since the last Save; guarded by mu
	failing bool                 // the last Save failed; guarded by mu
}

// file is the stored form of a Log.
type file struct {
	Form      int                  `json:"form"`           // 1
	Running   bool                 `json:"running"`        // a server has it open, or was killed
	Node      string               `json:"node,omitempty"` // of that server
	Last      uint64               `json:"last"`           // id
	Receivers map[string]time.Time `json:"receivers,omitempty"`
	Notices   []*Notice            `json:"notices"`
}

const formatVersion = 1

// Open loads the log, or starts an empty one. It logs errors instead of failing, because a server must start
// even on a full disk.
func Open(o Options) *Log {
	o.Keep = cmp.Or(o.Keep, defaultKeep)
	l := &Log{o: o, changed: true}
	if o.Path == "" {
		return l
	}
	text, err := readFile(o.FS, o.Path)
	var f file
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		o.Log.Warn("cannot read the notice log", "file", o.Path, "err", err)
	case json.Unmarshal(text, &f) != nil || f.Form != formatVersion:
		if err := osfs.Rename(o.FS, o.Path, o.Path+".bad"); err != nil {
			o.Log.Warn("cannot decode the notice log", "file", o.Path, "err", err)
		} else {
			o.Log.Warn("cannot decode the notice log; it was moved aside", "file", o.Path+".bad")
		}
	default:
		l.killed = f.Running && (f.Node == "" || f.Node == o.Node)
		l.last, l.since = f.Last, f.Receivers
		l.list = slices.DeleteFunc(f.Notices, func(n *Notice) bool { return n == nil })
	}
	_ = l.Save() // Save logs a failure, and the next call retries
	return l
}

func readFile(fsys osfs.FS, path string) ([]byte, error) {
	f, err := fsys.OpenFile(path, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(f)
	return text, errors.Join(err, f.Close())
}

// Killed reports whether this node's previous process exited without closing the log.
func (l *Log) Killed() bool { return l.killed }

// Save writes the log if it has changed. Only the first of consecutive failures is logged, and the log remains
// usable in memory.
func (l *Log) Save() error { return l.save(true) }

// Close saves the log and records a clean shutdown.
func (l *Log) Close() error {
	l.mu.Lock()
	l.changed = true
	l.mu.Unlock()
	return l.save(false)
}

func (l *Log) save(running bool) error {
	l.saving.Lock()
	defer l.saving.Unlock()
	l.mu.Lock()
	if !l.changed || l.o.Path == "" {
		l.mu.Unlock()
		return nil
	}
	text, err := json.Marshal(&file{Form: formatVersion, Running: running, Node: l.o.Node, Last: l.last, Receivers: l.since, Notices: l.list})
	l.changed = false
	l.mu.Unlock()
	if err == nil {
		err = osfs.ReplaceFile(l.o.FS, l.o.Path, text, 0o600)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		l.changed = true
		if !l.failing {
			l.o.Log.Warn("cannot save the notice log; retrying", "file", l.o.Path, "err", err)
		}
	}
	l.failing = err != nil
	return fsapi.Wrap(fsapi.IO, err, "save the notice log")
}

// Add records a one-time event. If many is not nil, events that repeat within mergeWindow share one notice for
// up to a day, and many returns its text for a given count. Receivers are alerted only once per notice.
func (l *Log) Add(f problem.Fact, many func(times int) string) {
	now := l.o.Clock.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.changed = true
	if old := l.find(&f, false); many != nil && old != nil && age(now, old.Began()) < mergeWindow && age(now, old.Time) < maxMergeWindow {
		old.Times++
		old.Again = now
		old.Text = clip(many(old.Times))
		return
	}
	l.add(f, false, now)
}

// SetActive replaces the set of active problems. An open notice that is not among facts ends, unless its kind
// is listed in unknown because it could not be checked. An entry of unknown that ends in "_" is a prefix.
func (l *Log) SetActive(facts []problem.Fact, unknown ...string) {
	now := l.o.Clock.Now()
	facts = mergeDuplicates(facts)
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, n := range l.list {
		covers := func(kind string) bool {
			return kind == n.Kind || strings.HasSuffix(kind, "_") && strings.HasPrefix(n.Kind, kind)
		}
		same := func(f problem.Fact) bool { return f.SameAs(&n.Fact) }
		if n.Open() && !slices.ContainsFunc(unknown, covers) && !slices.ContainsFunc(facts, same) {
			n.Ended, l.changed = now, true
		}
	}
	for i := range facts {
		l.activate(&facts[i], now)
	}
}

// activate opens, reopens or updates the notice for f. REQUIRES: mu held.
func (l *Log) activate(f *problem.Fact, now time.Time) {
	n := l.find(f, true)
	if n == nil || !n.Open() && now.Sub(n.Ended) >= n.reopenWindow() {
		l.changed = true
		l.add(*f, true, now)
		return
	}
	if !n.Open() {
		n.Ended, n.Detached, l.changed = time.Time{}, time.Time{}, true
		n.Again = now
		n.Times++
	} else if n.Outage.Follows() && !f.Outage.Follows() {
		n.Detached = now
	}
	f.Text, f.Todo = clip(f.Text), clip(f.Todo)
	if n.Fact != *f {
		n.Fact, l.changed = *f, true
	}
}

// reopenWindow returns how long after its end the notice is reused if the problem returns. It doubles with
// each recurrence, so that a flapping problem stays one notice.
func (n *Notice) reopenWindow() time.Duration {
	return min(mergeWindow<<min(n.Times-1, 10), maxMergeWindow)
}

// mergeDuplicates keeps the first fact of each kind and subject, with the highest level and the number of the
// others.
func mergeDuplicates(facts []problem.Fact) (list []problem.Fact) {
	var more []int
	for _, f := range facts {
		i := slices.IndexFunc(list, func(o problem.Fact) bool { return o.SameAs(&f) })
		if i < 0 {
			list, more = append(list, f), append(more, 0)
			continue
		}
		more[i]++
		if !list[i].Level.AtLeast(f.Level) {
			list[i].Level = f.Level
		}
	}
	for i, n := range more {
		if n > 0 {
			list[i].Text += fmt.Sprintf(" There are %d more like this.", n)
		}
	}
	return list
}

// find returns the newest notice with the kind and subject of f, or nil. REQUIRES: mu held.
func (l *Log) find(f *problem.Fact, lasts bool) *Notice {
	for _, n := range slices.Backward(l.list) {
		if n.Lasts == lasts && n.SameAs(f) {
			return n
		}
	}
	return nil
}

// add appends a notice, and drops the oldest closed ones beyond Options.Keep. REQUIRES: mu held.
func (l *Log) add(f problem.Fact, lasts bool, now time.Time) {
	f.Text, f.Todo = clip(f.Text), clip(f.Todo)
	l.last++
	l.list = append(l.list, &Notice{ID: l.last, Time: now, Fact: f, Lasts: lasts, Times: 1})
	for surplus := len(l.list) - l.o.Keep; surplus > 0; surplus-- {
		i := slices.IndexFunc(l.list, func(n *Notice) bool { return !n.Open() })
		if i < 0 {
			break
		}
		l.list = slices.Delete(l.list, i, i+1)
	}
}

// clip escapes control characters and limits the length. The text may contain names that users chose, and is
// shown in mail and terminals.
func clip(text string) string { return truncate(inert.Line(text), maxText) }

// truncate shortens text to at most limit bytes, including an ellipsis, without splitting a character.
func truncate(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	cut := 0
	for i := range text {
		if i > limit-len("…") {
			break
		}
		cut = i
	}
	return text[:cut] + "…"
}

// Filter chooses notices.
type Filter struct {
	Since time.Time // those that began or ended after it; zero: all
	Open  bool      // only active problems
	Limit int       // maximum number; 0: all
}

// List returns copies of the notices that match f, ordered by their latest occurrence, newest first.
func (l *Log) List(f Filter) (list []Notice) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, n := range slices.Backward(l.list) {
		if f.Open && !n.Open() || !n.Began().After(f.Since) && !n.Ended.After(f.Since) {
			continue
		}
		c := *n
		c.Delivered = maps.Clone(n.Delivered)
		list = append(list, c)
	}
	slices.SortStableFunc(list, func(a, b Notice) int { return b.Began().Compare(a.Began()) })
	if f.Limit > 0 && len(list) > f.Limit {
		list = list[:f.Limit]
	}
	return list
}
