package blob

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/strakefs/strake/internal/backend/blob/frame"
	"github.com/strakefs/strake/internal/backend/blob/segment"
	"github.com/strakefs/strake/internal/backend/blob/slab"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// DirEntry is one frame in a segment's directory.
type DirEntry struct {
	Chunk   fsapi.ChunkID
	Offset  uint32    // of the frame's header in the file
	Length  uint32    // of the whole frame
	Len     uint32    // plaintext bytes
	Ino     fsapi.Ino // the first owner, or 0 where it is not known
	FileOff int64     // where in the first owner's file
	Volume  fsapi.VolumeID
}

// SegmentReader reads one replica or sharded copy of a segment through the segment's own directory, without the
// metadata. It returns only verified data. Safe for concurrent use.
type SegmentReader struct {
	src        segmentSource
	head       segment.Header
	foot       segment.Footer
	dir        []DirEntry
	keys       Keys
	codecs     *frame.Codecs
	pool       *slab.Pool
	maxRequest int64 // bytes
}

// maxDirectory bounds a sealed directory in bytes.
const maxDirectory = segment.MaxFrames*segment.EntrySize + 64

// OpenSegment reads and verifies a segment's header, footer and directory on one drive. It returns fsapi.NotExist,
// fsapi.Corrupt naming segment and drive, or the drive's error.
func (pi *partIO) OpenSegment(ctx context.Context, d drive.Drive, id fsapi.SegmentID) (*SegmentReader, error) {
	return pi.openSegment(ctx, &replicaSource{id: id, driveID: d.Info().ID, d: d}, id)
}

// OpenShards is OpenSegment for a segment of size bytes in shards.
func (pi *partIO) OpenShards(ctx context.Context, id fsapi.SegmentID, size int64, c *fsapi.Placement) (*SegmentReader, error) {
	return pi.openSegment(ctx, pi.shardSource(id, size, c), id)
}

// Open returns a reader for the first replica or sharded copy that opens and matches the segment's record.
func (pi *partIO) Open(ctx context.Context, seg *fsapi.Segment) (*SegmentReader, error) {
	var errs []error
	for _, src := range pi.sources(seg.ID, locationOf(seg), 0) {
		r, err := pi.openSegment(ctx, src, seg.ID)
		if err == nil {
			err = r.checkRecord(seg)
		}
		if err == nil {
			return r, nil
		}
		errs = append(errs, err)
	}
	if len(errs) == 0 {
		return nil, fsapi.Errorf(fsapi.Corrupt, "segment %v has no copies on record", seg.ID)
	}
	return nil, fsapi.Wrap(fsapi.KindOf(errs[0]), errors.Join(errs...), "open segment "+seg.ID.String())
}

// checkRecord returns fsapi.Corrupt if the segment differs from its record.
func (r *SegmentReader) checkRecord(seg *fsapi.Segment) error {
	if actual := r.Record(); actual.Volume != seg.Volume || actual.Size != seg.Size || actual.Payload != seg.Payload || actual.Frames != seg.Frames {
		return r.wrapError(fsapi.Errorf(fsapi.Corrupt, "it says volume %d, %d bytes, %d frames; its record says volume %d, %d bytes, %d frames",
			actual.Volume, actual.Size, actual.Frames, seg.Volume, seg.Size, seg.Frames))
	}
	return nil
}

func (pi *partIO) newSegmentReader(src segmentSource) *SegmentReader {
	return &SegmentReader{src: src, keys: pi.o.Keys, codecs: pi.codecs, pool: pi.pool, maxRequest: pi.o.requestBytes()}
}

func (pi *partIO) openSegment(ctx context.Context, src segmentSource, id fsapi.SegmentID) (*SegmentReader, error) {
	r := pi.newSegmentReader(src)
	if err := r.open(ctx, id); err != nil {
		return nil, r.wrapError(err)
	}
	return r, nil
}

func (r *SegmentReader) wrapError(err error) error {
	return fsapi.Wrap(fsapi.KindOf(err), err, r.src.String())
}

func (r *SegmentReader) open(ctx context.Context, id fsapi.SegmentID) error {
	size, err := r.src.size(ctx)
	if err != nil {
		return err
	}
	if size < segment.HeaderSize+segment.FooterSize || size > segment.MaxSize {
		return fsapi.Errorf(fsapi.Corrupt, "%d bytes are too few for a segment: cut short or torn", size)
	}
	var head [segment.HeaderSize]byte
	if err = r.src.readAt(ctx, 0, head[:]); err != nil {
		return err
	}
	var foot [segment.FooterSize]byte
	if err = r.src.readAt(ctx, size-segment.FooterSize, foot[:]); err != nil {
		return err
	}
	if r.head, err = segment.ParseHeader(head[:]); err != nil {
		return err
	}
	if r.foot, err = segment.ParseFooter(foot[:], size); err != nil {
		return err
	}
	if r.head.ID != id || r.foot.ID != id || r.foot.HeaderCRC != binary.LittleEndian.Uint32(head[segment.HeaderSize-4:]) {
		return fsapi.Errorf(fsapi.Corrupt, "it is segment %v by its header, %v by its footer", r.head.ID, r.foot.ID)
	}
	return r.openDirectory(ctx, segment.DirectoryAAD(head[:], foot[:]))
}

