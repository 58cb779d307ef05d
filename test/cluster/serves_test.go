package cluster

import (
	"crypto/md5"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// web is a client of the HTTP doors, with a user's key.
type web struct {
	*machine
	key string // ID:SECRET
}

// ask makes a request with curl, and returns its status and body. Without an answer the status is 000.
func (c web) ask(args ...string) (status, body string) {
	out, _ := c.outside(c.t.Context(), "curl", append([]string{"-s", "--max-time", "60", "-w", "%{http_code}"}, args...)...).Output()
	cut := max(len(out)-3, 0)
	return string(out[cut:]), string(out[:cut])
}

// s3 makes a signed request of a node.
func (c web) s3(at *machine, path string, args ...string) (status, body string) {
	return c.ask(append(c.signed(at, path), args...)...)
}

// signed returns curl's arguments for an S3 request.
func (c web) signed(at *machine, path string) []string {
	return []string{"--aws-sigv4", "aws:amz:us-east-1:s3", "--user", c.key, "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "http://" + at.address + ":7421" + path}
}

// want is s3 for a request that must have a status.
func (c web) want(status string, at *machine, path string, args ...string) (body string) {
	c.t.Helper()
	got, body := c.s3(at, path, args...)
	if got != status {
		c.t.Fatalf("%s %v at %s: %s %.300s, want %s", path, args, at.host, got, body, status)
	}
	return body
}

// serving waits until nodes serve S3 themselves.
func (m *machine) serving(nodes ...*machine) {
	m.t.Helper()
	m.until("the nodes serve clients", func() string {
		text, err := m.outside(m.t.Context(), "curl", "-s", "--max-time", "10", "http://127.0.0.1:7420/metrics").Output()
		for _, node := range nodes {
			if !strings.Contains(string(text), `strake_node_door_open{door="s3",node="`+node.host+`"} 1`) {
				return fmt.Sprint(node.host, " does not: ", err)
			}
		}
		return ""
	})
}

// TestEveryNodeServes: nodes answer S3, WebDAV and REST themselves, and together behave as one server.
func TestEveryNodeServes(t *testing.T) {
	n := newNetwork(t)
	harness.Tool(t, "curl")
	all := []*machine{n.machine(), n.machine(), n.machine(), n.machine(), n.machine()}
	first, gateway, keyless := all[0], all[3], all[4]
	for _, m := range all {
		m.config(doors + noCompaction + noWriteBack)
	}
	first.start()
	first.run("cluster", "init")
	all[1].join(first)
	all[2].join(first)
	gateway.join(first, "--role", "gateway")
	keyless.join(first, "--role", "storage")
	first.safe()
	leader := n.voters(3, all...)
	followers := slices.DeleteFunc(slices.Clone(all[:3]), func(m *machine) bool { return m == leader })
	leader.serving(all[:4]...)

	// No wait follows a command here: its change holds on all nodes when it returns.
	leader.run("user", "create", "ann", "--policy", "readwrite")
	key := told[api.AccessKey](leader, "access-key", "create", "ann")
	c := web{n.machine(), key.ID + ":" + key.Secret}
	c.want("200", followers[0], "/shop", "-X", "PUT")

	t.Log("read after write, and list after write")
	for i, m := range all {
		for _, size := range []int{100, 1 << 20} {
			file, name := n.file(size), fmt.Sprint("/shop/", size)
			c.want("200", m, name, "-T", file)
			for _, other := range all {
				c.same(c.want("200", other, name), file)
			}
		}
		c.want("200", m, fmt.Sprint("/shop/dir/", i), "-T", n.file(1))
		if list := c.want("200", all[(i+1)%len(all)], "/shop"); !strings.Contains(list, fmt.Sprint("<Key>dir/", i, "<")) {
			t.Errorf("the list lacks dir/%d: %s", i, list)
		}
	}

	t.Log("bodies pass the leader by")
	leader.run("cluster", "cordon", leader.host) // so that it gets no copy
	for _, pair := range [][2]*machine{{followers[0], gateway}, {gateway, followers[1]}} {
		file, before := n.file(16<<20), leader.traffic()
		c.want("200", pair[0], "/shop/by", "-T", file)
		c.same(c.want("200", pair[1], "/shop/by"), file)
		passed := leader.traffic() - before
		if t.Logf("16 MiB to %s and from %s: the leader's traffic is %d", pair[0].host, pair[1].host, passed); passed > 2<<20 {
			t.Error("that is too much")
		}
	}
	leader.run("cluster", "uncordon", leader.host)

	t.Log("of the writers that want a new key, one wins")
	for round, size := range []int{10, 10, 1 << 20} {
		name, won := fmt.Sprint("/shop/once", round), make(chan string, 2*len(all))
		var writers sync.WaitGroup
		for i := range cap(won) {
			file := n.file(size)
			writers.Go(func() {
				if status, body := c.s3(all[i%len(all)], name, "-T", file, "-H", "If-None-Match: *"); status == "200" {
					won <- file
				} else if status != "412" {
					t.Errorf("%s: %s %s", name, status, body)
				}
			})
		}
		if writers.Wait(); len(won) != 1 {
			t.Fatalf("%d writers have made %s", len(won), name)
		}
		c.same(c.want("200", followers[0], name), <-won)
	}

	c.uploadInParts(followers[0], gateway, keyless)
	c.locksAcrossNodes(followers[0], followers[1])

	t.Log("a volume is there, and gone, when the command returns")
	leader.run("volume", "create", "extra")
	token := told[api.Token](leader, "token", "create", "files", "--role", "write", "--volume", "extra")
	rest := []string{"-H", "Authorization: Bearer " + token.Secret, "http://" + followers[0].address + ":7420/v1/files/note?volume=extra"}
	note := n.file(1 << 20)
	if status, body := c.ask(append(rest, "-T", note)...); status != "201" {
		t.Fatalf("REST: %s %s", status, body)
	}
	c.same(c.want("200", followers[1], "/extra/note"), note)
	if devices := told[api.Clients](leader, "devices"); len(devices.Clients) != 0 {
		t.Errorf("nothing is mounted, but there are %+v", devices.Clients)
	}
	leader.run("token", "delete", "files")
	if status, _ := c.ask(rest...); status != "401" {
		t.Errorf("a deleted token gets %s", status)
	}
	leader.run("volume", "delete", "extra", "--confirm", "extra")
	c.want("404", followers[1], "/extra/note")

	t.Log("a policy sees the client, also where the leader answers")
	c.want("204", followers[0], "/shop?policy=", "-X", "PUT", "--data-binary",
		`{"Statement":[{"Effect":"Deny","Principal":"*","Action":["s3:GetObject","s3:PutBucketTagging"],"Resource":["arn:aws:s3:::shop","arn:aws:s3:::shop/*"],`+
			`"Condition":{"IpAddress":{"aws:SourceIp":"`+c.address+`"}}}]}`)
	c.want("403", followers[1], "/shop/100")
	c.want("403", followers[1], "/shop?tagging=", "-X", "DELETE")
	c.want("204", followers[1], "/shop?policy=", "-X", "DELETE")
	n.until("the leader's audit log has the requests of nodes", func() string {
		if log := leader.run("audit", "--json"); !strings.Contains(log, `"shop/100"`) {
			return log
		}
		return ""
	})

	t.Log("a failover")
	leader.kill()
	leader.away = true
	large := n.file(24 << 20)
	for _, m := range append(followers, gateway) {
		c.want("200", m, "/shop/large", "-T", large) // it waits
	}
	leader = n.voters(2, all...)
	follower := followers[0]
	if follower == leader {
		follower = followers[1]
	}
	leader.serving(follower)

	t.Log("a download ends with its key")
	finish := c.holdDownload(follower, "/shop/large")
	leader.run("access-key", "delete", key.ID)
	c.want("403", follower, "/shop/100")
	if finish() == 24<<20 {
		t.Error("the download went on to its end")
	}
}

// holdDownload reads the first MiB of an object. finish reads the rest, and returns how many bytes came in all.
func (c web) holdDownload(at *machine, path string) (finish func() int64) {
	c.t.Helper()
	// The kernel could otherwise grow the receive buffer until the whole object fits.
	if out, err := c.outside(c.t.Context(), "sh", "-c", "echo 4096 131072 131072 >/proc/sys/net/ipv4/tcp_rmem").CombinedOutput(); err != nil {
		c.t.Fatalf("limit the receive buffer: %v: %s", err, out)
	}
	curl := c.outside(c.t.Context(), "curl", append(c.signed(at, path), "-s", "--max-time", fmt.Sprint(harness.Timeout.Seconds()))...)
	body, err := curl.StdoutPipe()
	if err == nil {
		err = curl.Start()
	}
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = curl.Wait() }) // it fails if the download is cut off
	first, err := io.CopyN(io.Discard, body, 1<<20)
	if err != nil {
		c.t.Fatalf("the download ended after %d bytes: %v", first, err)
	}
	return func() int64 {
		rest, err := io.Copy(io.Discard, body)
		if err != nil {
			c.t.Fatal(err)
		}
		return first + rest
	}
}

