package daemon

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/door/share"
)

// share makes a link with a token, and returns its URL.
func (r *tokenRig) share(token, path string) string {
	r.t.Helper()
	rest := r.s.restURL()
	status, text := r.ask(token, "POST", rest+"/v1/admin/shares", fmt.Sprintf(`{"path": %q, "expires": %q}`, path, time.Now().Add(time.Hour).Format(time.RFC3339)))
	if status != http.StatusOK {
		r.t.Fatalf("share %s: %d %s", path, status, text)
	}
	var made api.Share
	r.must(json.Unmarshal([]byte(text), &made))
	_, secret, _ := strings.Cut(made.Link, share.Prefix)
	return rest + share.Prefix + secret
}

func TestLinks(t *testing.T) {
	t.Parallel()
	r := newTokenRig(t)
	rest, boss := r.s.restURL(), r.token("boss", "admin")
	put := func(path, text string) {
		t.Helper()
		if status, answer := r.ask(boss, "PUT", rest+"/v1/files"+path, text); status >= 300 {
			t.Fatalf("put %s: %d %s", path, status, answer)
		}
	}
	batch := func(ops string) { t.Helper(); r.want(200, "", boss, "POST", rest+"/v1/batch", `{"ops": [`+ops+`]}`) }

	t.Run("follows its inode", func(t *testing.T) {
		r.t = t
		put("/a/photos/f", "shared")
		link := r.share(boss, "/a/photos")
		batch(`{"op": "rename", "path": "/a", "to": "/moved"}`)
		put("/a/photos/f", "private")
		r.want(200, "shared", "", "GET", link+"/f", "")
		file := r.share(boss, "/moved/photos/f")
		r.want(204, "", boss, "DELETE", rest+"/v1/files/moved?recursive=true", "")
		r.want(404, "", "", "GET", link+"/f", "")
		r.want(404, "", "", "GET", file, "")
	})

	t.Run("to a snapshot", func(t *testing.T) {
		r.t = t
		put("/snapped/f", "monday")
		r.want(200, "", boss, "POST", rest+"/v1/admin/snapshots", `{"name": "s"}`)
		put("/snapped/f", "tuesday")
		r.want(200, "monday", "", "GET", r.share(boss, "/.strake/snapshots/s/snapped")+"/f", "")
		r.want(200, "monday", "", "GET", r.share(boss, "/.strake/snapshots/s/snapped/f"), "")
		root := r.share(boss, "/")
		r.want(200, "tuesday", "", "GET", root+"/snapped/f", "")
		r.want(404, "", "", "GET", root+"/.strake/snapshots/s/snapped/f", "")
	})

	t.Run("shows no old versions", func(t *testing.T) {
		r.t = t
		put("/kept/current", "first")
		put("/kept/deleted", "first")
		r.want(204, "", boss, "PUT", rest+"/v1/xattr/kept?name=user.s3.bucket", `{"versioning": "Enabled"}`)
		dir, file := r.share(boss, "/kept"), r.share(boss, "/kept/deleted")
		put("/kept/current", "second")
		r.want(204, "", boss, "DELETE", rest+"/v1/files/kept/deleted", "")
		r.want(200, "", boss, "GET", rest+"/v1/ls/kept/.s3~versions", "")
		r.want(404, "", "", "GET", file, "")
		for _, url := range []string{dir + "/", dir + "?zip"} {
			if _, text := r.ask("", "GET", url, ""); !strings.Contains(text, "current") || strings.Contains(text, "s3~") || strings.Contains(text, "deleted") {
				t.Errorf("%s: %q", url, text)
			}
		}
	})

	t.Run("ends with its maker", func(t *testing.T) {
		r.t = t
		put("/made", "text")
		link := r.share(r.token("laptop", "write"), "/made")
		r.want(200, "text", "", "GET", link, "")
		r.want(200, "", boss, "POST", rest+"/v1/admin/tokens/delete", `{"name": "laptop"}`)
		r.token("laptop", "write")
		r.want(404, "", "", "GET", link, "")
	})

	t.Run("stored with a path only", func(t *testing.T) {
		r.t = t
		put("/old/f", "shared")
		batch(`{"op": "symlink", "path": "/through", "target": "old"}`)
		var list []map[string]any
		for secret, path := range map[string]string{"OLD": "/old", "GONE": "/later", "SYMLINK": "/through/f"} {
			h := sha256.Sum256([]byte(secret))
			list = append(list, map[string]any{"id": secret, "hash": h[:], "volume": "main", "path": path, "expires": time.Now().Add(time.Hour)})
		}
		stored, err := json.Marshal(list)
		r.must(err)
		r.must(r.s.store.Meta.PutSetting(t.Context(), "rest.shares", stored))
		r.must(r.s.store.Shares.Load(t.Context()))
		r.must(r.s.store.Shares.BindAll(t.Context()))
		r.must(r.s.store.Shares.Load(t.Context())) // as after a restart
		batch(`{"op": "rename", "path": "/old", "to": "/renamed"}`)
		put("/old/f", "private")
		put("/later", "private")
		r.want(200, "shared", "", "GET", rest+share.Prefix+"OLD/f", "")
		r.want(404, "", "", "GET", rest+share.Prefix+"GONE", "")
		r.want(404, "", "", "GET", rest+share.Prefix+"SYMLINK", "")
	})
	r.t = t
}
