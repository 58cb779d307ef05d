package released

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/s3sign"
)

// clusterRoot is where make-cluster had the servers' files: the metadata names drives by their paths.
const clusterRoot = "/srv"

// clusterServers are the servers of an archive, in the order of their addresses from 10.20.0.1 on.
var clusterServers = []string{"n1", "n2", "n3", "site"}

func clusterAddress(i int) string { return fmt.Sprintf("10.20.0.%d", i+1) }

func TestClustersOpenWhole(t *testing.T) {
	isolate(t, "*/cluster.tar.gz", func(c *cluster) { c.check() }, "v9.1/cluster.tar.gz")
}

// The oldest cluster opens although its first node is dead for good, which therefore never reports what it supports.
func TestOldClusterWithoutANode(t *testing.T) {
	isolate(t, "v4/cluster.tar.gz", func(c *cluster) {
		for _, name := range []string{"site", "n3", "n2"} {
			harness.Start(c, c.serveCommand(name))
		}
		c.data = clusterRoot + "/n2"
		c.says(`"volumes": 2`, "--json", "cluster", "group", "list")
		c.compareVolumes()
		c.strake("cluster", "invite", "--role", "gateway") // roles came after that release
		for _, volume := range []string{"photos", "videos"} {
			c.strake("put", c.record+"/time", "/new", "-V", volume)
			if got := c.strake("cat", "/new", "-V", volume); got != read(c.T, c.record+"/time") {
				c.Errorf("a new file in %s has %q", volume, got)
			}
		}
	})
}

// isolate runs the test again for each archive, in namespaces that give the servers the
// addresses and paths that they had, and no route to anywhere else. There it calls check. also is as for sample.
func isolate(t *testing.T, pattern string, check func(*cluster), also ...string) {
	harness.Slow(t)
	harness.FUSE(t)
	// The certificates of nodes last 90 days and links a year at most, so the servers need a clock that can be set.
	var strake string
	if os.Getenv(programsEnv) == "" {
		strake = harness.Program(t, "wrongclock")
	}
	for _, archive := range sample(t, pattern, also...) {
		t.Run(filepath.Dir(archive), func(t *testing.T) {
			if os.Getenv(programsEnv) != "" && os.Getpid() == 1 {
				check(openCluster(t, archive))
				return
			}
			isolated := []string{"--net", "--mount", "--uts", "--pid", "--fork", "--mount-proc", "--kill-child"}
			if out, err := exec.Command("unshare", append(isolated, "true")...).CombinedOutput(); err != nil {
				t.Skipf("this machine does not let a test have namespaces of its own: %s", out)
			}
			bin := t.TempDir()
			for name, path := range map[string]string{"strake": strake, "tree": filepath.Join(programs(t), "tree")} {
				if err := os.Symlink(path, filepath.Join(bin, name)); err != nil {
					t.Fatal(err)
				}
			}
			again := exec.CommandContext(t.Context(), "unshare", append(isolated, os.Args[0], "-test.v", "-test.timeout=20m", "-test.run=^"+t.Name()+"$")...)
			again.Env = append(os.Environ(), programsEnv+"="+bin)
			if out, err := again.CombinedOutput(); err != nil || !bytes.Contains(out, []byte("--- PASS: "+t.Name())) {
				t.Errorf("%v\n%s", err, out)
			}
		})
	}
}

// cluster is an unpacked archive of several servers. Commands go to n1.
type cluster struct {
	*store
	ahead time.Duration // of the servers' clock, which shows the time at which the archive was made
}

