package groups

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// A schedule in another group keeps an administrator's device from the drives, also while that group cannot be asked.
func TestDeviceCannotEndangerSnapshotsOfAnotherGroup(t *testing.T) {
	harness.Slow(t)
	r := newRig(t)
	post := func(path, body string, sign func(*http.Request)) string {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, r.url("rest")+path, strings.NewReader(body))
		r.ok(err)
		sign(req)
		resp, err := http.DefaultClient.Do(req)
		r.ok(err)
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		r.ok(err)
		return string(text)
	}
	var device api.AppPassword
	r.ok(json.Unmarshal([]byte(post("/v1/paired/app-password", `{"user": "admin", "name": "laptop", "all_rights": true}`, func(req *http.Request) {
		req.Header.Set("Authorization", "Bearer "+r.token())
	})), &device))
	removalSays := func(want string) {
		t.Helper()
		got := post("/v1/admin/drives/remove", `{"name": "none"}`, func(req *http.Request) { req.SetBasicAuth("admin", device.Password) })
		if !strings.Contains(got, want) || want != "no drive" && strings.Contains(got, "no drive") {
			t.Errorf("got %s, want %q", got, want)
		}
	}
	r.run("volume", "create", "far", "--group", "1")
	removalSays("no drive")
	r.run("snapshot", "schedule", "set", "--daily", "3", "--protect", "--volume", "far")
	removalSays("protected snapshots of volume far")
	r.group.Kill()
	removalSays("group 1")
	r.startGroup()
}
