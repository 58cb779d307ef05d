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
)

// Tail feeds a copy of a Log on another node: it returns the lines that the copy lacks, and then new ones. It
// is not safe for concurrent use.
type Tail struct {
	log      *Log
	position int64
}

// Tail returns a Tail that continues after newest, the copy's latest event, or from the start if that is nil.
// It may repeat a few events.
func (l *Log) Tail(newest *Event) (*Tail, error) {
	t := &Tail{l, oldest}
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