func (r *SegmentReader) openDirectory(ctx context.Context, aad []byte) error {
	if r.foot.DirLength > maxDirectory {
		return fsapi.Errorf(fsapi.Corrupt, "segment directory of %d bytes", r.foot.DirLength)
	}
	key, c, err := directoryKey(r.keys, r.head.ID)
	if err != nil {
		return err
	}
	if c != r.foot.Cipher {
		return fsapi.Errorf(fsapi.Corrupt, "segment directory sealed with %v, the store uses %v", r.foot.Cipher, c)
	}
	sealed := make([]byte, r.foot.DirLength)
	if err = r.src.readAt(ctx, int64(r.foot.DirOffset), sealed); err != nil {
		return err
	}
	plain, err := key.OpenBytes(nil, 0, aad, sealed)
	if err != nil {
		if owner := r.checkOwner(ctx); owner != nil {
			err = fsapi.Errorf(fsapi.KindOf(err), "%w: %w", err, owner)
		}
		return fsapi.Wrap(fsapi.KindOf(err), err, "open the segment directory")
	}
	entries, err := segment.ParseDirectory(plain, r.foot.Frames, int64(r.foot.DirOffset))
	if err != nil {
		return err
	}
	r.dir = make([]DirEntry, len(entries))
	for i, e := range entries {
		r.dir[i] = DirEntry{e.Chunk, e.Offset, e.Length, e.Len, e.Ino, e.FileOff, r.head.Volume}
	}
	return nil
}

// ErrForeign says that a segment is well-formed, but that no key of this store opens its directory or its first frame. It
// most likely belongs to another store.
var ErrForeign = errors.New("no key of this store opens it")

// ErrMaybeForeign is ErrForeign for a segment whose frames are unencrypted, like those of this store's volume with its number.
// It may as well be this store's, with a damaged directory.
var ErrMaybeForeign = fmt.Errorf("%w, and its frames are not encrypted", ErrForeign)

// checkOwner tells damage from another store's key, for a segment whose directory does not open. It returns ErrForeign,
// ErrMaybeForeign, the drive's error, or nil for a segment of this store.
func (r *SegmentReader) checkOwner(ctx context.Context) error {
	var b [frame.HeaderSize]byte
	if err := r.src.readAt(ctx, segment.HeaderSize, b[:]); err != nil {
		return err
	}
	h, err := frame.Parse(b[:])
	if err != nil {
		return ErrForeign
	}
	if h.Cipher == fsapi.CipherNone {
		if _, own, err := r.keys.Current(h.Volume); err == nil && own == fsapi.CipherNone {
			return ErrMaybeForeign
		}
		return ErrForeign
	}
	_, err = r.readFrame(ctx, DirEntry{Chunk: h.Chunk, Offset: segment.HeaderSize, Length: uint32(h.Size()), Len: h.Len}, &frameBuffers{})
	if errors.Is(err, fsapi.Corrupt) || errors.Is(err, ErrNoKey) {
		return ErrForeign
	}
	return err
}

// Header returns the segment's header.
func (r *SegmentReader) Header() segment.Header { return r.head }

// Size returns the segment's size in bytes.
func (r *SegmentReader) Size() int64 { return int64(r.foot.Size) }

// Record reconstructs the segment's record, without its copies, for rebuilding metadata.
func (r *SegmentReader) Record() fsapi.Segment {
	return fsapi.Segment{
		ID: r.head.ID, Volume: r.head.Volume, Size: r.Size(), Payload: r.foot.Payload(),
		Frames: r.foot.Frames, Created: r.head.Created,
	}
}

// Location returns the location of an entry's frame.
func (r *SegmentReader) Location(e DirEntry) fsapi.Location {
	return fsapi.Location{Segment: r.head.ID, Offset: e.Offset, Length: e.Length}
}

// Directory returns the entries ordered by offset. The caller must not modify them.
func (r *SegmentReader) Directory() []DirEntry { return r.dir }

