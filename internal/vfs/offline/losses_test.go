package offline

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestRefusedFiles(t *testing.T) {
	d := Dir(t.TempDir())
	refused := d.join(refusedName)
	want := func(paths ...string) {
		t.Helper()
		if got := d.refusedFiles(); !slices.Equal(got, paths) {
			t.Errorf("got %q, want %q", got, paths)
		}
	}
	want()
	file := filepath.Join(refused, "1-2", "report.odt")
	if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	want(file)

	// A loop of links fails every lookup, even for root.
	if err := errors.Join(os.RemoveAll(string(d)), os.Symlink(string(d), string(d))); err != nil {
		t.Fatal(err)
	}
	want(refused)
}
