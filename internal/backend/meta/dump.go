package meta

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash"
	"io"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// dumpLine is one JSON line of a dump.
//
// The header line has Dump and Version. Records follow in key order: Key and Value are base64 (see KEYS.md), Table is
// the key's first byte, and a counter has N instead of Value. The trailer has End (the number of records), Seq (the
// last batch included) and Sum (see dumpSum).
//
// Version 1 had neither the header nor Sum.
type dumpLine struct {
	Dump    string  `json:"dump,omitempty"`
	Version int     `json:"version,omitempty"`
	Table   string  `json:"table,omitempty"`
	Key     []byte  `json:"key,omitempty"`
	Value   []byte  `json:"value,omitempty"`
	N       *int64  `json:"n,omitempty"`
	End     *int64  `json:"end,omitempty"`
	Seq     *kv.Seq `json:"seq,omitempty"`
	Sum     []byte  `json:"sum,omitempty"`
}

const (
	dumpName    = "strake metadata"
	dumpVersion = 2
)

// dumpSum is SHA-256 over records: be32 length of the key, key, be32 length of the
// value, value. A counter's value is as kv.AppendCounter writes it.
type dumpSum struct{ h hash.Hash }

func newDumpSum() dumpSum { return dumpSum{sha256.New()} }

func (s dumpSum) add(key, value []byte) {
	var size [4]byte
	for _, b := range [][]byte{key, value} {
		binary.BigEndian.PutUint32(size[:], uint32(len(b)))
		s.h.Write(size[:])
		s.h.Write(b)
	}
}

func (s dumpSum) addLine(l *dumpLine) {
	if l.N != nil {
		s.add(l.Key, kv.AppendCounter(nil, *l.N))
		return
	}
	s.add(l.Key, l.Value)
}

func (s dumpSum) sum() []byte { return s.h.Sum(nil) }

// Dump writes a consistent copy of all records as JSON lines, which Load can read into any engine.
func (s *Store) Dump(ctx context.Context, w io.Writer) (err error) {
	snap, err := s.engine.Snapshot()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, snap.Close()) }()
	out := bufio.NewWriterSize(w, 1<<16)
	enc := json.NewEncoder(out)
	if err := enc.Encode(&dumpLine{Dump: dumpName, Version: dumpVersion}); err != nil {
		return err
	}
	var n int64
	sum := newDumpSum()
	err = snap.Scan([]byte{0}, nil, func(k, v []byte) (bool, error) {
		if k[0] == tabChanges {
			return true, nil
		}
		if n++; n%1024 == 0 && ctx.Err() != nil {
			return false, ctx.Err()
		}
		sum.add(k, v)
		line := dumpLine{Table: string(k[:1]), Key: k}
		if IsCounter(k) {
			count := kv.DecodeCounter(v)
			line.N = &count
		} else {
			line.Value = v
		}
		return true, enc.Encode(&line)
	})
	if err != nil {
		return err
	}
	seq := snap.Seq()
	if err := enc.Encode(&dumpLine{End: &n, Seq: &seq, Sum: sum.sum()}); err != nil {
		return err
	}
	return out.Flush()
}

// loadBatchBytes limits the bytes that Load writes per transaction.
const loadBatchBytes = 4 << 20

// Load fills an empty engine from a dump and verifies it by reading it back. Call it before Open. It returns fsapi.Exist if the
// engine is not empty, NotSupported for a newer dump version, and Corrupt for a damaged or truncated dump; the caller must then
// discard the engine. The format record is written last, so a partially loaded store cannot be opened.
func Load(ctx context.Context, e kv.Engine, r io.Reader) error {
	if err := mustBeEmpty(ctx, e); err != nil {
		return err
	}
	l := dumpLoader{e: e, dec: json.NewDecoder(bufio.NewReaderSize(r, 1<<16)), sum: newDumpSum(), version: 1}
	end, err := l.loadRecords(ctx)
	if err != nil {
		return err
	}
	sum := l.sum.sum()
	switch {
	case *end.End != l.records || l.format == nil:
		return fsapi.Errorf(fsapi.Corrupt, "the dump has %d records and should have %d, the format among them", l.records, *end.End)
	case l.version > 1 && !bytes.Equal(end.Sum, sum):
		return fsapi.Errorf(fsapi.Corrupt, "the dump is damaged: its %d records do not make the checksum at its end", l.records)
	}
	_, err = e.Update(ctx, kv.UpdateOptions{Sync: true}, func(w kv.Tx) error {
		w.Put([]byte{tabFormat}, l.format)
		return nil
	})
	if err != nil {
		return err
	}
	if l.version == 1 { // its records may have been reordered
		sum = nil
	}
	return verifyLoaded(ctx, e, l.records, sum)
}