// Verify reads and opens every frame, and returns the first error.
func (r *SegmentReader) Verify(ctx context.Context) error {
	var mem frameBuffers
	for _, frames := range r.planRequests() {
		if len(frames) > 1 && ctx.Err() == nil {
			var bad error
			frames, _ = frames.read(ctx, r.src, r.pool, func(f frameRange, sealed []byte) {
				if _, err := r.openFrame(r.dir[f.n], sealed, &mem); bad == nil {
					bad = r.wrapFrame(r.dir[f.n], err)
				}
			})
			if bad != nil {
				return bad
			}
		}
		for _, f := range frames { // read the rest singly, to find out which frame is unreadable
			if err := ctx.Err(); err != nil {
				return fsapi.Wrap(fsapi.KindOf(err), err, "verify "+r.src.String())
			}
			if _, err := r.readFrameInto(ctx, r.dir[f.n], &mem); err != nil {
				return err
			}
		}
	}
	return nil
}

// maxDiskVerifyBytes bounds a verifying request to a drive other than a bucket. Larger ones would take more memory and
// be no faster.
const maxDiskVerifyBytes = 2 << 20

// planRequests returns requests that cover all frames.
func (r *SegmentReader) planRequests() []rangeRequest {
	frames := make([]frameRange, len(r.dir))
	for n, e := range r.dir {
		frames[n] = frameRange{n: n, off: int64(e.Offset), end: int64(e.Offset) + int64(e.Length)}
	}
	cost := r.src.cost()
	l := coalesceLimits{gap: cost.gap, totalGap: math.MaxInt64, size: r.maxRequest}
	if !cost.bucket {
		l.size = min(l.size, maxDiskVerifyBytes)
	}
	return coalesce(frames, l)
}

// ReadFrame returns the verified plaintext of one frame, which the caller owns. Errors name chunk, segment and drive.
func (r *SegmentReader) ReadFrame(ctx context.Context, e DirEntry) ([]byte, error) {
	return r.readFrameInto(ctx, e, &frameBuffers{})
}

// frameBuffers lets Verify reuse its buffers and key across frames.
type frameBuffers struct {
	sealed, plain []byte
	key           *frame.Key // of the last frame
	keyName       keyName
}

// resizeBuffer returns n bytes of undefined content, reusing b if it is large enough.
func resizeBuffer(b []byte, n uint32) []byte {
	if uint32(cap(b)) >= n { // at most frame.MaxSize
		return b[:n]
	}
	return make([]byte, n)
}

// readFrameInto is like ReadFrame, but the result aliases mem.
func (r *SegmentReader) readFrameInto(ctx context.Context, e DirEntry, mem *frameBuffers) ([]byte, error) {
	out, err := r.readFrame(ctx, e, mem)
	if err != nil {
		return nil, r.wrapFrame(e, err)
	}
	return out, nil
}

// wrapFrame names chunk, segment and drive in an error, which may be nil.
func (r *SegmentReader) wrapFrame(e DirEntry, err error) error {
	if err == nil {
		return nil
	}
	return fsapi.Wrap(fsapi.KindOf(err), r.wrapError(err), "chunk "+e.Chunk.String())
}

func (r *SegmentReader) readFrame(ctx context.Context, e DirEntry, mem *frameBuffers) ([]byte, error) {
	if e.Length > frame.MaxSize {
		return nil, fsapi.Errorf(fsapi.Corrupt, "frame of %d bytes", e.Length)
	}
	mem.sealed = resizeBuffer(mem.sealed, e.Length)
	if err := r.src.readAt(ctx, int64(e.Offset), mem.sealed); err != nil {
		return nil, err
	}
	return r.openFrame(e, mem.sealed, mem)
}

// openFrame verifies a frame and decodes it into mem. It may overwrite sealed.
func (r *SegmentReader) openFrame(e DirEntry, sealed []byte, mem *frameBuffers) ([]byte, error) {
	if e.Len > policy.MaxChunk {
		return nil, fsapi.Errorf(fsapi.Corrupt, "chunk of %d bytes", e.Len)
	}
	h, err := parseFrame(sealed, len(sealed), expectedFrame{r.head.Volume, r.head.ID, e.Chunk, e.Len})
	if err != nil {
		return nil, err
	}
	if name := (keyName{h.Segment, h.Volume, h.Key, h.Cipher}); mem.key == nil || mem.keyName != name {
		k, err := deriveKey(r.keys, name)
		if err != nil {
			return nil, missingKeyError(err)
		}
		mem.key, mem.keyName = k, name
	}
	l, err := frame.NewLayout(mem.key, &h, sealed)
	if err != nil {
		return nil, err
	}
	mem.plain = resizeBuffer(mem.plain, h.Len)
	return mem.plain, l.Decode(r.codecs, mem.plain, 0, sealed[l.Span(0, len(mem.plain)).Off:])
}
