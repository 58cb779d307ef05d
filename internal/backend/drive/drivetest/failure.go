package drivetest

import (
	"testing"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Fails checks how a drive classifies reads of an intact blob during a fault (D28), and that it recovers. begin starts the
// fault, and returns the function that ends it.
func Fails(t *testing.T, d drive.Drive, want fsapi.Failure, begin func() (end func())) {
	t.Helper()
	const name = "seg/intact"
	check := func(name string, want fsapi.Failure) {
		t.Helper()
		_, read := d.ReadAt(t.Context(), name, 0, make([]byte, 6))
		_, stat := d.Stat(t.Context(), name)
		for _, err := range []error{read, stat} {
			if got := fsapi.FailureOf(err); got != want || want == fsapi.FailureNone && err != nil {
				t.Errorf("%s is %v, want %v: %v", name, got, want, err)
			}
		}
	}
	must(t, Put(t.Context(), d, name, []byte("intact"), 6, 6))
	end := begin()
	check(name, want)
	end()
	check(name, fsapi.FailureNone)
	check("seg/absent", fsapi.FailureAbsent)
	must(t, d.Delete(t.Context(), name))
}
