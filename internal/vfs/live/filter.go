package live

import (
	"context"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Filter says which calls somebody wants to see: those that match all that is set. What only
// calls of files have leaves out the others.
type Filter struct {
	Layers []Layer  // empty: all
	Ops    []string // empty: all
	// Path is a file or a directory with all in it, or, where it has *, ? or [, a pattern of
	// path.Match for the whole path or, without a slash, for the last name.
	Path   string
	Volume string
	User   string // uid, or name
	Client string // address, or program
	Door   string
	Drive  string
	Slower time.Duration
	Failed bool // only those
}

// Check refuses what matches nothing whatever happens.
func (f *Filter) Check() error {
	if _, err := path.Match(f.Path, ""); err != nil {
		return fsapi.Errorf(fsapi.Invalid, "path %q: a [ without its ]; write \\[ for the character", f.Path)
	}
	if f.Slower < 0 {
		return fsapi.Errorf(fsapi.Invalid, "slower than %v: want a time of 0 or more", f.Slower)
	}
	return nil
}

// ofFiles reports whether only calls of files can match.
func (f *Filter) ofFiles() bool {
	return f.Path != "" || f.Volume != "" || f.User != "" || f.Client != "" || f.Door != ""
}

// quick is what can be said before a call is described.
func (f *Filter) quick(c *Call) bool {
	door, _, _ := strings.Cut(c.Caller.Door, ":")
	switch {
	case len(f.Layers) > 0 && !slices.Contains(f.Layers, c.Layer),
		len(f.Ops) > 0 && !slices.Contains(f.Ops, c.Op),
		c.Took < f.Slower,
		f.Failed && !c.Failed(),
		c.Layer != File && f.ofFiles(),
		c.Layer == File && f.Drive != "",
		f.Drive != "" && f.Drive != c.Place,
		f.Door != "" && f.Door != door && f.Door != c.Caller.Door:
		return false
	}
	return true
}

// matches is what quick left open.
func (f *Filter) matches(e *Event) bool {
	switch {
	case f.Volume != "" && f.Volume != e.Volume,
		f.User != "" && f.User != e.User && (!e.Caller.HasUid || f.User != strconv.FormatUint(uint64(e.Caller.Uid), 10)),
		f.Client != "" && f.Client != e.Caller.Address && f.Client != e.Program:
		return false
	}
	return f.Path == "" || under(f.Path, e.Path) || e.To != "" && under(f.Path, e.To)
}

// under reports whether a path is what a pattern says, or below it.
func under(pattern, name string) bool {
	if strings.ContainsAny(pattern, `*?[\`) {
		if !strings.Contains(pattern, "/") {
			name = path.Base(name)
		}
		ok, _ := path.Match(pattern, name) // Check has seen the pattern
		return ok
	}
	pattern = "/" + strings.Trim(pattern, "/")
	return name == pattern || pattern == "/" && name != "" || strings.HasPrefix(name, pattern+"/")
}

// Event is a call as people see it. It shares nothing with the Call.
type Event struct {
	Call
	Volume   string
	Path, To string // in the volume, beginning with a slash; empty: none, or it was deleted
	Program  string
	User     string // who signed in, where the door knows a name
	Error    string // its kind, in words
	Bad      bool   // as Call.Failed
	Missed   int64  // events lost just before this one, as nobody took them in time
}

// Describe says of a call what only others know: Volume, Program and User.
type Describe func(ctx context.Context, c *Call, e *Event)

// maxWaiting is how many events a Feed keeps for a reader that is slow.
const maxWaiting = 4096

// Feed is the calls that match a filter, for one reader. Safe for concurrent use.
type Feed struct {
	hub      *Hub
	filter   Filter
	describe Describe
	events   chan Event
	missed   atomic.Int64 // since the last event that was kept
}

// NewFeed begins one, which the caller closes.
func NewFeed(hub *Hub, f Filter, d Describe) *Feed {
	feed := &Feed{hub: hub, filter: f, describe: d, events: make(chan Event, maxWaiting)}
	hub.Add(feed)
	return feed
}

// Close ends the feed.
func (f *Feed) Close() { f.hub.Remove(f) }

// Events are what happened, as it ended. The channel is never closed.
func (f *Feed) Events() <-chan Event { return f.events }

// Missed is how many events were lost since the last that is in Events, and counts anew.
func (f *Feed) Missed() int64 { return f.missed.Swap(0) }

// Called implements Observer.
func (f *Feed) Called(ctx context.Context, c *Call) {
	if !f.filter.quick(c) {
		return
	}
	if len(f.events) == cap(f.events) && !f.filter.ofFiles() { // there is no use in describing it
		f.missed.Add(1)
		return
	}
	e := Event{Call: *c}
	if c.Layer == File {
		look := context.WithoutCancel(ctx)
		e.Path = Child(Path(look, c.FS, c.Ino), c.Name)
		if c.To != "" {
			e.To = Child(Path(look, c.FS, c.ToDir), c.To)
		}
	}
	if c.Err != nil {
		e.Error, e.Bad = fsapi.KindOf(c.Err).Error(), c.Failed()
	}
	f.describe(ctx, c, &e)
	if !f.filter.matches(&e) {
		return
	}
	e.FS, e.Err = nil, nil
	e.Missed = f.missed.Swap(0)
	select {
	case f.events <- e:
	default:
		f.missed.Add(e.Missed + 1)
	}
}
