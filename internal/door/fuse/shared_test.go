//go:build linux

package fuse

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
	"github.com/strakefs/strake/test/harness"
)

// late is a file system whose changes a mount hears of when it has asked for attributes already.
type late struct{ vfs.FS }

func (late) Watch(func(fsapi.Change)) (stop func()) { return func() {} }

// TestOthersAppend: who reads a file that grows on another machine sees no byte that nobody wrote.
func TestOthersAppend(t *testing.T) {
	t.Run("remote mount", func(t *testing.T) { othersAppend(t, Options{Shared: true}) })
	t.Run("read-only server", func(t *testing.T) { othersAppend(t, Options{ReadOnly: true}) })
}

func othersAppend(t *testing.T, kind Options) {
	fs := model.New(model.Options{})
	s := mountFS(t, late{fs}, func(o *Options) {
		o.Shared, o.ReadOnly, o.AttrTimeout = kind.Shared, kind.ReadOnly, time.Millisecond
	})
	a := put(t, fs, "log", "one ")
	f, err := os.Open(filepath.Join(s.Dir(), "log"))
	must(t, err)
	defer f.Close()
	got := make([]byte, 100)
	n, err := f.Read(got)
	must(t, err)
	for _, text := range []string{"two ", "three "} {
		w, err := fs.Open(context.Background(), other, a.Ino, vfs.OpenWrite|vfs.OpenAppend)
		must(t, err)
		_, err = w.WriteAt(context.Background(), []byte(text), 0)
		must(t, err)
		must(t, w.Close())
		harness.Until(t, "the kernel knows the new size", func() bool {
			info, err := f.Stat()
			must(t, err)
			return info.Size() == int64(n+len(text))
		})
		more, err := f.Read(got[n:])
		must(t, err)
		n += more
	}
	if string(got[:n]) != "one two three " {
		t.Errorf("read %q", got[:n])
	}
}
