package daemon

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
)

// NT hashes are kept only while Samba is enabled, and nothing on the network gets them.
func TestSambaHashes(t *testing.T) {
	t.Parallel()
	r := newLinkRig(t)
	local := client.Dial("", "", r.s.store.Dir.Path)
	ann := func(enabled bool) api.SambaUser {
		t.Helper()
		list, err := client.Call[api.SambaUsers](t.Context(), local, "POST", "/v1/admin/samba", api.SambaSet{Enabled: enabled})
		r.must(err)
		if len(list.Users) == 0 {
			return api.SambaUser{}
		}
		return list.Users[len(list.Users)-1]
	}
	r.must(r.s.store.Users.CreatePerson(t.Context(), iam.User{Name: "ann"}, "password"))
	if u := ann(true); u.Name != "ann" || u.NTHash != "" {
		t.Errorf("a password from before: %+v", u)
	}
	r.expect(200, "", "GET", r.rest+"/v1/me", "", basicHeader("ann", "password"))
	u := ann(true)
	if u.NTHash != "8846f7eaee8fb117ad06bdd830b7586c" {
		t.Errorf("after a sign-in: %+v", u)
	}

	link, err := client.Call[api.ConsoleLink](t.Context(), local, "POST", "/v1/admin/console/link", api.Empty{})
	r.must(err)
	_, secret, _ := strings.Cut(link.URL, "#signin=")
	body, err := json.Marshal(map[string]string{"token": secret})
	r.must(err)
	b := r.browser()
	if text, _ := b.send("POST", r.rest+"/console/session", string(body)); !strings.Contains(text, `"admin"`) {
		t.Fatal(text)
	}
	for _, route := range []string{"/v1/admin/samba", "/v1/remote/samba/" + u.ID, "/v1/remote/timemachine/" + u.ID} {
		r.expect(403, "server's machine", "GET", r.rest+route, "", r.boss)
		if text, _ := b.send("GET", r.rest+route, ""); !strings.Contains(text, "server's machine") {
			t.Errorf("%s in the console: %s", route, text)
		}
	}

	if off, on := ann(false), ann(true); off.Name != "" || on.NTHash != "" {
		t.Errorf("disabled: %+v; enabled again: %+v", off, on)
	}
}