func openCluster(t *testing.T, archive string) *cluster {
	t.Helper()
	c := &cluster{store: &store{
		T: t, bin: programs(t), dir: clusterRoot + "/mnt", data: clusterRoot + "/n1", record: strings.TrimSuffix(archive, ".tar.gz"),
		varying: []string{"home", "self", "since", "version", "certificate_ends", "held_bytes", "moment", "lag_seconds", "bytes_done", "bytes_total", "errors", "load"},
	}}
	c.system("mount", "-t", "tmpfs", "strake", clusterRoot)
	c.system("ip", "link", "set", "lo", "up")
	unpack(t, archive, clusterRoot)
	made, err := time.Parse(time.RFC3339, strings.TrimSpace(read(t, c.record+"/time")))
	if err != nil {
		t.Fatal(err)
	}
	c.ahead = time.Until(made.Add(time.Minute)).Truncate(time.Second)
	if err := os.WriteFile(clusterRoot+"/clock", binary.NativeEndian.AppendUint64(nil, uint64(c.ahead/time.Second)), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("STRAKE_CLOCK_AHEAD", clusterRoot+"/clock")
	for i := range clusterServers {
		c.system("ip", "addr", "add", clusterAddress(i)+"/32", "dev", "lo")
	}
	return c
}

// serveCommand is the command that runs a server of the archive.
func (c *cluster) serveCommand(name string) *exec.Cmd {
	data := filepath.Join(clusterRoot, name)
	return c.command("serve", "--data", data, "--config", data+".toml")
}

func (c *cluster) system(name string, args ...string) {
	c.Helper()
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		c.Fatalf("%s %s: %v: %s", name, strings.Join(args, " "), err, out)
	}
}

// until waits until problem returns "".
func (c *cluster) until(what string, problem func() string) {
	c.Helper()
	err := harness.Poll(3*time.Minute, func() error {
		if p := problem(); p != "" {
			return errors.New(p)
		}
		return nil
	})
	if err != nil {
		c.Fatalf("%s: %v", what, err)
	}
}

// says waits until a command succeeds and prints a text.
func (c *cluster) says(text string, args ...string) {
	c.Helper()
	c.until("strake "+strings.Join(args, " "), func() string {
		out, err := c.command(args...).CombinedOutput()
		if err != nil || !strings.Contains(string(out), text) {
			return fmt.Sprintf("want %q, got %v: %s", text, err, out)
		}
		return ""
	})
}

// node is a row of cluster status.
type node struct {
	Name, Role, State string
	Leader            bool `json:"home"`
	Voter             bool
}

// untilNodes waits until the cluster's nodes satisfy ok. A single reading could fall into a change of leader.
func (c *cluster) untilNodes(what string, ok func([]node) bool) {
	c.Helper()
	c.until(what, func() string {
		var status struct{ Nodes []node }
		out, err := c.command("--json", "cluster", "status").Output()
		if err = errors.Join(err, json.Unmarshal(out, &status)); err != nil || !ok(status.Nodes) {
			return fmt.Sprintf("%v: %s", err, out)
		}
		return ""
	})
}

func (c *cluster) check() {
	for _, name := range clusterServers {
		harness.Start(c, c.serveCommand(name))
	}
	site := []string{"--data", clusterRoot + "/site"}
	c.says("", "cluster", "check")
	c.says(`"volumes": 2`, "--json", "cluster", "group", "list")
	c.says(`"state": "following"`, append(site, "--json", "replica", "list")...)
	c.compareVolumes()
	c.until("commands answer otherwise", func() string { return strings.Join(c.otherAnswers(), "\n") }) // the leaders of groups may still move
	c.responses()
	c.metrics()

	// Both groups take writes, and the replica goes on from where it was.
	for _, volume := range []string{"photos", "videos", "moved"} {
		if r, body := c.s3("admin", http.MethodPut, "/"+volume+"/new", "written by a later version"); r.StatusCode != http.StatusOK {
			c.Errorf("write to %s: %s: %s", volume, r.Status, body)
		}
		c.says("written by a later version", "cat", "/new", "-V", volume)
	}
	c.says("written by a later version", append(site, "cat", "/new", "-V", "photos")...)
	c.says("", "cluster", "check")
	c.untilNodes("three nodes are online", func(nodes []node) bool {
		return len(nodes) == 3 && !slices.ContainsFunc(nodes, func(n node) bool { return n.State != "online" })
	})
	c.join()
}

// compareVolumes mounts the volumes and the site replica, and compares them with the record.
func (c *cluster) compareVolumes() {
	c.Helper()
	for _, volume := range []string{"main", "photos", "videos", "moved"} {
		c.mount(volume, "-V", volume)
	}
	c.mount("site", "--data", clusterRoot+"/site", "-V", "photos")
	c.compare()
}

// join uses the invite that the cluster has stored, if it has one. The machine gets the role that it was made for.
func (c *cluster) join() {
	c.Helper()
	invite := c.record + "/invite"
	if _, err := os.Stat(invite); err != nil {
		return
	}
	c.says(`"gateway"`, "--json", "cluster", "join", "--name", "late", "--data", clusterRoot+"/late", strings.TrimSpace(read(c.T, invite)))
}

