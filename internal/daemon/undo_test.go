package daemon

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/vfs/local"
)

func decoded[T any](t *testing.T, text string) (v T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatal(err, text)
	}
	return v
}

func TestMemberUndoesDeletedSelection(t *testing.T) {
	f := newFamily(t)
	const dir, restore, purge = "/home/anna/photos", "POST /v1/admin/trash/restore", "POST /v1/admin/trash/purge"
	for _, name := range []string{"1", "2", "trip/3", "trip/4", "other"} {
		f.as("anna", 201, "", "PUT /v1/files"+dir+"/"+name, name)
	}
	remove := func(name, deletion string) string {
		return decoded[apiv1.Deleted](t, f.as("anna", 200, "", "POST /v1/delete", fmt.Sprintf(`{"paths": ["%s/%s"], "deletion": %q}`, dir, name, deletion))).Deletion
	}
	list := func(who, query string) []api.TrashEntry {
		return decoded[api.Trash](t, f.as(who, 200, "", "GET /v1/admin/trash?deletions=true&"+query, "")).Entries
	}
	ids := func(id string) string { return fmt.Sprintf(`{"ids": [%q]}`, id) }
	other := remove("other", "")
	deletion := remove("2", remove("trip", remove("1", "")))

	all := list("anna", "path="+dir)
	if e := all[0]; len(all) != 2 || e.Type != api.TypeSelection || e.Path != dir || e.Items != 3 || e.Entries != 5 || !slices.Equal(e.Names, []string{"2", "trip", "1"}) {
		t.Fatalf("the trash has %+v", all)
	}
	if got := slices.Concat(list("ben", ""), list("ben", "path="+dir), list("ben", "path=/home/anna/none")); len(got) > 0 {
		t.Errorf("ben sees %+v", got)
	}
	f.as("ben", 404, "", "GET /v1/admin/trash?id="+all[0].ID, "")
	f.as("ben", 404, "", restore, ids(deletion))
	f.as("ben", 404, "", restore, `{"path": "`+dir+`"}`)
	f.as("ben", 404, "", purge, ids(deletion))
	f.as("", 400, "", purge, `{"ids": []}`)
	f.as("", 400, "is not the id", purge, ids(""))

	f.as("anna", 200, `"entries":5`, restore, ids(deletion))
	f.as("anna", 200, "trip/4", "GET /v1/files"+dir+"/trip/4", "")
	f.as("anna", 200, `"count":1`, purge, ids(other))
	remove("2", remove("1", ""))
	f.as("anna", 200, `"entries":2`, restore, `{"path": "`+dir+`"}`)

	f.as("anna", 200, "", "PUT /v1/files"+dir+"/1", "new")
	f.as("anna", 200, "1 (restored)", restore, fmt.Sprintf(`{"ids": [%q], "keep_both": true}`, list("anna", "")[0].ID))

	// Only anna learns what has left the trash.
	deletion = remove("trip", "")
	v, err := f.s.store.Volumes.Get("")
	if err != nil {
		t.Fatal(err)
	}
	entries, _, err := v.Local.Trash(t.Context(), 2)
	if err == nil {
		_, err = local.Deleted{FS: v.Local}.Purge(t.Context(), entries)
	}
	if err != nil {
		t.Fatal(err)
	}
	f.lacks(f.as("ben", 404, "", restore, ids(deletion))+f.as("ben", 404, "", restore, `{"path": "`+dir+`/trip/3"}`), "left the trash")
	f.as("anna", 200, `"missing":2,"missing_paths":["`+dir+`/trip/3","`+dir+`/trip/4"],"missing_reason":"space"`, restore, ids(deletion))
}
