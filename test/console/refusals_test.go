package console

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

// TestRefusalsForAMember meets a full quota and a closed folder, and looks for a named snapshot.
func TestRefusalsForAMember(t *testing.T) {
	r := newFilesPage(t)
	r.run("policy", "set", "/", "trash=1d")
	r.becomeMember()
	photo := filepath.Join(r.dir, "photo")
	r.must(os.WriteFile(photo, bytes.Repeat([]byte("x"), 2048), 0o600))
	r.run("quota", "set", "/home/anna", "--bytes", "3KiB")
	r.run("put", photo, "/home/anna/trip/photo")
	r.run("snapshot", "create", "monday")
	r.open("#files/main/home/anna?again", "trip")
	r.deleteRows("trip")
	r.run("put", photo, "/home/anna/other")
	r.press("Undo")
	r.see("Nothing came back")
	r.see("/home/anna holds 2.0 KiB of 3.0 KiB, and 2.0 KiB more do not fit: delete something, or have an administrator raise its quota")
	r.press("Close")
	r.holds("home/anna", "other")

	r.press("This folder…")
	r.press("Restore this folder…")
	r.see(", monday")
	r.press("Cancel")

	r.create("home/ben", "diary")
	r.open("#files/main/home/ben", "may not open this: ask its owner to share it with you")
	r.lacks("policy")
	r.quiet()
}
