package meta

import (
	"context"
	"encoding/binary"
	"math"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const heatVersion = 1

// appendHeat encodes a segment's access statistics. Tiering uses them as a hint; they may be stale or missing.
func appendHeat(b []byte, h *fsapi.Heat) []byte {
	b = putTime(append(b, heatVersion), 0, h.LastRead)
	b = putTime(b, h.LastRead.Unix(), h.BurstStart)
	return be64(b, math.Float64bits(h.Count))
}

func decodeHeat(key, v []byte) (fsapi.Heat, error) {
	var h fsapi.Heat
	if len(key) != segmentKeyLen {
		return h, corrupt(key, "bad key")
	}
	copy(h.Segment[:], key[1:])
	d := newDecoder(v, heatVersion)
	h.LastRead = d.time(0)
	h.BurstStart = d.time(h.LastRead.Unix())
	if b := d.take(8); len(b) == 8 {
		h.Count = math.Float64frombits(binary.BigEndian.Uint64(b))
	}
	if !(h.Count >= 0 && h.Count <= math.MaxFloat32) {
		d.fail()
	}
	return h, d.finish(key, "access statistics")
}

// PutHeats stores access statistics, skipping segments that no longer exist. They are durable after Sync.
func (s *Store) PutHeats(ctx context.Context, list []fsapi.Heat) error {
	return s.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
		for i := range list {
			_, ok, err := w.Get(segmentKey(nil, tabSegment, list[i].Segment))
			if err != nil {
				return err
			}
			if ok {
				w.Put(segmentKey(nil, tabHeat, list[i].Segment), appendHeat(nil, &list[i]))
			}
		}
		return nil
	})
}

// Heats calls fn for the stored access statistics in segment order, until fn returns false.
// It fails if ctx ends, so fn need not check that.
func (s *Store) Heats(ctx context.Context, fn func(fsapi.Heat) bool) error {
	return scanBySegment(ctx, s.engine, tabHeat, fsapi.SegmentID{}, decodeHeat, nil, fn)
}
