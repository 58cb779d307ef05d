package meta

import (
	"context"
	"encoding/binary"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Session state is stored in the same transaction as the change that it describes, so that a call replayed after a
// restart or failover takes effect only once. The records are settings: "session/ID" is the caller's opaque record,
// "session/ID/call" holds each slot's last mutating call, and "session/ID/file" the numbered writes applied to each
// file.

const sessionPrefix = "session/"

func sessionName(id fsapi.SessionID) string { return sessionPrefix + id.String() }

func callKey(b []byte, c *fsapi.Call) []byte {
	b = append(append(b[:0], tabSetting), sessionPrefix...)
	b = append(append(b, c.Session.String()...), "/call"...)
	return be32(b, c.Slot)
}

// putCall records the call that the transaction executes.
func (tx *Tx) putCall() {
	if tx.call.Seq == 0 {
		return
	}
	tx.key = callKey(tx.key, &tx.call)
	tx.val = putUint(putUint(tx.val[:0], tx.call.Seq), tx.resultIno)
	tx.w.Put(tx.key, tx.val)
}

// EndCall records the call of SetCaller as executed, so that the transaction can go on with another.
func EndCall(tx *Tx) {
	tx.putCall()
	tx.call.Seq, tx.resultIno = 0, 0
}

// WasExecuted reports whether a call was already committed, and returns the inode that it created, or 0.
func (s *Store) WasExecuted(ctx context.Context, c fsapi.Call) (created fsapi.Ino, ok bool, err error) {
	number, created, err := s.lastCall(ctx, &c)
	return created, number == c.Seq && number != 0, err
}

// LastCall returns the number of the last mutating call in a session's slot, or 0.
func (s *Store) LastCall(ctx context.Context, id fsapi.SessionID, slot uint32) (uint64, error) {
	number, _, err := s.lastCall(ctx, &fsapi.Call{Session: id, Slot: slot})
	return number, err
}

func (s *Store) lastCall(ctx context.Context, c *fsapi.Call) (number uint64, created fsapi.Ino, err error) {
	key := callKey(nil, c)
	err = s.engine.View(ctx, func(r kv.Reader) error {
		v, found, err := r.Get(key)
		if err != nil || !found {
			return err
		}
		d := decoder{b: v}
		number, created = d.uint(), fsapi.Ino(d.uint())
		return d.finish(key, "call of a session")
	})
	return number, created, err
}

func appliedWritesKey(vol fsapi.VolumeID, id fsapi.SessionID, ino fsapi.Ino) []byte {
	b := append(namedKey(tabSetting, sessionName(id)), "/file"...)
	return be64(be32(b, uint32(vol)), uint64(ino))
}

// SetAppliedWrites records which of a session's writes a file contains. Zero fields keep their stored values.
func (tx *Tx) SetAppliedWrites(id fsapi.SessionID, ino fsapi.Ino, l fsapi.AppliedWrites) error {
	old, err := tx.AppliedWrites(id, ino)
	if err != nil {
		return err
	}
	if l.Below == 0 {
		l.Below, l.Bitmap = old.Below, old.Bitmap
	}
	if l.AppendSeq == 0 {
		l.AppendSeq, l.AppendOff = old.AppendSeq, old.AppendOff
	}
	v := putUint(putUint(putUint(putUint(nil, l.Below), l.Bitmap), l.AppendSeq), uint64(l.AppendOff))
	tx.w.Put(appliedWritesKey(tx.vol, id, ino), v)
	return nil
}

// AppliedWrites returns which of a session's writes a file contains, or zero if there is no record.
func (tx *Tx) AppliedWrites(id fsapi.SessionID, ino fsapi.Ino) (l fsapi.AppliedWrites, err error) {
	l, _, err = getRecord(tx.peek, appliedWritesKey(tx.vol, id, ino), decodeAppliedWrites)
	return l, err
}

func decodeAppliedWrites(key, v []byte) (fsapi.AppliedWrites, error) {
	d := decoder{b: v}
	l := fsapi.AppliedWrites{Below: d.uint(), Bitmap: d.uint(), AppendSeq: d.uint(), AppendOff: d.size()}
	return l, d.finish(key, "writes of a session")
}

// TrimSession deletes the per-file records that cover only writes numbered less than below. The client must never
// replay those. It does not wait for durability.
func (s *Store) TrimSession(ctx context.Context, id fsapi.SessionID, below uint64) error {
	prefix := namedKey(tabSetting, sessionName(id)+"/file")
	for from := prefix; from != nil; {
		var next []byte
		err := s.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) (err error) {
			next, err = trimWritesPage(w, from, prefixEnd(nil, prefix), below)
			return err
		})
		if err != nil {
			return err
		}
		from = next
	}
	return nil
}

