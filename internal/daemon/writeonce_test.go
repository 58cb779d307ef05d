package daemon

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"
)

// Under a write-once policy, REST and WebDAV take the uploads that S3 takes.
func TestWriteOnceThroughEveryDoor(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	f.as("", 200, "", "POST /v1/admin/access-policies", fmt.Sprintf(`{"name": "once", "text": %q}`, `{"Statement": {"Effect": "Deny",
		"Action": "s3:PutObject", "Resource": "*", "Condition": {"Null": {"s3:if-none-match": true}, "Bool": {"s3:ObjectCreationOperation": true}}}}`))
	f.as("", 200, "", "POST /v1/admin/users/set", `{"name": "anna", "policies": ["once"]}`)
	anna := "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte("anna:anna's password"))
	send := func(want int, method, url, body, noneMatch string) {
		t.Helper()
		if got, text := f.ask("", method, url, body, anna, "If-None-Match: "+noneMatch); got != want {
			t.Errorf("%s %s with %s: %d %s, want %d", method, url, noneMatch, got, text, want)
		}
	}
	webdav, _, _ := strings.Cut(f.server.said["webdav"], " ")
	for name, base := range map[string]string{"rest": f.s.restURL() + "/v1/files/", "webdav": webdav} {
		url := base + "home/anna/" + name
		send(201, "PUT", url, "signed", "*")
		send(412, "PUT", url, "other", "*")
		send(403, "PUT", url, "other", `"another"`)
		f.as("anna", 403, "", "PUT /home/anna/"+name, "other")
		f.as("anna", 200, "signed", "GET /home/anna/"+name, "")
	}
	send(403, "POST", f.s.restURL()+"/v1/batch", `{"ops": [{"op": "put", "path": "/home/anna/rest"}]}`, "*")
}
