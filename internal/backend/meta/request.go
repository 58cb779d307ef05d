package meta

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// The requests that a volume has carried out lately (fsapi.Request) lie among the settings, which earlier releases ignore.
// Their keys are indexes that the volume reuses, so that a new request replaces an old one without a read or a delete.

const (
	requestPrefix = "request/"
	requestKeyLen = 1 + len(requestPrefix) + 4 + 4
)

// MaxRequests is above every fsapi.Request.Index.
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

// Made names the inode that the transaction's call has made, if that is not the last one that it created.
func (tx *Tx) Made(ino fsapi.Ino) { tx.result = uint64(ino) }

// answered is the inode that the answer to the transaction's request describes.
func (tx *Tx) answered() fsapi.Ino {
	if r := tx.call.Request; r.Ino != 0 || r.Type == 0 {
		return r.Ino
	}
	return fsapi.Ino(tx.result)
}

// putRequest stores the request that the transaction carries out.
func (tx *Tx) putRequest() {
	r := tx.call.Request
	if r == nil {
		return
	}
	tx.key = requestKey(tx.key, tx.vol, r.Index)
	v := putInt(tx.val[:0], tx.Now().UnixNano())
	v = putUint(putUint(v, uint64(tx.answered())), uint64(r.Type))
	tx.val = putStr(putStr(v, r.Slot), r.ID)
	tx.w.Put(tx.key, tx.val)
}

// publishRequest tells the owner of the transaction's request that it is stored.
func (tx *Tx) publishRequest() {
	if r := tx.call.Request; r != nil {
		r.Ino, r.At = tx.answered(), tx.Now()
	}
}

// Requests are the stored requests of a volume, by index. One that cannot be decoded has only its index: it costs a
// client an error at most, and must not keep the volume from changing.
func (s *Store) Requests(ctx context.Context, vol fsapi.VolumeID) ([]fsapi.Request, error) {
	notes, err := s.RequestNotes(ctx, vol, nil, MaxRequests)
	list := make([]fsapi.Request, 0, len(notes))
	for _, n := range notes {
		index, ok := requestIndex(n.Key)
		if !ok {
			continue
		}
		d := dec{b: n.Value}
		r := fsapi.Request{Index: index, At: timeOf(d.int()), Ino: fsapi.Ino(d.uint()), Type: fsapi.FileType(d.byte()), Slot: d.str(), ID: d.str()}
		if !d.done() {
			r = fsapi.Request{Index: index}
		}
		list = append(list, r)
	}
	return list, err
}

func requestIndex(note []byte) (index uint32, ok bool) {
	if len(note) != 4 {
		return 0, false
	}
	index = binary.BigEndian.Uint32(note)
	return index, index < MaxRequests
}

// DeleteRequests removes requests of a volume. It does not wait until that is durable.
func (s *Store) DeleteRequests(ctx context.Context, vol fsapi.VolumeID, indexes []uint32) error {
	for part := range slices.Chunk(indexes, endStep) {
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

// RequestNotes is SessionNotes for the requests of a volume.
func (s *Store) RequestNotes(ctx context.Context, vol fsapi.VolumeID, last []byte, most int) ([]SessionNote, error) {
	return s.notes(ctx, requestsKey(nil, vol), last, most)
}

// PutRequestNotes is PutSessionNotes for the requests of a volume.
func (s *Store) PutRequestNotes(ctx context.Context, vol fsapi.VolumeID, list []SessionNote) error {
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
