package s3

import (
	"bytes"
	"context"
	"crypto/md5"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"

	"github.com/strakefs/strake/internal/door/s3/md5lanes"
	"github.com/strakefs/strake/internal/vfs"
)

// watchedFile calls onWrite instead of writing.
type watchedFile struct {
	vfs.File
	onWrite func(off int64)
}

func (f watchedFile) WriteAt(_ context.Context, p []byte, off int64) (int, error) {
	f.onWrite(off)
	return len(p), nil
}

func TestMD5RunsBesideTheWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data := bytes.Repeat([]byte("abc"), pieceBytes)
		q := &request{Door: &Door{md5: md5lanes.New(1)}, ctx: t.Context()}
		in := &requestBody{in: bytes.NewReader(data), size: -1, conn: http.NewResponseController(httptest.NewRecorder())}
		// With vector code, hashing waits for the bytes of another upload. A probe finds out whether it does.
		other, probe := q.md5.Open(), q.md5.Open()
		probe.Add(data, func() {})
		synctest.Wait()
		deferred := probe.Pending()
		probe.Close()
		err := q.streamToFile(in, watchedFile{onWrite: func(off int64) {
			if off < 2*pieceBytes {
				return
			}
			if synctest.Wait(); in.asyncMD5.Pending() != 2*deferred {
				t.Error("the writes have waited for the MD5")
			}
			other.Close()
			if synctest.Wait(); in.asyncMD5.Pending() != 0 {
				t.Error("the MD5 waits for a write")
			}
		}})
		if err != nil || [md5.Size]byte(in.finishMD5()) != md5.Sum(data) {
			t.Errorf("wrong MD5: %v", err)
		}
	})
}
