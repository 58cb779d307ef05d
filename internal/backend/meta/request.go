package meta

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file is a persistent duplicate request cache. A request (fsapi.RequestRecord) is stored in the transaction that
// executes it, so that a retry is recognized even after a failover. The records are settings, which older releases
// ignore. Their keys are reused indexes, so a new request replaces an old one without a read or delete.

const (
	requestPrefix = "request/"
	requestKeyLen = 1 + len(requestPrefix) + 4 + 4
)

// MaxRequests is the exclusive upper limit of fsapi.RequestRecord.Index.
const MaxRequests = 1 << 16

func requestsKey(b []byte, vol fsapi.VolumeID) []byte {
	return be32(append(append(b[:0], tabSetting), requestPrefix...), uint32(vol))
}

func requestKey(b []byte, vol fsapi.VolumeID, index uint32) []byte {
	return be32(requestsKey(b, vol), index)
}

func isRequestKey(k []byte) bool {
	return len(k) == requestKeyLen && k[0] == tabSetting && string(k[1:1+len(requestPrefix)]) == requestPrefix
}

// replyIno returns the inode that the reply to the request describes.
func (tx *Tx) replyIno() fsapi.Ino {
	if r := tx.call.Record; r.Ino != 0 || r.Type == 0 {
		return r.Ino
	}
	return fsapi.Ino(tx.resultIno)
}

// putRequest stores the request that the transaction executes.
func (tx *Tx) putRequest() {
	r := tx.call.Record
	if r == nil {
		return
	}
	tx.key = requestKey(tx.key, tx.vol, r.Index)
	v := putInt(tx.val[:0], tx.Now().UnixNano())
	v = putUint(putUint(v, uint64(tx.replyIno())), uint64(r.Type))
	tx.val = putStr(putStr(v, r.Slot), r.ID)
	tx.w.Put(tx.key, tx.val)
}

// publishRequest updates the caller's fsapi.RequestRecord after the commit.
func (tx *Tx) publishRequest() {
	if r := tx.call.Record; r != nil {
		r.Ino, r.At = tx.replyIno(), tx.Now()
	}
}

// Requests returns a volume's stored requests in index order. An undecodable record yields only its index: at worst one
// client sees an error, which is better than blocking all changes.
func (s *Store) Requests(ctx context.Context, vol fsapi.VolumeID) ([]fsapi.RequestRecord, error) {
	records, err := s.RequestRecords(ctx, vol, nil, MaxRequests)
	list := make([]fsapi.RequestRecord, 0, len(records))
	for _, n := range records {
		index, ok := requestIndex(n.Key)
		if !ok {
			continue
		}
		d := decoder{b: n.Value}
		r := fsapi.RequestRecord{Index: index, At: timeOf(d.int()), Ino: fsapi.Ino(d.uint()), Type: fsapi.FileType(d.byte()), Slot: d.str(), ID: d.str()}
		if !d.done() {
			r = fsapi.RequestRecord{Index: index}
		}
		list = append(list, r)
	}
	return list, err
}

func requestIndex(key []byte) (index uint32, ok bool) {
	if len(key) != 4 {
		return 0, false
	}
	index = binary.BigEndian.Uint32(key)
	return index, index < MaxRequests
}

// DeleteRequests removes requests of a volume. It does not wait until that is durable.
func (s *Store) DeleteRequests(ctx context.Context, vol fsapi.VolumeID, indexes []uint32) error {
	for part := range slices.Chunk(indexes, deleteBatch) {
		if err := s.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
			for _, index := range part {
				w.Delete(requestKey(nil, vol, index))
			}
			return nil
		}); err != nil {
			return err
		}
	}
	return nil
}

// RequestRecords is like SessionRecords for a volume's requests.
func (s *Store) RequestRecords(ctx context.Context, vol fsapi.VolumeID, last []byte, limit int) ([]ReplayRecord, error) {
	return s.readReplayRecords(ctx, requestsKey(nil, vol), last, limit)
}

// PutRequestRecords is like PutSessionRecords for a volume's requests.
func (s *Store) PutRequestRecords(ctx context.Context, vol fsapi.VolumeID, list []ReplayRecord) error {
	return s.update(ctx, kv.UpdateOptions{Sync: true}, func(w kv.Tx) error {
		for _, n := range list {
			index, ok := requestIndex(n.Key)
			if !ok {
				return fsapi.Errorf(fsapi.Invalid, "%q is not the index of a request", n.Key)
			}
			w.Put(requestKey(nil, vol, index), n.Value)
		}
		return nil
	})
}
