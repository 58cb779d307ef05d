package drivetest

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// beginRewrite writes data as the replacement of a blob, and does not commit it.
func (s *suite) beginRewrite(t *testing.T, name string, data []byte) drive.Writer {
	t.Helper()
	w, err := drive.Rewrite(s.ctx, s.Drive, name, int64(len(data)))
	must(t, err)
	_, err = w.Write(data)
	must(t, err)
	return w
}

func testRewrite(t *testing.T, s *suite) {
	const name = "seg/00/part"
	old := Bytes(1, 5000)
	must(t, s.beginRewrite(t, name, old).Commit(s.ctx)) // a missing blob is created
	s.wantBlob(t, name, old)

	s.beginRewrite(t, name, Bytes(2, 100)).Abort()
	s.wantBlob(t, name, old)

	cancelled, cancel := context.WithCancel(s.ctx)
	cancel()
	wantKind(t, s.beginRewrite(t, name, Bytes(3, 100)).Commit(cancelled), fsapi.Interrupted, name)
	s.wantBlob(t, name, old)

	for _, next := range [][]byte{Bytes(4, len(old)), Bytes(5, s.caps.BigBlob), Bytes(6, 10)} {
		w := s.beginRewrite(t, name, next)
		s.wantBlob(t, name, old)
		must(t, w.Commit(s.ctx))
		old = next
	}
	s.wantBlob(t, name, old)
	s.wantList(t, "", "", name)
	wantKind(t, Put(s.ctx, s.Drive, name, old, 0, len(old)), fsapi.Exist, name)
}

func testRewriteLeavesNoGap(t *testing.T, s *suite) {
	data := Bytes(1, 100)
	s.put(t, "part", data)
	rewriting, done := context.WithCancel(s.ctx)
	var reader sync.WaitGroup
	defer reader.Wait()
	defer done()
	reader.Go(func() {
		for i := 0; i < 2000 && rewriting.Err() == nil; i++ {
			if _, err := s.Stat(s.ctx, "part"); errors.Is(err, fsapi.NotExist) {
				t.Errorf("the blob is missing during a rewrite: %v", err)
				return
			}
		}
	})
	for range 5 {
		must(t, s.beginRewrite(t, "part", data).Commit(s.ctx))
	}
}
