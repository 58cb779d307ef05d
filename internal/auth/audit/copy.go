package audit

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Bounds of a Tail.
const (
	// tailBytes bounds the result of Read. It exceeds the longest possible line.
	tailBytes = 256 << 10
	// overlap is how long before the copy's newest event a Tail starts, if the log lacks that event.
	overlap = 5 * time.Second
	// copyWait bounds awaitCopy, so that a node that hangs cannot keep an administrator from dealing with it.
	copyWait = time.Second
)

// Tail feeds a copy of a Log on another node: it returns the lines that the copy lacks, and then new ones. It
// is not safe for concurrent use.
type Tail struct {
	log      *Log
	position int64
}

// Tail returns a Tail that continues after newest, the copy's latest event, or from the start if that is nil.
// It may repeat a few events. The caller closes it, even after an error.
func (l *Log) Tail(newest *Event) (*Tail, error) {
	t := &Tail{l, oldest}
	l.mu.Lock()
	l.tails++
	l.mu.Unlock()
	if newest == nil {
		return t, nil
	}
	older := 0 // consecutive events before the overlap; a short run may just have been written late
	err := l.backwards(func(e *Event, end int64) bool {
		switch {
		case *e == *newest: // both are decoded lines, whose times are in UTC
			t.position = end
			return false
		case !e.Time.Before(newest.Time.Add(-overlap)):
			t.position, older = oldest, 0
		case older == 0:
			t.position = end
			fallthrough
		default:
			older++
		}
		return older < lateLines
	})
	return t, err
}

// Grown returns a channel that is closed when the log gets its next event. Call it before Read.
func (t *Tail) Grown() <-chan struct{} { return t.log.grown.Next() }

// Awaited returns a channel that is closed when a request begins to wait for the copy. Call it before Read.
func (t *Tail) Awaited() <-chan struct{} { return t.log.awaited.Next() }

// Confirm notes that the copy has all lines that Read has returned.
func (t *Tail) Confirm() {
	t.log.mu.Lock()
	defer t.log.mu.Unlock()
	t.log.copyEnd = max(t.log.copyEnd, t.position)
	t.log.copied.Notify()
}

// Close ends the Tail, so that no request waits for it. Call it once.
func (t *Tail) Close() {
	t.log.mu.Lock()
	defer t.log.mu.Unlock()
	t.log.tails--
	t.log.copied.Notify()
}

// awaitCopy returns when one copy has all events so far, when no Tail is open, or after copyWait.
func (l *Log) awaitCopy() {
	var timeout <-chan time.Time
	for end := int64(-1); ; {
		changed := l.copied.Next()
		l.mu.Lock()
		if end < 0 {
			end = l.written
		}
		done := l.tails == 0 || l.copyEnd >= end
		l.mu.Unlock()
		if done {
			return
		}
		if timeout == nil {
			timeout = l.o.Clock.After(copyWait)
			l.awaited.Notify()
		}
		select {
		case <-changed:
		case <-timeout:
			return
		}
	}
}

// Read returns the next whole lines; none at the end of the log.
func (t *Tail) Read() (lines []byte, err error) {
	err = t.log.readFrom(t.position, func(parts []part) error {
		for _, p := range slices.Backward(parts) {
			for t.position = max(t.position, p.start); t.position < p.start+p.size; {
				text := make([]byte, min(tailBytes, p.start+p.size-t.position))
				if _, err := io.ReadFull(io.NewSectionReader(p.file, t.position-p.start, int64(len(text))), text); err != nil {
					return err
				}
				if lines = text[:bytes.LastIndexByte(text, '\n')+1]; len(lines) > 0 {
					t.position += int64(len(lines))
					return nil
				}
				t.position += int64(len(text)) // skip a line that a full disk truncated
			}
		}
		return nil
	})
	return lines, err
}

// AppendCopy adds what Tail.Read has returned on another node to the log that o names.
func AppendCopy(o Options, lines []byte) error {
	l, err := Open(o)
	if err == nil {
		err = fsapi.Wrap(fsapi.IO, l.write(lines), "write the audit log")
	}
	return errors.Join(err, l.Close())
}
