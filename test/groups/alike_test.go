package groups

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

func (r *rig) decode(into any, args ...string) {
	r.Helper()
	out, err := exec.Command(r.strake, append([]string{"--data", r.data, "--json"}, args...)...).Output()
	r.ok(err)
	r.ok(json.Unmarshal(out, into))
}

// request sends a request with a token. The response lasts until the test ends.
func (r *rig) request(method, url, token, body string) *http.Response {
	r.Helper()
	ctx, cancel := context.WithTimeout(r.Context(), harness.Timeout)
	r.Cleanup(cancel)
	q, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	r.ok(err)
	q.Header.Set("Authorization", "Bearer "+token)
	q.Close = true // servers restart
	resp, err := http.DefaultClient.Do(q)
	r.ok(err)
	return resp
}

func TestBucketsFollowDefaultVolume(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
	r := newRigWith(t, exec.Command, strings.Replace(firstConfig, "[s3]\n", "[s3]\nnew_buckets = \"volumes\"\n", 1))
	c, _ := r.admin()
	create := func(bucket string) {
		_, err := c.CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: &bucket})
		r.ok(err)
	}
	has := func(volume, policy string, daily int) error {
		var p api.Policy
		var all api.Schedules
		r.decode(&p, "policy", "show", "/", "--volume", volume)
		r.decode(&all, "snapshot", "schedule", "list")
		for _, s := range all.Schedules {
			if s.Volume == volume && s.Daily == daily && regexp.MustCompile(policy).MatchString(p.Effective) {
				return nil
			}
		}
		return fmt.Errorf("%s has %s and %+v; want %s and %d daily snapshots", volume, p.Effective, all, policy, daily)
	}
	r.run("volume", "create", "plain", "--group", "0")
	create("follows")
	create("pinned")
	r.says("group 1", "volume", "show", "pinned")
	r.run("snapshot", "schedule", "set", "--daily", "5")

	t.Log("a value of its own stays, even one that equals the default volume's")
	r.run("volume", "set", "pinned", "--policy", "copies=hot:1")
	r.run("snapshot", "schedule", "set", "--daily", "5", "--volume", "pinned")
	r.run("drive", "add", "far", filepath.Join(r.dir, "far"), "--tier", "cold", "--reserve", "1MiB", "--group", "1")
	r.says("own copies: pinned.", "drive", "add", "cold", filepath.Join(r.dir, "cold"), "--tier", "cold", "--reserve", "1MiB", "--mirror")
	r.says("volumes that inherit this", "snapshot", "schedule", "set", "--daily", "3")
	r.ok(has("follows", "hot:1,cold:1 ", 3))
	r.ok(has("pinned", "hot:1 ", 5))
	r.ok(has("plain", "hot:1,cold:1 ", 3))
	r.run("snapshot", "schedule", "unset", "--volume", "plain")
	r.says("no scheduled snapshots: plain.", "setup", "--snapshots")
	r.run("volume", "set", "pinned", "--policy", "copies=inherit")

	t.Log("a bucket follows after a move, and after its group was away")
	r.run("volume", "move", "follows", "--group", "0", "--wait")
	r.group.Kill()
	r.says("schedule yet: pinned", "policy", "set", "/", "trash=3d")
	if out, _ := r.try("status"); !strings.Contains(out, "schedule yet: pinned") {
		t.Errorf("status says:\n%s", out)
	}
	r.startGroup()
	harness.Eventually(t, "the change has arrived", func() error { return has("pinned", "hot:1,cold:1 .*trash=3d", 5) })
	r.run("snapshot", "schedule", "set", "--daily", "2") // which is protected
	r.ok(has("follows", "trash=3d", 2))

	t.Log("links, tokens and values of its own end with a bucket")
	var token api.Token
	var link api.Share
	r.decode(&token, "token", "create", "app", "--role", "write", "--volume", "pinned")
	r.decode(&link, "link", "create", "--for", "1d", "/", "--upload", "--volume", "pinned")
	works := func(volume string, want bool) {
		for _, path := range []string{link.Link, "/v1/ls/?volume=" + volume} {
			if resp := r.request("GET", r.url("rest")+path, token.Secret, ""); (resp.StatusCode == http.StatusOK) != want {
				t.Errorf("%s with volume %s: %s", path, volume, resp.Status)
			}
		}
	}
	works("pinned", true)
	_, err := c.DeleteBucket(t.Context(), &s3.DeleteBucketInput{Bucket: new("pinned")})
	r.ok(err)
	works(regexp.MustCompile(`\.deleted-bucket-\S+`).FindString(r.run("volume", "list")), false)
	create("pinned")
	works("pinned", false)
	r.ok(has("pinned", "hot:1,cold:1 ", 2))
}

