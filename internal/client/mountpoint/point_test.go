//go:build linux || darwin

package mountpoint

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// TestAsideOfAnotherUser has somebody else make the directory for strays first, as anybody can in /tmp.
func TestAsideOfAnotherUser(t *testing.T) {
	harness.Root(t)
	for name, prepare := range map[string]func(aside string) error{
		"directory": func(aside string) error { return errors.Join(os.Mkdir(aside, 0o777), os.Chown(aside, 65534, 65534)) },
		"link":      func(aside string) error { return os.Symlink(t.TempDir(), aside) },
	} {
		dir := filepath.Join(t.TempDir(), "Strake")
		p, err := Open(dir)
		if err != nil {
			t.Fatal(err)
		}
		essay := filepath.Join(dir, "essay")
		if err := errors.Join(os.WriteFile(essay, []byte("private"), 0o644), prepare(Aside(dir))); err != nil {
			t.Fatal(err)
		}
		found, err := p.SetAside()
		if _, gone := os.Stat(essay); !found || err == nil || gone != nil {
			t.Errorf("another's %s: found %v, %v; the file: %v", name, found, err, gone)
		}
		p.Release(0)
		p.Close()
	}
}