// trimWritesPage runs one transaction of TrimSession. next is the resume key, or nil at the end.
func trimWritesPage(w kv.Tx, from, to []byte, below uint64) (next []byte, err error) {
	var keys [][]byte
	err = w.PeekScan(from, to, func(k, v []byte) (bool, error) {
		if len(keys) == deleteBatch {
			next = slices.Clone(k)
			return false, nil
		}
		l, err := decodeAppliedWrites(k, v)
		if err == nil && l.AllBelow(below) && l.AppendSeq < below {
			keys = append(keys, slices.Clone(k))
		}
		return true, err
	})
	if err != nil {
		return nil, err
	}
	for _, k := range keys {
		if _, _, err := w.Get(k); err != nil { // so that a newer write to this file conflicts, and one to another does not
			return nil, err
		}
		w.Delete(k)
	}
	return next, nil
}

// SaveSession durably stores a session's opaque record. A full bucket is no error: the session may then not survive a crash.
func (s *Store) SaveSession(ctx context.Context, id fsapi.SessionID, value []byte) error {
	return IgnoreQueued(s.PutSetting(ctx, sessionName(id), value))
}

// Sessions returns the records of all sessions that have not ended.
func (s *Store) Sessions(ctx context.Context) (map[fsapi.SessionID][]byte, error) {
	list := map[fsapi.SessionID][]byte{}
	err := s.Settings(ctx, sessionPrefix, func(name string, value []byte) bool {
		if id, err := fsapi.ParseSessionID(strings.TrimPrefix(name, sessionPrefix)); err == nil {
			list[id] = value
		}
		return true
	})
	return list, err
}

// deleteBatch limits the session or request records deleted per transaction.
const deleteBatch = 1000

// EndSession durably deletes a session and all its records. That must precede the release of its locks (promise D13).
func (s *Store) EndSession(ctx context.Context, id fsapi.SessionID) error {
	own := namedKey(tabSetting, sessionName(id))
	for more := true; more; {
		err := s.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) (err error) {
			w.Delete(own)
			from := append(slices.Clip(own), '/')
			_, more, err = deleteRange(w, peekReader{w}, from, prefixEnd(nil, from), deleteBatch)
			return err
		})
		if err != nil {
			return err
		}
	}
	return s.Sync(ctx)
}

// IsDurable reports whether a batch is durable, as far as is known without waiting.
func (s *Store) IsDurable(seq kv.Seq) bool { return s.engine.DurableSeq() >= seq }

// LastSeq returns the sequence number of the newest batch.
func (s *Store) LastSeq() kv.Seq { return s.engine.LastSeq() }

// ReplayRecord is a raw call, write or request record, copied when a volume moves to another store. Key is relative to
// the prefix of its session or volume.
type ReplayRecord struct{ Key, Value []byte }

// SessionRecords returns up to limit replay records of a session in key order, after last. nil starts at the beginning.
func (s *Store) SessionRecords(ctx context.Context, id fsapi.SessionID, last []byte, limit int) ([]ReplayRecord, error) {
	return s.readReplayRecords(ctx, namedKey(tabSetting, sessionName(id)+"/"), last, limit)
}

func (s *Store) readReplayRecords(ctx context.Context, prefix, last []byte, limit int) (list []ReplayRecord, err error) {
	err = s.engine.View(ctx, func(r kv.Reader) error {
		return r.Scan(slices.Concat(prefix, last, []byte{0}), prefixEnd(nil, prefix), func(k, v []byte) (bool, error) {
			list = append(list, ReplayRecord{slices.Clone(k[len(prefix):]), slices.Clone(v)})
			return len(list) < limit, nil
		})
	})
	return list, err
}

// PutSessionRecords durably imports a session's replay records from another store. vol is the volume's id in this
// store. It returns fsapi.Invalid for a malformed key.
func (s *Store) PutSessionRecords(ctx context.Context, id fsapi.SessionID, vol fsapi.VolumeID, list []ReplayRecord) error {
	const kind = len("call")
	return s.update(ctx, kv.UpdateOptions{Sync: true}, func(w kv.Tx) error {
		for _, n := range list {
			switch {
			case len(n.Key) == kind+4 && string(n.Key[:kind]) == "call":
				w.Put(callKey(nil, &fsapi.Call{Session: id, Slot: binary.BigEndian.Uint32(n.Key[kind:])}), n.Value)
			case len(n.Key) == kind+12 && string(n.Key[:kind]) == "file":
				w.Put(appliedWritesKey(vol, id, fsapi.Ino(keyU64(n.Key, kind+4))), n.Value)
			default:
				return fsapi.Errorf(fsapi.Invalid, "%q is not the key of a session record", n.Key)
			}
		}
		return nil
	})
}
