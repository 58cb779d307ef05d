package textfile

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestReadRefusesLargeFiles(t *testing.T) {
	name := filepath.Join(t.TempDir(), "disk.img")
	if err := os.WriteFile(name, make([]byte, MaxSize), 0o600); err != nil {
		t.Fatal(err)
	}
	if b, err := Read(name); err != nil || len(b) != MaxSize {
		t.Errorf("a file at the limit: %d bytes, %v", len(b), err)
	}
	if err := os.Truncate(name, MaxSize+1); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{name, "/dev/zero"} {
		if b, err := Read(name); b != nil || err == nil || !strings.Contains(err.Error(), name+" has more than 4 MiB") {
			t.Errorf("%s: %d bytes, %v", name, len(b), err)
		}
	}
}
