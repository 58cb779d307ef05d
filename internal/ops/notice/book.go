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

// Bounds of a book.
const (
	defaultKeep = 1000
	// soon is how long after its end something is the same notice when it comes back, and
	// how long after it happened something is the same when it happens again.
	soon = 10 * time.Minute
	// aDay is the most that either grows to.
	aDay = 24 * time.Hour
	// maxText bounds a text or what is to be done, in bytes: errors may be long.
	maxText = 2000
)

// Options are those of a Book.
type Options struct {
	FS    osfs.FS
	Path  string // of the file; "": there is none
	Node  string // this one in its cluster, whose other nodes may have written the file; "": there is none
	Clock clock.Clock
	Log   *slog.Logger
	Keep  int // most notices; 0: 1000. What is so now is kept beyond that
}

// Book is the notices of a server. Its file is written by Save. Safe for concurrent use.
type Book struct {
	o      Options
	killed bool

	saving sync.Mutex // one Save at a time, taken before mu

	mu      sync.Mutex
	last    uint64               // the newest id; guarded by mu
	list    []*Notice            // the oldest first; guarded by mu
	since   map[string]time.Time // when each receiver was first there; guarded by mu
	changed bool                 // since the last Save; guarded by mu
	failing bool                 // the last Save failed; guarded by mu
}

// file is what is on disk.
type file struct {
	Form      int                  `json:"form"`           // 1
	Running   bool                 `json:"running"`        // a server has it open, or was killed
	Node      string               `json:"node,omitempty"` // of that server
	Last      uint64               `json:"last"`           // id
	Receivers map[string]time.Time `json:"receivers,omitempty"`
	Notices   []*Notice            `json:"notices"`
}

const fileForm = 1

// Open reads a book, or begins one. Nothing keeps it from that: a server must start with a
// full disk, too. What is wrong is logged.
func Open(o Options) *Book {
	o.Keep = cmp.Or(o.Keep, defaultKeep)
	b := &Book{o: o, changed: true}
	if o.Path == "" {
		return b
	}
	text, err := readFile(o.FS, o.Path)
	var f file
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		o.Log.Warn("cannot read the notice log", "file", o.Path, "err", err)
	case json.Unmarshal(text, &f) != nil || f.Form != fileForm:
		if err := osfs.Rename(o.FS, o.Path, o.Path+".bad"); err != nil {
			o.Log.Warn("cannot decode the notice log", "file", o.Path, "err", err)
		} else {
			o.Log.Warn("cannot decode the notice log; it was moved aside", "file", o.Path+".bad")
		}
	default:
		b.killed, b.last, b.since = f.Running && (f.Node == "" || f.Node == o.Node), f.Last, f.Receivers
		b.list = slices.DeleteFunc(f.Notices, func(n *Notice) bool { return n == nil })
	}
	_ = b.Save() // which logs it, and is tried again
	return b
}

