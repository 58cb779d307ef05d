package recovery

import (
	"context"
	"encoding/hex"
	"errors"
	"log/slog"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store"
)

// DebugRecord is one metadata record, as text.
type DebugRecord struct {
	Table string `json:"table"`
	Key   string `json:"key"`
	Value string `json:"value"`
}

// Opener opens the store of a data directory that no server is using, without starting its loops. asked prompts
// for the password, and may be nil. The caller must call closeStore. A higher layer supplies the Opener,
// because drives may be on other nodes.
type Opener func(
	ctx context.Context, cfg config.Config, log *slog.Logger, asked keyring.KEK,
) (n *store.Store, closeStore func(context.Context) error, err error)

// with calls fn with the open store, and logs nothing.
func (open Opener) with(ctx context.Context, cfg config.Config, fn func(n *store.Store) error) error {
	n, closeStore, err := open(ctx, cfg, slog.New(slog.DiscardHandler), nil)
	if err != nil {
		return err
	}
	return errors.Join(fn(n), closeStore(ctx))
}

// DebugKV emits the metadata records whose keys start with a hexadecimal prefix, at most limit of them (0:
// all).
func DebugKV(ctx context.Context, open Opener, cfg config.Config, prefix string, limit int, emit func(DebugRecord) error) error {
	from, err := hex.DecodeString(prefix)
	if err != nil {
		return fsapi.Errorf(fsapi.Invalid, "prefix %q is not hexadecimal: %v", prefix, err)
	}
	return open.with(ctx, cfg, func(n *store.Store) error {
		done := 0
		return n.Engine.View(ctx, func(r kv.Reader) error {
			return r.Scan(from, prefixEnd(from), func(key, value []byte) (bool, error) {
				done++
				table, k, v := meta.DescribeRecord(key, value)
				return limit == 0 || done < limit, emit(DebugRecord{table, k, v})
			})
		})
	})
}

// prefixEnd returns the first key after all that start with p; nil means no bound.
func prefixEnd(p []byte) []byte {
	end := append([]byte(nil), p...)
	for i := len(end) - 1; i >= 0; i-- {
		if end[i]++; end[i] != 0 {
			return end[:i+1]
		}
	}
	return nil
}

// DebugFrameEntry is a frame in a segment's directory.
type DebugFrameEntry struct {
	Chunk   string `json:"chunk"`
	Offset  uint32 `json:"offset"`
	Length  uint32 `json:"length"`
	Len     uint32 `json:"plain"`
	Ino     uint64 `json:"ino"`
	FileOff int64  `json:"file_offset"`
}

// DebugSegmentInfo is a segment's header and directory.
type DebugSegmentInfo struct {
	ID         string            `json:"id"`
	Drive      string            `json:"drive"`
	Size       int64             `json:"size"`
	Volume     uint32            `json:"volume"`
	Created    time.Time         `json:"created"`
	KeyVersion uint32            `json:"key_version"`
	Frames     []DebugFrameEntry `json:"frames"`
}

// DebugSegment reads a segment from the first drive that has it.
func DebugSegment(ctx context.Context, open Opener, cfg config.Config, id string) (DebugSegmentInfo, error) {
	var out DebugSegmentInfo
	err := withSegment(ctx, open, cfg, id, func(r *blob.SegmentReader, d drive.Drive) error {
		h := r.Header()
		out = DebugSegmentInfo{ID: id, Drive: d.Info().Name, Size: r.Size(), Volume: uint32(h.Volume), Created: h.Created, KeyVersion: uint32(h.Key)}
		for _, e := range r.Directory() {
			out.Frames = append(out.Frames, frameEntry(e))
		}
		return nil
	})
	return out, err
}

func frameEntry(e blob.DirEntry) DebugFrameEntry {
	return DebugFrameEntry{e.Chunk.String(), e.Offset, e.Length, e.Len, uint64(e.Ino), e.FileOff}
}

// DebugFrame reads, opens and verifies one frame; plain is the chunk's bytes.
func DebugFrame(ctx context.Context, open Opener, cfg config.Config, id string, index int) (f DebugFrameEntry, plain []byte, err error) {
	err = withSegment(ctx, open, cfg, id, func(r *blob.SegmentReader, _ drive.Drive) error {
		dir := r.Directory()
		if index < 0 || index >= len(dir) {
			return fsapi.Errorf(fsapi.Invalid, "segment %s has frames 0 to %d", id, len(dir)-1)
		}
		f = frameEntry(dir[index])
		plain, err = r.ReadFrame(ctx, dir[index])
		return err
	})
	return f, plain, err
}

func withSegment(ctx context.Context, open Opener, cfg config.Config, id string, fn func(*blob.SegmentReader, drive.Drive) error) error {
	seg, err := fsapi.ParseSegmentID(id)
	if err != nil {
		return err
	}
	return open.with(ctx, cfg, func(n *store.Store) error {
		for _, d := range n.Drives.Set.All() {
			r, err := n.Blob.OpenSegment(ctx, d, seg)
			if errors.Is(err, fsapi.NotExist) {
				continue
			}
			if err != nil {
				return err
			}
			return fn(r, d)
		}
		return fsapi.Errorf(fsapi.NotExist, "no drive has segment %s", id)
	})
}
