package pebble

import (
	"errors"
	"io"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/batchrepr"
	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/wal"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// readLogs reads the newest consecutive batches, up to limit bytes, from the WALs of a closed database. They determine how far
// back a tail can start. It returns fsapi.Corrupt if checkLogEnd does, and leaves other damage for Pebble to detect.
func readLogs(fs vfs.FS, dir string, limit int64) (*batchWindow, error) {
	logs, err := wal.Scan(wal.Dir{FS: fs, Dirname: dir})
	if err != nil {
		return nil, err
	}
	w := &batchWindow{limit: limit}
	for _, l := range logs {
		if err := readLog(fs, l, w); err != nil {
			return nil, err
		}
	}
	return w, nil
}

// walMarkKey records the position preceding a WAL's first batch. It is written after that batch in a separate record,
// which older releases ignore.
const walMarkKey = "\xfflog"

// appendWALMark appends the value of walMarkKey.
func appendWALMark(dst []byte, before kv.Position) []byte {
	return kv.AppendPosition(append(dst, tagValue), before)
}

// decodeWALMark returns the position in a walMarkKey record, or false for any other record.
func decodeWALMark(repr []byte) (before kv.Position, ok bool) {
	r := batchrepr.Read(repr)
	_, key, value, more, err := r.Next()
	if err != nil || !more || string(key) != walMarkKey {
		return before, false
	}
	value, _, err = decodeValue(value)
	if err == nil {
		before, err = kv.DecodePosition(value)
	}
	return before, err == nil
}

func readLog(fs vfs.FS, l wal.LogicalLog, w *batchWindow) (err error) {
	r := l.OpenForRead()
	defer func() { err = errors.Join(err, r.Close()) }()
	for {
		rec, at, err := r.NextRecord()
		switch {
		case errors.Is(err, io.EOF), record.IsInvalidRecord(err):
			_, name := l.SegmentLocation(l.NumSegments() - 1)
			return checkLogEnd(fs, name, uint32(l.Num), at.Physical)
		case err != nil:
			return err
		}
		repr, err := io.ReadAll(rec)
		if err != nil {
			return err
		}
		b, ok, err := decodeWALRecord(repr)
		switch {
		case err != nil:
			return err
		case ok:
			w.add(b, int64(len(repr)))
		default:
			if before, ok := decodeWALMark(repr); ok && len(w.batches) > 0 && w.batches[0].Seq == before.Seq+1 {
				w.before = before
			}
		}
	}
}

// decodeWALRecord converts a Pebble batch to a kv.Batch. ok is false if it does not set kv.StateKey.
func decodeWALRecord(repr []byte) (b kv.Batch, ok bool, err error) {
	for r := batchrepr.Read(repr); ; {
		kind, key, value, more, err := r.Next()
		if err != nil {
			return b, false, err
		}
		if !more {
			return b, b.Seq != 0, nil
		}
		op := kv.Op{Key: key}
		switch kind {
		case pebble.InternalKeyKindSet:
			if len(value) == totalLen && value[0] == tagTotal {
				op.Kind, op.Delta = kv.OpAdd, kv.DecodeCounter(value[counterLen:])
				break
			}
			if value, _, err = decodeValue(value); err != nil {
				return b, false, err
			}
			if string(key) == string(kv.StateKey()) {
				p, err := kv.DecodePosition(value)
				if err != nil {
					return b, false, err
				}
				b.Seq, b.Stamp = p.Seq, p.Stamp
				continue
			}
			op.Kind, op.Value = kv.OpPut, value
		case pebble.InternalKeyKindDelete:
			op.Kind = kv.OpDelete
		case pebble.InternalKeyKindMerge:
			op.Kind, op.Delta = kv.OpAdd, counterValue(value)
		default:
			return b, false, fsapi.Errorf(fsapi.Corrupt, "kv: the log has an operation of unknown kind %d", kind)
		}
		b.Ops = append(b.Ops, op)
	}
}

// batchWindow keeps the newest run of consecutive batches, up to limit bytes.
type batchWindow struct {
	limit, bytes int64
	batches      []kv.Batch
	sizes        []int64
	before       kv.Position // precedes batches[0]; zero if unknown
	runStart     kv.Seq      // the first batch of the run, which the window may have dropped
}

func (w *batchWindow) add(b kv.Batch, size int64) {
	if n := len(w.batches); n == 0 || w.batches[n-1].Seq+1 != b.Seq {
		w.batches, w.sizes, w.bytes, w.before, w.runStart = nil, nil, 0, kv.Position{}, b.Seq
	}
	w.batches, w.sizes = append(w.batches, b), append(w.sizes, size)
	w.bytes += size
	for w.bytes > w.limit && len(w.batches) > 1 {
		w.bytes -= w.sizes[0]
		w.before = kv.Position{Seq: w.batches[0].Seq, Stamp: w.batches[0].Stamp}
		w.batches[0] = kv.Batch{}
		w.batches, w.sizes = w.batches[1:], w.sizes[1:]
	}
}
