package daemon

import (
	"bytes"
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A token for a directory is refused by every endpoint that is not limited to it, whatever its role.
func TestEndpointsRefuseATokenOfOneDirectory(t *testing.T) {
	t.Parallel()
	r := newTokenRig(t)
	rest, whole := r.s.restURL(), r.token("whole", "write")
	r.want(201, "", whole, "PUT", rest+"/v1/files/scans/a", "mine")
	r.want(201, "", whole, "PUT", rest+"/v1/files/x/a", "theirs")
	made, err := r.s.store.Tokens.Create(t.Context(), api.TokenCreate{Name: "scanner", Role: "write", Path: "/scans"})
	r.must(err)
	r.want(200, "mine", made.Secret, "GET", rest+"/v1/files/scans/a", "")

	var doc struct {
		Paths map[string]map[string]json.RawMessage `json:"paths"`
	}
	_, text := r.ask("", "GET", rest+"/v1/openapi.json", "")
	r.must(json.Unmarshal([]byte(text), &doc))
	seen := 0
	for path, methods := range doc.Paths {
		if strings.HasPrefix(path, "/v1/remote") || path == "/v1/cluster" || path == "/v1/events" { // what a mount needs, and the filtered feed
			continue
		}
		if path == "/v1/commands/outcome" { // it tells only of the command whose secret id it gets
			continue
		}
		for method := range methods {
			method, body := strings.ToUpper(method), ""
			url := rest + strings.ReplaceAll(path, "{path}", "x/a")
			if status, _ := r.ask("", method, url, ""); status != http.StatusUnauthorized {
				continue // it takes no token
			}
			switch seen++; {
			case path == "/v1/batch":
				body = `{"ops": [{"op": "remove", "path": "/x/a"}]}`
			case path == "/v1/copy" || path == "/v1/move":
				r.want(200, `"kind":"permission denied"`, made.Secret, method, url, `{"paths": ["/x/a"], "to": "/scans", "name": "b"}`)
				body = `{"paths": ["/scans/a"], "to": "/x"}`
			case path == "/v1/delete": // it reports each path's error
				r.want(200, `"kind":"permission denied"`, made.Secret, method, url, `{"paths": ["/x/a"]}`)
				continue
			case path == "/v1/selections": // it only stores names, and the download checks them
				continue
			case strings.HasPrefix(path, "/v1/xattr"):
				url += "?name=user.a"
			case method == "PATCH":
				url += "?offset=0"
			}
			if status, text := r.ask(made.Secret, method, url, body); status != http.StatusForbidden {
				t.Errorf("%s %s: %d %s", method, path, status, text)
			}
		}
	}
	if seen < 80 {
		t.Errorf("there are only %d requests", seen)
	}
}

// Removing the settings of a bucket would end its versioning.
func TestWriteTokenKeepsOffBucketSettings(t *testing.T) {
	t.Parallel()
	r := newTokenRig(t)
	rest, write, boss := r.s.restURL(), r.token("write", "write"), r.token("boss", "admin")
	settings := rest + "/v1/xattr/kept?name=user.s3.bucket"
	r.want(201, "", write, "PUT", rest+"/v1/files/kept/a", "x")
	r.want(204, "", boss, "PUT", settings, `{"versioning": "Enabled"}`)
	r.want(403, "only an administrator", write, "PUT", settings, `{}`)
	r.want(403, "only an administrator", write, "DELETE", settings, "")
	r.want(204, "", boss, "DELETE", settings, "")
}

// users.umask holds for small and large uploads, and for the directories above them.
func TestUmaskOfDoors(t *testing.T) {
	t.Parallel()
	cfg := config.Default()
	cfg.Data.Dir, cfg.Users.Umask = t.TempDir(), "077"
	cfg.Rest.Listen, cfg.S3.Listen, cfg.WebDAV.Listen = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	s := serving(t, cfg)
	r, c := &tokenRig{t, s.server}, s.client()
	token := r.token("write", "write")
	dav, _, _ := strings.Cut(s.said["webdav"], " ")
	dav = strings.TrimSuffix(dav, "/")
	_, err := c.CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: aws.String("box")})
	r.must(err)
	r.want(201, "", token, "MKCOL", dav+"/box/dav", "")
	want := map[string]uint32{"/box": 0o700, "/box/dav": 0o700}
	for name, size := range map[string]int{"small": 1, "large": 9 << 20} {
		data := make([]byte, size)
		_, err := c.PutObject(t.Context(), &s3.PutObjectInput{Bucket: aws.String("box"), Key: aws.String("s3" + name + "/f"), Body: bytes.NewReader(data)})
		r.must(err)
		r.want(201, "", token, "PUT", s.restURL()+"/v1/files/box/rest"+name+"/f", string(data))
		r.want(201, "", token, "PUT", dav+"/box/dav/"+name, string(data))
		want["/box/s3"+name], want["/box/rest"+name] = 0o700, 0o700
		want["/box/s3"+name+"/f"], want["/box/rest"+name+"/f"], want["/box/dav/"+name] = 0o600, 0o600, 0o600
	}
	fs, _, err := s.store.Volumes.Volume("")
	r.must(err)
	for path, mode := range want {
		if a, err := vfs.Walk(t.Context(), fs, fsapi.Root, path, false); err != nil || a.Mode != mode {
			t.Errorf("%s: mode %o, %v; want %o", path, a.Mode, err, mode)
		}
	}
}
