package webdav

import (
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A name as a Mac sends it finds what Linux saved, and the other way round, if the volume says so.
func TestNormalization(t *testing.T) {
	const composed, decomposed = "B%C3%A4r", "Ba%CC%88r"
	r := newRig(t)
	r.want(201, "MKCOL", "/"+composed, "")
	r.want(201, "PUT", "/"+composed+"/"+composed, "from Linux")
	r.want(201, "MKCOL", "/old", "")
	r.want(201, "PUT", "/old/"+decomposed, "from a Mac")
	r.want(201, "MKCOL", "/both", "")
	r.want(201, "PUT", "/both/"+composed, "one")
	r.want(201, "PUT", "/both/"+decomposed, "other")
	r.want(404, "GET", "/"+decomposed+"/"+decomposed, "")

	if err := vfs.NormalizeNFC.Set(t.Context(), r.fs); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		"/" + decomposed + "/" + decomposed: "from Linux", "/old/" + composed: "from a Mac",
		"/both/" + composed: "one", "/both/" + decomposed: "other",
	} {
		if got := r.want(200, "GET", path, ""); got != want {
			t.Errorf("%s has %q, want %q", path, got, want)
		}
	}
	r.want(405, "MKCOL", "/"+decomposed, "")
	r.want(204, "PUT", "/old/"+composed, "replaced")
	if list := r.want(207, "PROPFIND", "/old", "", "Depth: 1"); strings.Contains(list, composed) || !strings.Contains(list, decomposed) {
		t.Errorf("saving has not kept the one name:\n%s", list)
	}

	r.want(201, "MOVE", "/old/"+composed, "", "Destination: BASE/"+decomposed+"/o%CC%88")
	if _, err := vfs.Walk(t.Context(), r.fs, fsapi.Root, "/B\u00e4r/\u00f6", false); err != nil {
		t.Errorf("a new name is not composed: %v", err)
	}
	r.want(200, "LOCK", "/"+composed+"/"+composed, `<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>`)
	r.want(423, "PUT", "/"+decomposed+"/"+decomposed, "past the lock")
	r.want(404, "GET", "/@other/"+decomposed, "")

	if err := vfs.NormalizeNone.Set(t.Context(), r.fs); err != nil {
		t.Fatal(err)
	}
	r.want(404, "GET", "/"+decomposed+"/"+decomposed, "")
}
