package blob

import (
	"github.com/strakefs/strake/internal/backend/blob/frame"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// expectedFrame holds the header fields that a frame must have, which detects misdirected reads.
type expectedFrame struct {
	volume  fsapi.VolumeID
	segment fsapi.SegmentID
	chunk   fsapi.ChunkID
	length  uint32 // plaintext bytes
}

// parseFrame parses the header of a frame of size bytes, and checks it against w.
func parseFrame(head []byte, size int, w expectedFrame) (frame.Header, error) {
	h, err := frame.Parse(head)
	switch {
	case err != nil:
		return h, err
	case h.Volume != w.volume || h.Segment != w.segment || h.Chunk != w.chunk || h.Len != w.length:
		return h, fsapi.Errorf(fsapi.Corrupt, "found another frame there: chunk %v of %d bytes in segment %v of volume %d", h.Chunk, h.Len, h.Segment, h.Volume)
	case h.Size() != size:
		return h, fsapi.Errorf(fsapi.Corrupt, "the frame has %d bytes, want %d", h.Size(), size)
	}
	return h, nil
}

// parseLayout returns the layout of the chunk's frame at loc, which begins with head. It may overwrite head.
func (r *chunkRead) parseLayout(head []byte, loc fsapi.Location) (*frame.Layout, error) {
	h, err := parseFrame(head, int(loc.Length), expectedFrame{r.vol, loc.Segment, r.chunk.ID, r.chunk.Len})
	if err != nil {
		return nil, err
	}
	k, err := r.s.keys.get(keyName{h.Segment, h.Volume, h.Key, h.Cipher})
	if err != nil {
		return nil, missingKeyError(err)
	}
	return frame.NewLayout(k, &h, head)
}

// decodeFrame serves the read from a whole frame of a segment. It may overwrite sealed.
func (r *chunkRead) decodeFrame(sealed []byte, seg fsapi.SegmentID) error {
	l, err := r.parseLayout(sealed, fsapi.Location{Segment: seg, Length: uint32(len(sealed))})
	if err != nil {
		return err
	}
	span := l.Span(r.off, len(r.p))
	if err = r.decodeSpan(l, span, sealed[span.Off:span.End]); err == nil {
		r.s.stats.bytesRead.Add(uint64(len(sealed) - (span.End - span.Off)))
	}
	return err
}

// decodeSpan serves the read from the blocks that it needs. It may overwrite sealed.
func (r *chunkRead) decodeSpan(l *frame.Layout, span frame.Span, sealed []byte) (err error) {
	if r.cachePages {
		err = r.decodeIntoPages(l, span, sealed)
	} else {
		err = l.Decode(r.s.codecs, r.p, r.off, sealed)
	}
	if err == nil {
		r.s.stats.framesRead.Add(1)
		r.s.stats.bytesRead.Add(uint64(len(sealed)))
	}
	return err
}

// decodeCopy is like decodeFrame, but leaves sealed as it is.
func (r *chunkRead) decodeCopy(sealed []byte, seg fsapi.SegmentID) error {
	buf := r.s.pool.Get(len(sealed))
	defer r.s.pool.Put(buf)
	copy(buf.B, sealed)
	return r.decodeFrame(buf.B, seg)
}

func (r *chunkRead) decodeInline(sealed []byte) error {
	h, err := frame.Parse(sealed)
	if err == nil {
		err = r.decodeCopy(sealed, h.Segment)
	}
	if err != nil {
		return fsapi.Wrap(fsapi.Corrupt, err, "inline frame of chunk "+r.chunk.ID.String())
	}
	return nil
}