// same checks that a body is the content of a local file.
func (c web) same(body, file string) {
	c.t.Helper()
	if want, err := os.ReadFile(file); err != nil || body != string(want) {
		c.t.Fatalf("got %d bytes, other than the %d written (%v)", len(body), len(want), err)
	}
}

// uploadInParts sends each part of an object to another node.
func (c web) uploadInParts(nodes ...*machine) {
	c.t.Helper()
	_, id, _ := strings.Cut(c.want("200", nodes[0], "/shop/parts?uploads=", "-X", "POST"), "<UploadId>")
	id, _, _ = strings.Cut(id, "<")
	var whole []byte
	list := "<CompleteMultipartUpload>"
	for i, m := range nodes {
		file := c.file(5 << 20)
		data, err := os.ReadFile(file)
		if err != nil {
			c.t.Fatal(err)
		}
		c.want("200", m, fmt.Sprintf("/shop/parts?partNumber=%d&uploadId=%s", i+1, id), "-T", file)
		whole = append(whole, data...)
		list += fmt.Sprintf("<Part><PartNumber>%d</PartNumber><ETag>%x</ETag></Part>", i+1, md5.Sum(data)) // S3's entity tag
	}
	c.want("200", nodes[1], "/shop/parts?uploadId="+id, "--data-binary", list+"</CompleteMultipartUpload>")
	if got := c.want("200", nodes[0], "/shop/parts"); got != string(whole) {
		c.t.Errorf("the object of the parts has %d bytes, other than the %d sent", len(got), len(whole))
	}
}

// locksAcrossNodes takes a WebDAV lock on one node, and writes on another. Without TLS, a node takes passwords
// from its own machine only.
func (c web) locksAcrossNodes(one, other *machine) {
	c.t.Helper()
	dav := func(m *machine, want string, args ...string) string {
		c.t.Helper()
		status, body := web{m, ""}.ask(append(args, "--user", c.key, "http://127.0.0.1:7422/shop/dir/doc")...)
		if status != want {
			c.t.Fatalf("WebDAV %v at %s: %s %s, want %s", args, m.host, status, body, want)
		}
		return body
	}
	file := c.file(1 << 20)
	dav(other, "201", "-T", file)
	answer := dav(one, "200", "-X", "LOCK", "--data-binary", `<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>`)
	token := regexp.MustCompile(`urn:uuid:[-0-9a-f]+`).FindString(answer)
	dav(other, "423", "-T", file)
	dav(other, "204", "-T", file, "-H", "If: (<"+token+">)")
	dav(other, "204", "-X", "UNLOCK", "-H", "Lock-Token: <"+token+">")
	dav(one, "204", "-T", file)
	c.same(dav(other, "200"), file)
}
