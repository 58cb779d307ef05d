package osfs_test

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"testing"
	"testing/iotest"

	"github.com/strakefs/strake/internal/core/osfs"
)

// That these reads reach the device is tested on loop devices, in test/realfs.
func TestUncachedReadsNeedNoAlignment(t *testing.T) {
	data := make([]byte, 3<<20+17)
	rand.Read(data)
	open := func(size int) osfs.File {
		name := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(name, data[:size], 0o600); err != nil {
			t.Fatal(err)
		}
		f, err := osfs.Uncached(osfs.OS{}).OpenFile(name, os.O_RDONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { f.Close() })
		return f
	}
	if err := iotest.TestReader(open(100), data[:100]); err != nil {
		t.Error(err)
	}
	f := open(len(data))
	for _, off := range []int{0, 1, 4095, 4096, 1<<20 + 5, len(data) - 1, len(data)} {
		for _, size := range []int{1, 4096, 4097, 2<<20 + 1} {
			p, want := make([]byte, size), data[off:min(off+size, len(data))]
			if n, err := f.ReadAt(p, int64(off)); string(p[:n]) != string(want) || (err == nil) != (n == size) {
				t.Errorf("%d bytes at %d: got %d, %v", size, off, n, err)
			}
		}
	}
}
