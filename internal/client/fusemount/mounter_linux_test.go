package fusemount

import (
	"os"
	"path/filepath"
	"testing"
)

func TestCopySelfRetriesAFailedRename(t *testing.T) {
	m := &Mounter{o: Options{Dir: t.TempDir()}}
	if err := os.Mkdir(filepath.Join(m.o.Dir, "strake"), 0o700); err != nil {
		t.Fatal(err)
	}
	for try := range 2 {
		if m.copySelf() == nil {
			t.Errorf("attempt %d succeeded, although a directory is in the way", try)
		}
	}
}
