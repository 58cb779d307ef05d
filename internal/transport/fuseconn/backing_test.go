package fuseconn

import (
	"os"
	"path/filepath"
	"testing"
)

// TestReads: a file counts as read while somebody else has it open.
func TestReads(t *testing.T) {
	name := filepath.Join(t.TempDir(), "copy")
	f, err := os.Create(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	reader, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	var c Conn
	if !c.BackingInUse(f) {
		t.Error("nobody reads a file that is open")
	}
	if err := reader.Close(); err != nil {
		t.Fatal(err)
	}
	if c.BackingInUse(f) {
		t.Error("somebody reads a file that is closed")
	}
}
