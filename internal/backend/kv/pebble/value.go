package pebble

import (
	"io"

	"github.com/cockroachdb/pebble/v2"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Every stored value starts with a tag. tagValue precedes a plain value. tagCounter precedes a merge operand or a merged sum
// (kv.AppendCounter). tagTotal precedes a counter's total and the last delta, from which decodeWALRecord rebuilds the add.
//
// Tags let reads hide zero counters, which Pebble cannot drop: in a compaction, its deletable mergers forget that the
// merged key shadows older versions, and panic if the merge ends at a tombstone.
const (
	tagValue   = 'v'
	tagCounter = 'c'
	tagTotal   = 't'
	counterLen = 9
	totalLen   = 17
)

// decodeValue strips the tag. ok is false for a zero counter.
func decodeValue(v []byte) (value []byte, ok bool, err error) {
	switch {
	case len(v) > 0 && v[0] == tagValue:
		return v[1:], true, nil
	case isCounter(v):
		return v[1:counterLen], counterValue(v) != 0, nil
	}
	return nil, false, fsapi.Errorf(fsapi.Corrupt, "kv: stored value of %d bytes has no known tag", len(v))
}

// mergerName is stored in the database and names the operand's format too.
const mergerName = "strake.sum.v1"

func counterMerger() *pebble.Merger {
	return &pebble.Merger{
		Name: mergerName,
		Merge: func(_, value []byte) (pebble.ValueMerger, error) {
			return &sumMerger{n: counterValue(value)}, nil
		},
	}
}

// counterValue decodes a stored counter. It returns 0 for any other value, because a merge error would fail every
// compaction of that key.
func counterValue(v []byte) int64 {
	if !isCounter(v) {
		return 0
	}
	return kv.DecodeCounter(v[1:counterLen])
}

func isCounter(v []byte) bool {
	return len(v) == counterLen && v[0] == tagCounter || len(v) == totalLen && v[0] == tagTotal
}

// sumMerger adds counters.
type sumMerger struct{ n int64 }

var _ pebble.ValueMerger = (*sumMerger)(nil)

// MergeNewer implements pebble.ValueMerger.
func (s *sumMerger) MergeNewer(value []byte) error {
	s.n += counterValue(value)
	return nil
}

// MergeOlder implements pebble.ValueMerger.
func (s *sumMerger) MergeOlder(value []byte) error { return s.MergeNewer(value) }

// Finish implements pebble.ValueMerger.
func (s *sumMerger) Finish(bool) ([]byte, io.Closer, error) {
	return kv.AppendCounter(append(make([]byte, 0, counterLen), tagCounter), s.n), nil, nil
}
