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
	fileBytes = 16 << 20 // of a file, before the next is begun
	files     = 8        // with the one that is written
	textBytes = 4 << 10  // of a field: paths may have that many
)

// Event is something that somebody did or wanted to do.
type Event struct {
	Time     time.Time `json:"time"`
	Door     string    `json:"door"`
	User     string    `json:"user,omitempty"`       // empty: did not sign in
	Key      string    `json:"access_key,omitempty"` // id of the access key
	Address  string    `json:"address,omitempty"`    // of the client, without its port
	Action   string    `json:"action"`
	Resource string    `json:"resource,omitempty"`
	Status   int       `json:"status"` // of HTTP
	Request  string    `json:"request,omitempty"`

	// Changes says that this changes something where it succeeds.
	Changes bool `json:"-"`
	// Direct says that a command has sent the request to this metadata group itself, and not through another.
	Direct bool `json:"-"`
}

// refused reports whether somebody was not let do it.
func (e *Event) refused() bool {
	return e.Status == http.StatusUnauthorized || e.Status == http.StatusForbidden
}

// Options of Open.
type Options struct {
	FS    osfs.FS
	Path  string
	All   bool // also what changes nothing and was not refused
	Clock clock.Clock
	Log   *slog.Logger
	// FileBytes is how long a file gets before the next is begun; 0: 16 MiB, or less on a
	// small disk.
	FileBytes int64
}

// Log writes events to a file. Safe for concurrent use. A nil Log takes events and keeps
// none.
type Log struct {
	o       Options
	forward func(Event) // takes the events in place of a file; nil: there is a file

	grown chans.Broadcast // see Tail.Grown

	mu      sync.Mutex
	written int64     // bytes since Open; guarded by mu
	file    osfs.File // nil: could not be opened; guarded by mu
	size    int64     // guarded by mu
	said    bool      // that events cannot be written; guarded by mu
}

// Open opens the log, which goes on where it is there.
func Open(o Options) (*Log, error) {
	if o.FileBytes == 0 {
		o.FileBytes = fileLimit(o.FS, o.Path)
	}
	l := &Log{o: o}
	return l, l.open()
}

// Forwarding returns a log without a file, which hands the events that are kept to the Append of another one by
// way of forward. That must not block. Of o it uses All and Clock.
func Forwarding(o Options, forward func(Event)) *Log { return &Log{o: o, forward: forward} }

// fileLimit is the default of Options.FileBytes.
func fileLimit(fs osfs.FS, path string) int64 {
	return min(fileBytes, osfs.UnitOf(fs, filepath.Dir(path))/2)
}

// Limit is the most bytes that all files of the log at path take by default.
func Limit(fs osfs.FS, path string) int64 { return files * fileLimit(fs, path) }

// open opens the file. REQUIRES mu, but in Open.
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
	if !l.endsWhole() { // a crash or a full disk cut off a line: the next is not to be a part of it
		n, err := f.Write([]byte("\n"))
		l.size, l.written = l.size+int64(n), l.written+int64(n)
		return fsapi.Wrap(fsapi.IO, err, "continue the audit log")
	}
	return nil
}

// endsWhole reports whether the file ends with a whole line. REQUIRES mu, but in Open.
func (l *Log) endsWhole() bool {
	if l.size == 0 {
		return true
	}
	f, err := l.o.FS.OpenFile(l.o.Path, os.O_RDONLY, 0)
	if err != nil {
		return true // nobody can say
	}
	last := make([]byte, 1)
	_, err = f.ReadAt(last, l.size-1)
	_ = f.Close() // which was read only
	return err != nil || last[0] == '\n'
}

// Close ends the log.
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

// Audit writes an event, where it is one that is kept: what changed something, what was
// refused, or all. A time of zero is now. What cannot be written, as with a full disk, is
// said in the server's messages, and what the event is about goes on.
func (l *Log) Audit(_ context.Context, e Event) {
	if l == nil || !l.o.All && !e.refused() && (!e.Changes || e.Status >= 400 && e.Status < 500) {
		return
	}
	l.Append(e)
}

// Append is Audit for events that are known to be kept. They share writes to the file.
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
		// A write goes into one file, so it must be small in comparison.
		if n := int64(lines.Len()); n > 0 && (i == len(events)-1 || n >= l.o.FileBytes/64) {
			l.noteResult(l.write(lines.Bytes()))
			lines.Reset()
		}
	}
}

// normalize gives an event its time, and cuts long fields.
func (l *Log) normalize(e *Event) {
	if e.Time.IsZero() {
		e.Time = l.o.Clock.Now()
	}
	e.Time = e.Time.UTC()
	for _, text := range []*string{&e.User, &e.Key, &e.Address, &e.Action, &e.Resource, &e.Request} {
		if len(*text) > textBytes {
			*text = strings.ToValidUTF8((*text)[:textBytes], "") + "…"
		}
	}
}

// noteResult logs the first of a series of failed writes.
func (l *Log) noteResult(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil && !l.said {
		l.o.Log.Error("cannot write the audit log: events are missing from it", "err", err)
	}
	l.said = err != nil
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
	n, err := l.file.Write(line)
	l.size, l.written = l.size+int64(n), l.written+int64(n)
	l.grown.Notify()
	return err
}

// rotate makes room for another file. REQUIRES mu.
func (l *Log) rotate() error {
	if l.file != nil {
		if err := l.file.Close(); err != nil {
			l.o.Log.Warn("close the audit log", "err", err)
		}
		l.file = nil
	}
	for i := files - 1; i > 0; i-- {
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
