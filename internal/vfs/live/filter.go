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
	"github.com/strakefs/strake/internal/core/namekey"
)

// Filter selects the calls that match all of its non-zero fields. Setting a field that applies only to the File
// layer excludes the other layers.
type Filter struct {
	Layers []Layer  // empty: all
	Ops    []string // empty: all
	// Path selects a file, or a directory and everything below it. If it contains *, ? or [, it is also a pattern
	// for path.Match, which applies to the whole path, or to the last name if the pattern has no slash.
	Path   string
	Volume string
	User   string // uid, or name
	Client string // address, or program
	Door   string
	Drive  string
	Slower time.Duration
	Failed bool // only calls for which Call.Failed is true
}

// Check returns fsapi.Invalid for a malformed pattern or a negative duration.
func (f *Filter) Check() error {
	if _, err := path.Match(f.Path, ""); err != nil {
		return fsapi.Errorf(fsapi.Invalid, "path %q: a [ without its ]; write \\[ for the character", f.Path)
	}
	if f.Slower < 0 {
		return fsapi.Errorf(fsapi.Invalid, "slower than %v: want a time of 0 or more", f.Slower)
	}
	return nil
}

// filesOnly reports whether only calls of the File layer can match.
func (f *Filter) filesOnly() bool {
	return f.Path != "" || f.Volume != "" || f.User != "" || f.Client != "" || f.Door != ""
}

// matchesCall checks the cheap conditions, which need no lookup of a path or user.
func (f *Filter) matchesCall(c *Call) bool {
	door, _, _ := strings.Cut(c.Caller.Door, ":")
	switch {
	case len(f.Layers) > 0 && !slices.Contains(f.Layers, c.Layer),
		len(f.Ops) > 0 && !slices.Contains(f.Ops, c.Op),
		c.Took < f.Slower,
		f.Failed && !c.Failed(),
		c.Layer != File && f.filesOnly(),
		c.Layer == File && f.Drive != "",
		f.Drive != "" && f.Drive != c.Place,
		f.Door != "" && f.Door != door && f.Door != c.Caller.Door:
		return false
	}
	return true
}

// matchesEvent checks the conditions that matchesCall cannot.
func (f *Filter) matchesEvent(e *Event) bool {
	switch {
	case f.Volume != "" && f.Volume != e.Volume,
		f.User != "" && f.User != e.User && (!e.Caller.HasUid || f.User != strconv.FormatUint(uint64(e.Caller.Uid), 10)),
		f.Client != "" && f.Client != e.Caller.Address && f.Client != e.Program:
		return false
	}
	return f.Path == "" || matchesPath(f.Path, e.Path) || e.To != "" && matchesPath(f.Path, e.To)
}

// matchesPath reports whether the path name matches a pattern as described at Filter.Path.
func matchesPath(pattern, name string) bool {
	pattern, name = namekey.Normal(pattern), namekey.Normal(name)
	if strings.ContainsAny(pattern, `*?[\`) {
		part := name
		if !strings.Contains(pattern, "/") {
			part = path.Base(name)
		}
		if ok, _ := path.Match(pattern, part); ok || part == pattern { // Check has validated the pattern
			return true
		}
	}
	pattern = "/" + strings.Trim(pattern, "/")
	return name == pattern || pattern == "/" && name != "" || strings.HasPrefix(name, pattern+"/")
}

// Event is a copy of a Call with its paths and names resolved for display. Call.FS and Call.Err are cleared, so
// a reader may retain it.
type Event struct {
	Call
	Volume   string
	Path, To string // absolute paths in the volume; empty if there is none, or the file was deleted
	Program  string
	User     string // the name of the authenticated user, if the door knows it
	Error    string // the text of the error's kind
	Bad      bool   // the result of Call.Failed
	Missed   int64  // number of events dropped just before this one because the reader was too slow
}

// Describe fills in the fields of e that this package cannot resolve: Volume, Program and User.
type Describe func(ctx context.Context, c *Call, e *Event)

// maxWaiting is how many events a Feed keeps for a reader that is slow.
const maxWaiting = 4096

// Feed streams the calls that match a filter to one reader. It never makes a call wait for the reader: when its
// queue is full, it drops events and counts them. It is safe for concurrent use.
type Feed struct {
	hub      *Hub
	filter   Filter
	describe Describe
	events   chan Event
	missed   atomic.Int64 // events dropped since the last one that was queued
}

// NewFeed registers a new feed with hub. The caller must close it.
func NewFeed(hub *Hub, f Filter, d Describe) *Feed {
	feed := &Feed{hub: hub, filter: f, describe: d, events: make(chan Event, maxWaiting)}
	hub.Add(feed)
	return feed
}

// Close ends the feed.
func (f *Feed) Close() { f.hub.Remove(f) }

// Events returns the channel of matching calls. It is never closed.
func (f *Feed) Events() <-chan Event { return f.events }

// Missed returns the number of events dropped since the last one that was queued, and resets that count.
func (f *Feed) Missed() int64 { return f.missed.Swap(0) }

// Called implements Observer.
func (f *Feed) Called(ctx context.Context, c *Call) {
	if !f.filter.matchesCall(c) {
		return
	}
	if len(f.events) == cap(f.events) && !f.filter.filesOnly() { // the call matches and will be dropped: skip the lookups
		f.missed.Add(1)
		return
	}
	e := Event{Call: *c}
	if c.Layer == File {
		lookupCtx := context.WithoutCancel(ctx)
		e.Path = Child(Path(lookupCtx, c.FS, c.Ino), c.Name)
		if c.To != "" {
			e.To = Child(Path(lookupCtx, c.FS, c.ToDir), c.To)
		}
	}
	if c.Err != nil {
		e.Error, e.Bad = fsapi.KindOf(c.Err).Error(), c.Failed()
	}
	f.describe(ctx, c, &e)
	if !f.filter.matchesEvent(&e) {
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
