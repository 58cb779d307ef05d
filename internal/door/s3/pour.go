package s3

import (
	"errors"
	"io"

	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// mostBehind is how many pieces of one upload may wait for their MD5.
const mostBehind = 8

// pour writes a body to a file, and verifies it. Its MD5 is computed beside that, together with
// those of other uploads, and may go on while the caller syncs the file. The caller must call
// in.digest, which waits for it, also after an error.
func (q *request) pour(in *body, f vfs.File) error {
	in.behind = q.md5.Open()
	for off := int64(0); ; {
		buf, release := httpdoor.Borrow(q.ctx, int(in.buffer()))
		n, err := in.fill(buf)
		if n > 0 {
			if _, werr := f.WriteAt(q.ctx, buf[:n], off); werr != nil {
				release()
				return werr
			}
			off += int64(n)
		}
		in.behind.Add(buf[:n], release)
		switch {
		case errors.Is(err, io.EOF):
			return in.verify()
		case err != nil:
			return err
		case len(buf) < smallPut: // memory is short
			in.behind.Wait(0)
		default:
			in.behind.Wait(mostBehind)
		}
	}
}
