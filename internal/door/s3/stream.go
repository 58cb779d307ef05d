package s3

import (
	"errors"
	"io"

	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

const (
	// pieceBytes is how much of a body is received at a time. A piece stays in the processor's cache until it is written.
	pieceBytes = 256 << 10
	// maxUnhashedBytes limits the buffers of one upload that wait for MD5.
	maxUnhashedBytes = 2 << 20
)

// streamToFile writes a request body to f and verifies it. The MD5 is computed asynchronously, together with those of other
// uploads, and may continue while the caller syncs f. The caller must call in.finishMD5 to wait for it, even after an error.
func (q *request) streamToFile(in *requestBody, f vfs.File) error {
	in.asyncMD5 = q.md5.Open()
	if err := httpdoor.CheckQuota(q.ctx, f, 0, in.size); err != nil {
		return err
	}
	ctx := vfs.WithWriteEnd(q.ctx, in.size)
	piece := pieceBytes
	if q.opts.RemoteVolumes { // each write is a round trip
		piece = maxSmallPutBytes
	}
	if in.size >= 0 {
		piece = int(min(int64(piece), max(in.size, 1)))
	}
	for off := int64(0); ; {
		buf, release := httpdoor.Borrow(q.ctx, piece)
		n, err := in.fill(buf)
		if n > 0 {
			if _, werr := f.WriteAt(ctx, buf[:n], off); werr != nil {
				release()
				return werr
			}
			off += int64(n)
		}
		in.asyncMD5.Add(buf[:n], release)
		switch {
		case errors.Is(err, io.EOF):
			return in.verify()
		case err != nil:
			return err
		case len(buf) < piece: // memory is short
			in.asyncMD5.Wait(0)
		default:
			in.asyncMD5.Wait(maxUnhashedBytes / piece)
		}
	}
}
