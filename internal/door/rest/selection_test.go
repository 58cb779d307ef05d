package rest

import (
	"archive/zip"
	"encoding/json"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/apiv1"
)

func TestTransfer(t *testing.T) {
	long := strings.Repeat("ä", 125)
	for _, c := range []struct {
		route, body, response string
		files                 map[string]string // by path: the path that it had before; "": it is missing
	}{
		{"move", `"paths":["a/f.txt","a/%ff"],"to":"b"`, `[{"index":0,"kind":"file exists"`, map[string]string{"b/f.txt": "b/f.txt", "b/%ff": "a/%ff", "a/%ff": ""}},
		{"copy", `"paths":["a/f.txt","a/f.txt"],"to":"b","conflict":"keep_both"`, `[]`, map[string]string{"b/f.txt": "b/f.txt", "b/f%20(3).txt": "a/f.txt"}},
		{"copy", `"paths":["` + long + `.jpeg"],"to":"/","conflict":"keep_both"`, `[]`, map[string]string{long[4:] + "%20(2).jpeg": long + ".jpeg"}},
		{"move", `"paths":["a"],"to":"/","name":"b","conflict":"replace"`, `[]`, map[string]string{"b/f.txt": "a/f.txt", "b/own": "b/own", "b/a/g": "a/a/g", "a": ""}},
		{"copy", `"paths":["a"],"to":"a/a"`, "into itself", map[string]string{"a/a/a": ""}},
		{"move", `"paths":["a/a"],"to":"/","conflict":"replace"`, "contains it", map[string]string{"a/a/g": "a/a/g"}},
		{"move", `"paths":["a"],"to":"/","conflict":"replace"`, "replace itself", map[string]string{"a/a/g": "a/a/g"}},
		{"move", `"paths":["b/own"],"to":"/","name":"a","conflict":"replace"`, "a file and a folder", map[string]string{"b/own": "b/own"}},
		{"delete", `"paths":["/","a"]`, `[{"index":0,`, map[string]string{"a": "", "b/own": "b/own"}},
	} {
		r := newRig(t)
		for _, path := range []string{"a/f.txt", "a/%ff", "a/a/g", "b/f.txt", "b/own", long + ".jpeg"} {
			r.want(201, "PUT", "/v1/files/"+path, path)
		}
		if got := r.want(200, "POST", "/v1/"+c.route, "{"+c.body+"}"); !strings.Contains(got, c.response) {
			t.Errorf("%s %s: %s", c.route, c.body, got)
		}
		for path, want := range c.files {
			if want == "" {
				r.want(404, "GET", "/v1/meta/"+path, "")
			} else if got := r.want(200, "GET", "/v1/files/"+path, ""); got != want {
				t.Errorf("%s %s: %s has %q, want %q", c.route, c.body, path, got, want)
			}
		}
	}
	r := newRig(t)
	for _, body := range []string{`"to":"/"`, `"paths":["a"]`, `"paths":["100%"],"to":"/"`, `"paths":["../a"],"to":"/"`, `"paths":["a"],"to":"/","conflict":"yes"`, `"paths":["a","b"],"to":"/","name":"c"`} {
		r.want(400, "POST", "/v1/move", "{"+body+"}")
	}
}

func TestArchiveOfSelection(t *testing.T) {
	r := newRig(t)
	r.want(201, "PUT", "/v1/files/d/e/in", "x")
	r.want(201, "PUT", "/v1/files/d/out", "x")
	var s apiv1.StoredSelection
	if err := json.Unmarshal([]byte(r.want(200, "POST", "/v1/selections", `{"paths":["gone","e/in"]}`)), &s); err != nil {
		t.Fatal(err)
	}
	body := r.want(200, "GET", "/v1/archive/d?selection="+s.ID, "")
	if z, err := zip.NewReader(strings.NewReader(body), int64(len(body))); err != nil || len(z.File) != 1 || z.File[0].Name != "e/in" {
		t.Errorf("the zip file is %q: %v", body, err)
	}
	r.door.selections.add(strings.Repeat("x", maxBody))
	r.want(404, "GET", "/v1/archive/d?selection="+s.ID, "")
}
