package audit

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Bounds of the log.
const (
	fileBytes     = 16 << 20 // the size at which a file is rotated
	maxFiles      = 8        // including the current file
	maxFieldBytes = 4 << 10  // longer fields are truncated; a path can be this long
)

// Event records one request, whether or not it succeeded.
type Event struct {
	Time     time.Time `json:"time"`
	Door     string    `json:"door"`
	User     string    `json:"user,omitempty"`       // empty for an anonymous request
	Key      string    `json:"access_key,omitempty"` // id of the access key
	Address  string    `json:"address,omitempty"`    // of the client, without its port
	Action   string    `json:"action"`
	Resource string    `json:"resource,omitempty"`
	Status   int       `json:"status"` // HTTP status code
	Request  string    `json:"request,omitempty"`

	// Changes is true if the request modifies something when it succeeds.
	Changes bool `json:"-"`
	// Administrative is true for a command that manages the store. Its response waits until another node has the event.
	Administrative bool `json:"-"`
	// Direct is true if a command sent the request straight to this metadata group, and no other group
	// forwarded it.
	Direct bool `json:"-"`
}

// refused reports whether the request failed authentication or authorization.
func (e *Event) refused() bool {
	return e.Status == http.StatusUnauthorized || e.Status == http.StatusForbidden
}

// Options of Open.
type Options struct {
	FS    osfs.FS
	Path  string
	All   bool // record every request, not just changes and refusals
	Clock clock.Clock
	Log   *slog.Logger
	// FileBytes is the size at which a file is rotated. Zero means 16 MiB, or less on a small disk.
	FileBytes int64
}

// Log appends events to a file, without syncing it. It is safe for concurrent use. A nil Log discards all
// events.
type Log struct {
	o       Options
	forward func(Event) // if set, it receives the events and there is no file

	grown   chans.Broadcast // see Tail.Grown
	awaited chans.Broadcast // see Tail.Awaited
	copied  chans.Broadcast // a Tail was confirmed or closed

	mu      sync.Mutex
	written int64     // bytes since Open; guarded by mu
	tails   int       // that are open; guarded by mu
	copyEnd int64     // the highest position that a Tail has confirmed; guarded by mu
	file    osfs.File // nil: could not be opened; guarded by mu
	size    int64     // guarded by mu
	torn    bool      // a crash or a full disk has truncated the file's last line; guarded by mu
	failing bool      // the last write failed, and that was logged; guarded by mu
}

// Open opens the log for appending, and creates it if necessary.
func Open(o Options) (*Log, error) {
	if o.FileBytes == 0 {
		o.FileBytes = fileLimit(o.FS, o.Path)
	}
	l := &Log{o: o}
	return l, l.open()
}

// Forwarding returns a log without a file. It passes the events to be recorded to forward, which must deliver
// them to another log's Append without blocking. Only o.All and o.Clock are used.
func Forwarding(o Options, forward func(Event)) *Log { return &Log{o: o, forward: forward} }

// fileLimit returns the default of Options.FileBytes.
func fileLimit(fs osfs.FS, path string) int64 {
	return min(fileBytes, osfs.UnitOf(fs, filepath.Dir(path))/2)
}

// Limit returns the default bound, in bytes, on the total size of the log at path.
func Limit(fs osfs.FS, path string) int64 { return maxFiles * fileLimit(fs, path) }

// open opens the current file. REQUIRES mu, except during Open.
func (l *Log) open() error {
	f, err := l.o.FS.OpenFile(l.o.Path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "open the audit log")
	}
	st, err := f.Stat()
	if err != nil {
		return errors.Join(fsapi.Wrap(fsapi.IO, err, "read the size of the audit log"), f.Close())
	}
	l.file, l.size = f, st.Size()
	l.torn = !l.endsWithNewline()
	return l.endTornLine()
}

// endTornLine terminates a truncated line, to keep the next one readable. REQUIRES mu, except during Open.
func (l *Log) endTornLine() error {
	if !l.torn {
		return nil
	}
	return fsapi.Wrap(fsapi.IO, l.writeFile([]byte("\n")), "continue the audit log")
}