func readFile(fsys osfs.FS, path string) ([]byte, error) {
	f, err := fsys.OpenFile(path, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(f)
	return text, errors.Join(err, f.Close())
}

// Killed reports whether the process that had the book before did not close it.
func (b *Book) Killed() bool { return b.killed }

// Save writes what has changed. That it fails is logged once; the book goes on in memory.
func (b *Book) Save() error { return b.save(true) }

// Close is the last Save, of a server that ends in order.
func (b *Book) Close() error {
	b.mu.Lock()
	b.changed = true
	b.mu.Unlock()
	return b.save(false)
}

func (b *Book) save(running bool) error {
	b.saving.Lock()
	defer b.saving.Unlock()
	b.mu.Lock()
	if !b.changed || b.o.Path == "" {
		b.mu.Unlock()
		return nil
	}
	text, err := json.Marshal(&file{Form: fileForm, Running: running, Node: b.o.Node, Last: b.last, Receivers: b.since, Notices: b.list})
	b.changed = false
	b.mu.Unlock()
	if err == nil {
		err = osfs.ReplaceFile(b.o.FS, b.o.Path, text, 0o600)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if err != nil {
		b.changed = true
		if !b.failing {
			b.o.Log.Warn("cannot save the notice log; retrying", "file", b.o.Path, "err", err)
		}
	}
	b.failing = err != nil
	return fsapi.Wrap(fsapi.IO, err, "save the notice log")
}

// Add notes that something happened. many, where it is not nil, says what Text is when it
// happened so many times, each soon after the other: that is one notice for up to a day, and
// who was told of the first time is not told of each.
func (b *Book) Add(f problem.Fact, many func(times int) string) {
	now := b.o.Clock.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.changed = true
	if old := b.find(&f, false); many != nil && old != nil && age(now, old.Began()) < soon && age(now, old.Time) < aDay {
		old.Times++
		old.Again = now
		old.Text = clip(many(old.Times))
		return
	}
	b.add(f, false, now)
}

// Hold says all that is so now and lasts. What was so before and is not among facts is
// over, but for the kinds of which nothing is known now. Of several facts about one thing the
// first is kept, with how many there are. An unknown kind that ends in "_" is a prefix.
func (b *Book) Hold(facts []problem.Fact, unknown ...string) {
	now := b.o.Clock.Now()
	facts = single(facts)
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, n := range b.list {
		covers := func(kind string) bool {
			return kind == n.Kind || strings.HasSuffix(kind, "_") && strings.HasPrefix(n.Kind, kind)
		}
		if n.Open() && !slices.ContainsFunc(unknown, covers) && !slices.ContainsFunc(facts, func(f problem.Fact) bool { return f.SameAs(&n.Fact) }) {
			n.Ended, b.changed = now, true
		}
	}
	for i := range facts {
		b.hold(&facts[i], now)
	}
}

// hold notes one fact. REQUIRES: mu held.
func (b *Book) hold(f *problem.Fact, now time.Time) {
	n := b.find(f, true)
	if n == nil || !n.Open() && now.Sub(n.Ended) >= n.patience() {
		b.changed = true
		b.add(*f, true, now)
		return
	}
	if !n.Open() {
		n.Ended, b.changed = time.Time{}, true
		n.Again = now
		n.Times++
	}
	f.Text, f.Todo = clip(f.Text), clip(f.Todo)
	if n.Fact != *f {
		n.Fact, b.changed = *f, true
	}
}

// patience is how long after its end something is still the same notice: ever longer for
// what comes and goes.
func (n *Notice) patience() time.Duration { return min(soon<<min(n.Times-1, 10), aDay) }

// single has one fact for each thing.
func single(facts []problem.Fact) (list []problem.Fact) {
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

// find is the newest notice about what a fact is about, or nil. REQUIRES: mu held.
func (b *Book) find(f *problem.Fact, lasts bool) *Notice {
	for _, n := range slices.Backward(b.list) {
		if n.Lasts == lasts && n.SameAs(f) {
			return n
		}
	}
	return nil
}

// add makes a notice, and forgets the oldest. REQUIRES: mu held.
func (b *Book) add(f problem.Fact, lasts bool, now time.Time) {
	f.Text, f.Todo = clip(f.Text), clip(f.Todo)
	b.last++
	b.list = append(b.list, &Notice{ID: b.last, Time: now, Fact: f, Lasts: lasts, Times: 1})
	for surplus := len(b.list) - b.o.Keep; surplus > 0; surplus-- {
		i := slices.IndexFunc(b.list, func(n *Notice) bool { return !n.Open() })
		if i < 0 {
			break
		}
		b.list = slices.Delete(b.list, i, i+1)
	}
}

// clip makes a text one bounded line. It may have names in it, and goes into mail and terminals.
func clip(text string) string { return short(inert.Line(text), maxText) }

// short is a text of at most so many bytes, whole UTF-8.
func short(text string, most int) string {
	if len(text) <= most {
		return text
	}
	cut := 0
	for i := range text {
		if i > most-len("…") {
			break
		}
		cut = i
	}
	return text[:cut] + "…"
}

// Filter chooses notices.
type Filter struct {
	Since time.Time // those that began or ended after it; zero: all
	Open  bool      // only what is so now
	Limit int       // most; 0: all
}

// List is the notices that f chooses, the newest first. What came back began then.
func (b *Book) List(f Filter) (list []Notice) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, n := range slices.Backward(b.list) {
		if f.Open && !n.Open() || !n.Began().After(f.Since) && !n.Ended.After(f.Since) {
			continue
		}
		c := *n
		c.Told = maps.Clone(n.Told)
		list = append(list, c)
	}
	slices.SortStableFunc(list, func(a, b Notice) int { return b.Began().Compare(a.Began()) })
	if f.Limit > 0 && len(list) > f.Limit {
		list = list[:f.Limit]
	}
	return list
}
