package drivetest

import (
	"testing"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// ReadOnly tests a read-only drive, reader, that shares its storage with the open drive writer. The reader
// must see the blobs that the writer commits, and must refuse every change with fsapi.ReadOnly.
func ReadOnly(t *testing.T, writer, reader drive.Drive) {
	t.Helper()
	must(t, Put(t.Context(), writer, "seg/one", []byte("before"), 6, 6))
	want := []byte("before")
	got := make([]byte, len(want))
	if n, err := reader.ReadAt(t.Context(), "seg/one", 0, got); n != len(want) || string(got) != string(want) {
		t.Fatalf("read %q, %v", got[:n], err)
	}
	must(t, Put(t.Context(), writer, "seg/two", []byte("later"), 5, 5))
	if b, err := reader.Stat(t.Context(), "seg/two"); err != nil || b.Size != 5 {
		t.Fatalf("stat of what came later: %+v, %v", b, err)
	}
	refused := func(what string, err error) {
		t.Helper()
		if fsapi.KindOf(err) != fsapi.ReadOnly {
			t.Errorf("%s: %v, want %v", what, err, fsapi.ReadOnly)
		}
	}
	_, err := reader.Create(t.Context(), "seg/three", 1)
	refused("create", err)
	refused("delete", reader.Delete(t.Context(), "seg/one"))
	refused("delete many", drive.DeleteMany(t.Context(), reader, []string{"seg/one"}))
	refused("replace", reader.Replace(t.Context(), "seg/one", nil))
	if _, err := reader.Capacity(t.Context()); err != nil {
		t.Error(err)
	}
}
