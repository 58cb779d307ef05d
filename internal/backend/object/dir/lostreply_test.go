package dir_test

import (
	"io/fs"
	"os"
	"testing"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/dir"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// TestLostReplies writes objects on a file server that does what it is asked and says
// otherwise, as over a network that loses replies, and that keeps removed files.
func TestLostReplies(t *testing.T) {
	m := osfstest.NewMem(osfstest.MemOptions{})
	f := osfstest.NewFault(m, nil)
	s := opened(t, dir.Options{FS: f, Path: "/b"})
	defer s.Close()
	f.SetRule(func(c osfstest.Call) osfstest.Outcome {
		switch c.Op {
		case osfstest.OpLink, osfstest.OpMkdirAll:
			return osfstest.Outcome{Err: fs.ErrExist, Late: true}
		case osfstest.OpRename, osfstest.OpRemove:
			return osfstest.Outcome{Err: fs.ErrNotExist, Late: true}
		}
		return osfstest.Outcome{}
	})
	v, err := object.PutBytes(t.Context(), s, "a/x", []byte("one"), object.IfAbsent())
	if err != nil {
		t.Fatalf("put if absent: %v", err)
	}
	if _, err = object.PutBytes(t.Context(), s, "a/x", []byte("two"), object.IfVersion(v)); err != nil {
		t.Fatalf("put if version: %v", err)
	}
	file, err := m.OpenFile("/b/a/.nfs0001", os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	file.Close()
	n := 0
	if err := s.List(t.Context(), "", "", func(object.Object) error { n++; return nil }); err != nil || n != 1 {
		t.Errorf("listed %d objects, %v", n, err)
	}
	if err := s.Delete(t.Context(), "a/x"); err != nil {
		t.Errorf("delete: %v", err)
	}
}
