package audit

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Query selects the newest events. Nodes of different releases exchange it as JSON.
type Query struct {
	Limit  int       `json:"limit"`
	Before time.Time `json:"before,omitzero"`  // zero: now
	User   string    `json:"user,omitempty"`   // part of the user's name, or the id of the access key
	Person string    `json:"person,omitempty"` // a full user name that matches as an alternative to User
	Text   string    `json:"text,omitempty"`   // part of the action or the resource
}

func (q *Query) matches(e *Event) bool {
	has := func(text, part string) bool { return strings.Contains(strings.ToLower(text), strings.ToLower(part)) }
	return (q.Before.IsZero() || e.Time.Before(q.Before)) &&
		(has(e.User, q.User) || q.Person != "" && e.User == q.Person || e.Key == q.User) && has(e.Action+" "+e.Resource, q.Text)
}

// lateLines is the number of lines that a search reads beyond its last result. Events from other nodes arrive
// late, so the file is only roughly in order of time.
const lateLines = 2000

// Last returns the events that q selects, the newest first. A nil Log has none.
func (l *Log) Last(q Query) (list []Event, err error) {
	if l == nil || l.forward != nil {
		return nil, nil
	}
	late := 0
	err = l.backwards(func(e *Event, _ int64) bool {
		if len(list) >= q.Limit {
			late++
		}
		if q.matches(e) {
			list = append(list, *e)
		}
		return late < lateLines
	})
	return Merge(q.Limit, list), err
}

// Search is like Log.Last, for the log files at path, which need not exist.
func Search(fs osfs.FS, path string, q Query) ([]Event, error) {
	return (&Log{o: Options{FS: fs, Path: path}}).Last(q)
}

// Merge combines lists without duplicates, and returns up to limit events, newest first.
func Merge(limit int, lists ...[]Event) []Event {
	all := slices.Concat(lists...)
	slices.SortStableFunc(all, func(a, b Event) int { return cmp.Or(b.Time.Compare(a.Time), cmp.Compare(a.Request, b.Request)) })
	seen := map[Event]bool{} // copies are not adjacent where several events have one time
	all = slices.DeleteFunc(all, func(e Event) bool {
		e.Time = e.Time.UTC()
		again := seen[e]
		seen[e] = true
		return again
	})
	return all[:min(limit, len(all))]
}

// oldest is the position before all others. A position is a byte offset across all files, relative to the end
// of the log at Open. It survives rotation, and is negative for earlier lines.
const oldest = math.MinInt64

// part is one file of the log, open for reading.
type part struct {
	file        osfs.File
	start, size int64 // start is a position
}

// readFrom calls fn with the files that cover the log from position on, newest first. Concurrent writes and
// rotations do not affect them.
func (l *Log) readFrom(position int64, fn func([]part) error) error {
	parts, err := l.openParts(position)
	if err == nil {
		err = fn(parts)
	}
	for _, p := range parts {
		_ = p.file.Close() // it was only read
	}
	return fsapi.Wrap(fsapi.IO, err, "read the audit log")
}

func (l *Log) openParts(position int64) (parts []part, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, start := 0, l.written; i < maxFiles && start > position; i++ {
		path := l.o.Path
		if i > 0 {
			path += "." + strconv.Itoa(i)
		}
		f, err := l.o.FS.OpenFile(path, os.O_RDONLY, 0)
		if errors.Is(err, os.ErrNotExist) {
			continue
		}
		if err != nil {
			return parts, err
		}
		st, err := f.Stat()
		if err != nil {
			return parts, errors.Join(err, f.Close())
		}
		start -= st.Size()
		parts = append(parts, part{f, start, st.Size()})
	}
	return parts, nil
}

// block is how much is read at a time, in bytes.
const block = 64 << 10

// backwards calls fn with each event and the position after its line, from last to first, until fn returns
// false.
func (l *Log) backwards(fn func(e *Event, end int64) bool) error {
	return l.readFrom(oldest, func(parts []part) error {
		for _, p := range parts {
			more, err := p.backwards(func(line []byte, end int64) bool {
				var e Event
				return json.Unmarshal(line, &e) != nil || fn(&e, end) // skip a line that a full disk truncated
			})
			if err != nil || !more {
				return err
			}
		}
		return nil
	})
}

func (p part) backwards(fn func(line []byte, end int64) bool) (more bool, err error) {
	var rest []byte // the end of a line whose start has not been read yet
	for unread := p.size; unread > 0; {
		n := min(block, unread)
		unread -= n
		text := make([]byte, n, int(n)+len(rest))
		if _, err := io.ReadFull(io.NewSectionReader(p.file, unread, n), text); err != nil {
			return false, err
		}
		for rest = append(text, rest...); len(rest) > 0; {
			begin := bytes.LastIndexByte(rest[:len(rest)-1], '\n') + 1
			if begin == 0 && unread > 0 {
				break
			}
			if !fn(rest[begin:], p.start+unread+int64(len(rest))) {
				return false, nil
			}
			rest = rest[:begin]
		}
	}
	return true, nil
}