// writeFile appends b to the open file, and accounts for a partial write. REQUIRES mu, except during Open.
func (l *Log) writeFile(b []byte) error {
	n, err := l.file.Write(b)
	if n > 0 {
		l.size += int64(n)
		l.written += int64(n)
		l.torn = b[n-1] != '\n'
	}
	return err
}

// endsWithNewline reports whether the file's last line is complete. REQUIRES mu, except during Open.
func (l *Log) endsWithNewline() bool {
	if l.size == 0 {
		return true
	}
	f, err := l.o.FS.OpenFile(l.o.Path, os.O_RDONLY, 0)
	if err != nil {
		return true // unknown, so assume that it is
	}
	last := make([]byte, 1)
	_, err = f.ReadAt(last, l.size-1)
	_ = f.Close() // it was only read
	return err != nil || last[0] == '\n'
}

// Close closes the log file.
func (l *Log) Close() error {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.file == nil {
		return nil
	}
	f := l.file
	l.file = nil
	return fsapi.Wrap(fsapi.IO, f.Close(), "close the audit log")
}

// Audit records e if it was refused, if it is a change that did not fail with a 4xx status, or if Options.All
// is set. A zero e.Time means now. A write error, such as a full disk, goes to the server's log and does not
// fail the request. An administrative event is also copied before Audit returns: see awaitCopy.
func (l *Log) Audit(_ context.Context, e Event) {
	if l == nil {
		return
	}
	clientError := e.Status >= 400 && e.Status < 500
	if l.o.All || e.refused() || e.Changes && !clientError {
		if l.Append(e); e.Administrative {
			l.awaitCopy()
		}
	}
}

// Append records events without filtering them, and batches their writes.
func (l *Log) Append(events ...Event) {
	if l == nil {
		return
	}
	var lines bytes.Buffer
	encoder := json.NewEncoder(&lines)
	for i, e := range events {
		if l.normalize(&e); l.forward != nil {
			l.forward(e)
			continue
		}
		if err := encoder.Encode(&e); err != nil {
			l.noteResult(err)
		}
		// Rotation does not split a write, so each must be small compared with a file.
		if n := int64(lines.Len()); n > 0 && (i == len(events)-1 || n >= l.o.FileBytes/64) {
			l.noteResult(l.write(lines.Bytes()))
			lines.Reset()
		}
	}
}

// normalize sets a missing time, converts it to UTC, and truncates long fields.
func (l *Log) normalize(e *Event) {
	if e.Time.IsZero() {
		e.Time = l.o.Clock.Now()
	}
	e.Time = e.Time.UTC()
	for _, text := range []*string{&e.User, &e.Key, &e.Address, &e.Action, &e.Resource, &e.Request} {
		if len(*text) > maxFieldBytes {
			*text = strings.ToValidUTF8((*text)[:maxFieldBytes], "") + "…"
		}
	}
}

// noteResult logs the first of a series of failed writes.
func (l *Log) noteResult(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil && !l.failing {
		l.o.Log.Error("cannot write the audit log: events are missing from it", "err", err)
	}
	l.failing = err != nil
}

func (l *Log) write(line []byte) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.size > 0 && l.size+int64(len(line)) > l.o.FileBytes {
		if err := l.rotate(); err != nil {
			return err
		}
	}
	if l.file == nil {
		if err := l.open(); err != nil {
			return err
		}
	}
	if err := l.endTornLine(); err != nil {
		return err
	}
	err := l.writeFile(line)
	l.grown.Notify()
	return err
}

// rotate closes the current file and renames each file to the next number, overwriting the oldest. REQUIRES mu.
func (l *Log) rotate() error {
	if l.file != nil {
		if err := l.file.Close(); err != nil {
			l.o.Log.Warn("close the audit log", "err", err)
		}
		l.file = nil
	}
	for i := maxFiles - 1; i > 0; i-- {
		from := l.o.Path
		if i > 1 {
			from += "." + strconv.Itoa(i-1)
		}
		if err := l.o.FS.Rename(from, l.o.Path+"."+strconv.Itoa(i)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	l.size = 0
	return nil
}
