package gateway

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/s3"
	"github.com/strakefs/strake/internal/vfs"
)

// chunksOf returns the chunks of an object in the bucket.
func (r *rig) chunksOf(key string) (ids []fsapi.ChunkID) {
	box, err := r.fs.Lookup(r.Context(), fsapi.Root, fsapi.RootIno, "box")
	r.ok(err)
	a, err := r.fs.Lookup(r.Context(), fsapi.Root, box.Ino, key)
	r.ok(err)
	r.ok(r.meta.View(r.Context(), r.volume, func(tx *meta.Tx) error {
		exts, err := tx.Extents(a.Ino, 0, fsapi.MaxFileSize, 1000)
		for _, e := range exts {
			ids = append(ids, e.Chunk)
		}
		return err
	}))
	return ids
}

func TestSecondCopyLeavesWhileTheBodyArrives(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		var sent atomic.Bool
		second := blobtest.NewDrive(2)
		second.Fail = func(op, _ string) error {
			sent.CompareAndSwap(false, op == "Write")
			return nil
		}
		r.driveSet.Add(second)
		r.stages = true
		n := r.serving()
		r.publicBucket()
		box, _ := r.fs.Lookup(t.Context(), fsapi.Root, fsapi.RootIno, "box")
		r.ok(r.fs.Setxattr(t.Context(), fsapi.Root, box.Ino, vfs.PolicyXattr, []byte("copies=hot:2"), 0))
		door := s3.New(s3.Options{Volumes: n.Volumes, Access: n.Access, Users: n.Users, Clock: clock.Real, Log: n.o.Log, RemoteVolumes: true})

		data := noise(1, 8<<20)
		body, client := io.Pipe()
		go func() {
			client.Write(data[:6<<20])
			time.Sleep(10 * time.Millisecond) // simulated, and far below the age at which data is flushed anyway
			if synctest.Wait(); !sent.Load() {
				t.Error("the second drive has got nothing after 6 MiB of the body")
			}
			client.Write(data[6<<20:])
			client.Close()
		}()
		q, reply := httptest.NewRequest(http.MethodPut, "/box/streamed", body), httptest.NewRecorder()
		q.ContentLength = int64(len(data))
		if door.ServeHTTP(reply, q); reply.Code != http.StatusOK {
			t.Fatal(reply.Body)
		}
		if got := r.staging.Stored.Load(); got != 2 {
			t.Errorf("the node made %d flushes", got)
		}

		r.behind(vfs.Op{Kind: vfs.OpPut, Path: "/box/whole"})
		a, _ := r.fs.Lookup(t.Context(), fsapi.Root, box.Ino, "whole")
		f, err := r.fs.Open(t.Context(), fsapi.Root, a.Ino, vfs.OpenWrite)
		r.ok(err)
		_, err = f.WriteAt(t.Context(), data, 0)
		r.ok(errors.Join(err, f.Sync(t.Context(), false), f.Close()))
		if !slices.Equal(r.chunksOf("streamed"), r.chunksOf("whole")) {
			t.Error("the object has other chunks than the same bytes written at once")
		}
	})
}
