package daemon

import (
	"fmt"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
)

func TestMembersCountOnlyWhatTheyMayList(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	f.as("anna", 201, "", "PUT /v1/files/home/anna/diary", "dear diary")
	f.as("ben", 201, "", "PUT /v1/files/home/ben/f", "ben")
	f.as("", 200, `"apparent":13,"files":2,"dirs":3,"savings"`, "GET /v1/admin/du?path=/home&savings=true", "")
	f.as("ben", 200, `"apparent":3,"files":1,"dirs":2}`, "GET /v1/admin/du?path=/home&savings=true", "")
	for _, path := range []string{"/home/anna", "/home/anna/diary", "/home/anna/none", "/home/ben/../anna"} {
		f.as("ben", 403, "", "GET /v1/admin/du?path="+path, "")
	}
	f.as("", 200, `"uncounted":true`, "GET /v1/admin/quota?path=/home/ben", "")

	v, err := f.s.store.Volumes.Get("")
	f.must(err)
	home, err := vfs.Walk(t.Context(), v.Local, volumes.Admin, "/home/ben", false)
	f.must(err)
	for i := range 1100 { // more than a page
		_, err := v.Local.Mknod(t.Context(), fsapi.Root, home.Ino, fmt.Sprint(i), vfs.NewNode{Type: fsapi.TypeSymlink, Target: "../anna"})
		f.must(err)
	}
	for _, who := range []string{"", "ben"} {
		f.as(who, 200, `"files":1101,"dirs":1}`, "GET /v1/admin/du?path=/home/ben", "")
	}
}