// dumpLoader holds the state of one Load.
type dumpLoader struct {
	e       kv.Engine
	dec     *json.Decoder
	version int
	format  []byte // the format record; nil: not seen yet
	records int64  // records read
	sum     dumpSum

	batch []dumpLine // for the next transaction
	size  int        // of batch, in bytes
}

func (l *dumpLoader) readLine() (line dumpLine, err error) {
	err = l.dec.Decode(&line)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return line, fsapi.Errorf(fsapi.Corrupt, "the dump is cut short after %d records", l.records)
	}
	if err != nil {
		kind := fsapi.KindOf(err)
		if kind == fsapi.Other { // a JSON syntax error
			kind = fsapi.Corrupt
		}
		return line, fsapi.Wrap(kind, err, "read the dump")
	}
	return line, nil
}

// loadRecords writes all records except the format record, and returns the trailer.
func (l *dumpLoader) loadRecords(ctx context.Context) (end dumpLine, err error) {
	for first := true; ; first = false {
		line, err := l.readLine()
		switch {
		case err != nil:
			return line, err
		case first && line.Dump != "":
			if err := l.checkHeader(&line); err != nil {
				return line, err
			}
			continue
		case line.End != nil:
			return line, l.flush(ctx)
		}
		if err := l.addRecord(ctx, line); err != nil {
			return line, err
		}
	}
}

func (l *dumpLoader) checkHeader(line *dumpLine) error {
	if line.Dump != dumpName {
		return fsapi.Errorf(fsapi.Invalid, "this is %q, not a metadata dump", line.Dump)
	}
	if line.Version > dumpVersion {
		return fsapi.Errorf(fsapi.NotSupported, "the dump has version %d, and this program reads up to %d: use a newer one", line.Version, dumpVersion)
	}
	l.version = line.Version
	return nil
}

func (l *dumpLoader) addRecord(ctx context.Context, line dumpLine) error {
	l.records++
	if len(line.Key) == 0 || line.Key[0] == kv.Reserved || line.Table != string(line.Key[:1]) || IsCounter(line.Key) != (line.N != nil) {
		return fsapi.Errorf(fsapi.Corrupt, "record %d of the dump is damaged", l.records)
	}
	l.sum.addLine(&line)
	if bytes.Equal(line.Key, []byte{tabFormat}) {
		l.format = line.Value
		return checkFormat(line.Key, line.Value)
	}
	l.batch = append(l.batch, line)
	if l.size += len(line.Key) + len(line.Value); l.size < loadBatchBytes {
		return nil
	}
	return l.flush(ctx)
}

func (l *dumpLoader) flush(ctx context.Context) error {
	err := loadLines(ctx, l.e, l.batch)
	l.batch, l.size = l.batch[:0], 0
	return err
}

// verifyLoaded compares the engine's contents with the dump's record count and, unless it is nil, its checksum.
func verifyLoaded(ctx context.Context, e kv.Engine, want int64, sum []byte) error {
	n, stored := int64(0), newDumpSum()
	err := e.View(ctx, func(r kv.Reader) error {
		return r.Scan([]byte{0}, nil, func(k, v []byte) (bool, error) {
			if n++; n%1024 == 0 && ctx.Err() != nil {
				return false, ctx.Err()
			}
			stored.add(k, v)
			return true, nil
		})
	})
	if err == nil && (n != want || sum != nil && !bytes.Equal(stored.sum(), sum)) {
		err = fsapi.Errorf(fsapi.Corrupt, "the store differs from the loaded dump: it has %d records, the dump has %d", n, want)
	}
	return err
}

func mustBeEmpty(ctx context.Context, e kv.Engine) error {
	return e.View(ctx, func(r kv.Reader) error {
		return r.Scan([]byte{0}, nil, func(k, _ []byte) (bool, error) {
			return false, fsapi.Errorf(fsapi.Exist, "the store to load into is not empty: it holds %s", keyText(k))
		})
	})
}

func loadLines(ctx context.Context, e kv.Engine, lines []dumpLine) error {
	if len(lines) == 0 {
		return nil
	}
	_, err := e.Update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
		for i := range lines {
			if l := &lines[i]; l.N != nil {
				w.Add(l.Key, *l.N)
			} else {
				w.Put(l.Key, l.Value)
			}
		}
		return nil
	})
	return err
}