func TestDoorsShowAllGroups(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
	r := newRig(t)
	r.run("volume", "create", "far", "--group", "1")
	// await returns the id of the first event that has a text.
	await := func(in *bufio.Scanner, text string) (id string) {
		for in.Scan() {
			if rest, ok := strings.CutPrefix(in.Text(), "id: "); ok {
				id = rest
			} else if strings.Contains(in.Text(), text) {
				return id
			}
		}
		t.Fatalf("no event has %s: %v", text, in.Err())
		return ""
	}
	events := func(query, token string) *bufio.Scanner {
		return bufio.NewScanner(r.request("GET", r.url("rest")+"/v1/events?paths=true"+query, token, "").Body)
	}
	all := events("", r.token())
	r.run("mkdir", "/one", "--volume", "far")
	id := await(all, `"volume":"far","path":"/one"`)
	var confined api.Token
	r.decode(&confined, "token", "create", "one", "--role", "read", "--volume", "far", "--path", "/one")
	within := events("&volume=far", confined.Secret)
	r.run("mkdir", "/one/two", "--volume", "far")
	r.run("mkdir", "/three")
	await(within, `"name":"two"`)
	await(events("&from="+id, r.token()), `"name":"two"`)
	await(events("&from="+id, r.token()), `"name":"three"`)
	if resp := r.request("GET", r.url("rest")+"/v1/events?from="+id+"000", r.token(), ""); resp.StatusCode != http.StatusNotFound {
		t.Errorf("a position that group 1 does not have: %s", resp.Status)
	}

	r.run("device", "create", "vm", "1MiB", "--volume", "far")
	conn, err := net.Dial("unix", filepath.Join(r.data, "run", "nbd.sock"))
	r.ok(err)
	defer conn.Close()
	const flags, list, abort = "\x00\x00\x00\x01", "IHAVEOPT\x00\x00\x00\x03\x00\x00\x00\x00", "IHAVEOPT\x00\x00\x00\x02\x00\x00\x00\x00"
	fmt.Fprint(conn, flags+list+abort)
	if got, _ := io.ReadAll(conn); !strings.Contains(string(got), "far/vm") {
		t.Errorf("NBD lists %q", got)
	}
}

func TestMemberRestoresInAnotherGroup(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
	r := newRig(t)
	r.run("volume", "create", "far", "--group", "1")
	anna := r.member("anna", "--policy", "readwrite")
	at := strings.Replace(r.url("rest"), "//", "//"+url.UserPassword(anna.key, anna.secret).String()+"@", 1) + "/v1"
	files := byHTTP(func(*http.Request) {}, func(name string) string { return at + "/files/" + name + "?volume=far" })
	r.run("mkdir", "/d", "--volume", "far")
	r.ok(files.put("d/f", "old"))
	r.run("snapshot", "create", "before", "--volume", "far")
	r.ok(files.put("d/f", "newer"))
	for _, want := range []string{"old", "newer"} { // the second restore undoes the first
		var list api.FileVersions
		resp, err := http.Get(at + "/versions?volume=far&path=/d")
		r.ok(err)
		if err := json.NewDecoder(resp.Body).Decode(&list); err != nil || len(list.Folder) == 0 {
			t.Fatalf("%s: %+v, %v", resp.Status, list, err)
		}
		resp, err = http.Post(at+"/versions/restore-folder", "application/json", strings.NewReader(fmt.Sprintf(`{"volume": "far", "path": "/d", "id": %q}`, list.Folder[0].ID)))
		r.ok(err)
		said, _ := io.ReadAll(resp.Body)
		if got := r.run("cat", "/d/f", "--volume", "far"); got != want {
			t.Fatalf("the file has %q, want %q: %s", got, want, said)
		}
	}
}

// Group 1 goes on while group 0 has no leader. Here it has a WebDAV door, which stands for the mounts on nodes.
func TestLinksAndLocksOutlastFirstGroup(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
	r := newRig(t)
	far := &rig{T: t, strake: r.strake, dir: r.dir, data: filepath.Join(r.data, "groups", "1"), first: r.group}
	r.ok(r.group.Restart(r.serve(far.data, firstConfig)))
	var v api.Volume
	var link api.Share
	var token api.Token
	r.decode(&v, "volume", "create", "far", "--group", "1")
	far.decode(&token, "token", "create", "rival", "--role", "write")
	r.put("far", "/linked", "old")
	r.put("far", "/locked", "")
	r.decode(&link, "link", "create", "--for", "1d", "/linked", "--volume", "far")
	const exclusive = `<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>`
	if resp := r.request("LOCK", r.url("webdav")+"/@far/locked", r.token(), exclusive); resp.StatusCode != http.StatusOK {
		t.Fatal(resp.Status)
	}
	rival := func() int {
		return r.request("LOCK", far.url("webdav")+"/@"+v.NameInGroup+"/locked", token.Secret, exclusive).StatusCode
	}
	for _, end := range []string{"stop", "crash"} {
		if end == "stop" {
			r.ok(r.first.Stop())
		} else {
			var clients api.Clients
			r.first.Kill()
			r.ok(json.NewDecoder(r.request("GET", far.url("rest")+"/v1/devices", token.Secret, "").Body).Decode(&clients))
			far.run("lock", "free", clients.Clients[0].Host) // as its timeout would
		}
		far.put(v.NameInGroup, "/linked", end)
		if got := rival(); got != http.StatusServiceUnavailable {
			t.Errorf("after a %s, another client's LOCK gives %d", end, got)
		}
		r.startFirst()
		if got, _ := io.ReadAll(r.request("GET", r.url("rest")+link.Link, "", "").Body); string(got) != end {
			t.Errorf("after a %s, the link gives %q", end, got)
		}
		harness.Until(t, "the lock is reclaimed", func() bool { return rival() == http.StatusLocked })
	}
}
