package tikv

import (
	"context"
	"encoding/json"
	"maps"
	"math"
	"time"

	client "github.com/tikv/client-go/v2/kv"
	"github.com/tikv/client-go/v2/txnkv/transaction"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// commitTimeout limits one commit attempt. The client gives up sooner if TiKV is unreachable.
const commitTimeout = 2 * time.Minute

// begin starts a transaction.
func (c *Client) begin() (*transaction.KVTxn, error) {
	t, err := c.kv.Begin()
	if err != nil {
		return nil, err
	}
	// Disable the client's size limits: pieceBytes and kv.MaxBatchBytes already bound entries and batches.
	t.GetUnionStore().SetEntrySizeLimit(math.MaxUint64, math.MaxUint64)
	t.SetEnableAsyncCommit(true)
	t.SetEnable1PC(true)
	return t, nil
}

// commitTxn commits t and returns its commit timestamp. After an error the outcome is unknown.
func commitTxn(ctx context.Context, t *transaction.KVTxn) (ts uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	t.SetCommitCallback(func(info string, _ error) {
		var i transaction.TxnInfo
		if json.Unmarshal([]byte(info), &i) == nil {
			ts = i.CommitTS
		}
	})
	if err := t.Commit(ctx); err != nil {
		return 0, err
	}
	if ts == 0 {
		return 0, fsapi.Errorf(fsapi.IO, "a commit without a timestamp")
	}
	return ts, nil
}

// commitLayer commits a layer (a run of buffered batches) exactly once, as one transaction, even if an earlier attempt's outcome is
// unknown (T4 in doc.go). It returns a timestamp at which TiKV has the layer and nothing newer. REQUIRES commitMu.
func (s *store) commitLayer(l *layer, m *changeMap) (uint64, error) {
	for {
		ts, err := s.tryCommit(l, m)
		if err == nil {
			s.recordCommit(l, m)
			return ts, nil
		}
		// The conflict is with a new writer or with an earlier attempt. The retry finds out which.
		if !isConflict(err) {
			return 0, s.wrapError(err, "commit")
		}
	}
}

func (s *store) tryCommit(l *layer, m *changeMap) (uint64, error) {
	if err := s.opts.beforeCommit(); err != nil {
		return 0, err
	}
	t, err := s.opts.Client.begin()
	if err != nil {
		return 0, err
	}
	found, err := s.batchGet(s.ctx, t, s.keysToRead(m))
	if err != nil {
		return 0, err
	}
	stored, err := s.checkOwner(found)
	switch {
	case err != nil:
		return 0, err
	case stored.Seq == l.last:
		return t.StartTS(), nil
	case stored != s.committed:
		return 0, fsapi.Errorf(fsapi.Corrupt, "the store is at batch %d, and this server left it at %d", stored.Seq, s.committed.Seq)
	}
	if err := s.writeLayer(t, l, m, found); err != nil {
		return 0, err
	}
	return commitTxn(s.ctx, t)
}

// batchGet reads keys at t's start timestamp.
func (s *store) batchGet(ctx context.Context, t *transaction.KVTxn, keys [][]byte) (map[string]client.ValueEntry, error) {
	ctx, cancel := context.WithTimeout(ctx, s.opts.ReadTimeout)
	defer cancel()
	return t.BatchGet(ctx, keys)
}

// keysToRead returns the keys that a commit of m must read: the head, the position and the counters to add to.
func (s *store) keysToRead(m *changeMap) [][]byte {
	keys := [][]byte{s.keyspace.table(tabHead), s.keyspace.key(tabKey, kv.StateKey())}
	_, _ = m.Scan(nil, nil, func(key []byte, c keyChange) (bool, error) {
		if c.kind == kv.OpAdd {
			keys = append(keys, s.keyspace.key(tabKey, key))
		}
		return true, nil
	})
	return keys
}

// checkOwner returns the stored position, or fsapi.Fenced if the head names another writer.
func (s *store) checkOwner(found map[string]client.ValueEntry) (kv.Position, error) {
	h, p, err := s.keyspace.decodeState(found)
	if err != nil {
		return p, err
	}
	if h.writer != s.head.writer {
		return p, fsapi.Errorf(fsapi.Fenced, "another server, on %s, has taken the store over at %s", h.writerName, h.since.UTC().Format(time.RFC3339))
	}
	return p, nil
}

// writeLayer adds a layer's changes to t.
func (s *store) writeLayer(t *transaction.KVTxn, l *layer, m *changeMap, found map[string]client.ValueEntry) error {
	refs := longRefs(l, m)
	_, err := m.Scan(nil, nil, func(key []byte, c keyChange) (bool, error) {
		tikvKey := s.keyspace.key(tabKey, key)
		if c.kind == kv.OpAdd {
			old := int64(0)
			if b := found[string(tikvKey)].Value; len(b) > 0 {
				old = kv.DecodeCounter(b[1:])
			}
			c = setCounter(old + c.delta)
		}
		if err := s.deletePieces(t, key); err != nil {
			return false, err
		}
		if c.kind == kv.OpDelete {
			return true, t.Delete(tikvKey)
		}
		if ref, ok := refs[string(key)]; ok {
			return true, s.writeLong(t, key, c.value, ref)
		}
		return true, t.Set(tikvKey, append([]byte{tagInline}, c.value...))
	})
	return err
}

// longRefs assigns a reference to each value that must be split. The result is the same for every attempt.
func longRefs(l *layer, m *changeMap) (refs map[string]longRef) {
	_, _ = m.Scan(nil, nil, func(key []byte, c keyChange) (bool, error) {
		if len(c.value) > pieceBytes {
			if refs == nil {
				refs = map[string]longRef{}
			}
			refs[string(key)] = longRef{id: longID{seq: uint64(l.last), n: uint32(len(refs))}, size: uint32(len(c.value))}
		}
		return true, nil
	})
	return refs
}

// deletePieces deletes the pieces of key's current value, if it has any.
func (s *store) deletePieces(t *transaction.KVTxn, key []byte) error {
	ref, ok := s.longValues[string(key)]
	if !ok {
		return nil
	}
	for _, piece := range s.keyspace.pieceKeys(ref) {
		if err := t.Delete(piece); err != nil {
			return err
		}
	}
	return t.Delete(s.keyspace.key(tabLong, key))
}

func (s *store) writeLong(t *transaction.KVTxn, key, value []byte, ref longRef) error {
	for i, piece := range s.keyspace.pieceKeys(ref) {
		if err := t.Set(piece, value[i*pieceBytes:min((i+1)*pieceBytes, len(value))]); err != nil {
			return err
		}
	}
	if err := t.Set(s.keyspace.key(tabLong, key), ref.append(nil)); err != nil {
		return err
	}
	return t.Set(s.keyspace.key(tabKey, key), ref.append([]byte{tagLong}))
}

// recordCommit updates s.longValues and s.committed for a committed layer. REQUIRES commitMu.
func (s *store) recordCommit(l *layer, m *changeMap) {
	if len(s.longValues) > 0 {
		_, _ = m.Scan(nil, nil, func(key []byte, _ keyChange) (bool, error) {
			delete(s.longValues, string(key))
			return true, nil
		})
	}
	maps.Copy(s.longValues, longRefs(l, m))
	if c, ok := m.Get(kv.StateKey()); ok {
		s.committed, _ = kv.DecodePosition(c.value) // the engine wrote it
	}
}