func (c *cluster) mount(name string, args ...string) {
	c.Helper()
	dir := filepath.Join(c.dir, name)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		c.Fatal(err)
	}
	c.strake(append([]string{"mount", dir}, args...)...)
}

// s3 sends a request as a user to the first node.
func (c *cluster) s3(user, method, path, body string) (*http.Response, []byte) {
	c.Helper()
	q, err := http.NewRequestWithContext(c.Context(), method, "http://"+clusterAddress(0)+":7421"+path, strings.NewReader(body))
	if err != nil {
		c.Fatal(err)
	}
	c.sign(q, user)
	return c.whole((&http.Transport{}).RoundTrip(q))
}

// sign signs a request to S3 with a user's access key.
func (c *cluster) sign(q *http.Request, user string) {
	c.Helper()
	q.Header.Set("X-Amz-Checksum-Mode", "ENABLED")
	id, secret, _ := strings.Cut(strings.TrimSpace(read(c.T, clusterRoot+"/"+user+".key")), ":")
	if err := (s3sign.Signer{ID: id, Secret: secret, Skew: c.ahead}).S3(q); err != nil {
		c.Fatal(err)
	}
}

// whole reads the body of a response.
func (c *cluster) whole(r *http.Response, err error) (*http.Response, []byte) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
	defer r.Body.Close()
	body, err := io.ReadAll(r.Body)
	if err != nil {
		c.Fatal(err)
	}
	return r, body
}

// responses sends the recorded requests to S3 again: all that a response said has to be said again.
func (c *cluster) responses() {
	c.Helper()
	files, err := filepath.Glob(c.record + "/s3/*.http")
	if err != nil || len(files) == 0 {
		c.Fatal("no response is recorded", err)
	}
	for _, file := range files {
		line, text, _ := strings.Cut(read(c.T, file), "\n")
		request := strings.Fields(line) // user, method, path
		then := facts(c.whole(http.ReadResponse(bufio.NewReader(strings.NewReader(text)), &http.Request{Method: request[1]})))
		now := facts(c.s3(request[0], request[1], request[2], ""))
		for _, fact := range then {
			if i := slices.Index(now, fact); i >= 0 {
				now = now[i+1:]
			} else {
				c.Errorf("%s: %q is not among %q", line, fact, now)
			}
		}
	}
}

// facts are the status, the headers, and the content or the texts of the XML of a response, in a fixed order.
// What differs from one request to the next, and the wording of errors, are left out.
func facts(r *http.Response, body []byte) []string {
	isXML := r.Header.Get("Content-Type") == "application/xml"
	var list []string
	for name, values := range r.Header {
		if name != "Date" && name != "X-Amz-Request-Id" && (name != "Content-Length" || !isXML) {
			list = append(list, name+": "+strings.Join(values, ","))
		}
	}
	slices.Sort(list)
	list = append(list, r.Status)
	if !isXML {
		return append(list, string(body))
	}
	element := ""
	for d := xml.NewDecoder(bytes.NewReader(body)); ; {
		token, err := d.Token()
		if err != nil {
			return list
		}
		switch token := token.(type) {
		case xml.StartElement:
			element = token.Name.Local
		case xml.CharData:
			if element != "" && element != "RequestId" && element != "Message" {
				list = append(list, element+"="+string(token))
			}
		}
	}
}

var labelValue = regexp.MustCompile(`="(?:[^"\\]|\\.)*"`)

// metrics waits until the servers have all metrics that they had, with their types and labels.
func (c *cluster) metrics() {
	c.Helper()
	absent := strings.Split(strings.TrimSpace(read(c.T, c.record+"/metrics")), "\n")
	client := &http.Client{Transport: &http.Transport{}}
	c.until("metrics are gone", func() string {
		for i := range clusterServers {
			_, text := c.whole(client.Get("http://" + clusterAddress(i) + ":7420/metrics"))
			for line := range strings.SplitSeq(labelValue.ReplaceAllString(string(text), ""), "\n") {
				if !strings.HasPrefix(line, "#") {
					line, _, _ = strings.Cut(line, " ")
				}
				absent = slices.DeleteFunc(absent, func(m string) bool { return m == line })
			}
		}
		return strings.Join(absent, ", ")
	})
}
