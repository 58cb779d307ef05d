package released

import (
	"crypto/md5"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pquerna/otp/totp"

	"github.com/strakefs/strake/test/harness"
)

// What make-household has written, and the doors of its server.
const (
	households = "*/household.tar.gz"
	clientsDir = clusterRoot + "/clients"
	restURL    = "https://10.20.0.1:7420"
	s3URL      = "https://10.20.0.1:7421"
	webdavURL  = "https://10.20.0.1:7422"
)

// TestCredentialsStillWork: all that a release handed out opens what it did, and no more.
func TestCredentialsStillWork(t *testing.T) {
	isolate(t, households, func(c *cluster) {
		h := serveHousehold(c)
		h.useAll()
		h.stop()

		// A paired computer checks the server's certificate by the real time.
		c.Setenv("STRAKE_CLOCK_AHEAD", "")
		c.server = harness.Serve(c, c.serveCommand("nas"))
		cat := c.command("cat", "/home/ann/diary")
		cat.Env = []string{"XDG_CONFIG_HOME=" + clientsDir, "XDG_DATA_HOME=" + c.TempDir(), "HOME=" + clientsDir}
		if out, err := cat.CombinedOutput(); err != nil || string(out) != "of ann" {
			c.Errorf("the paired computer read %q: %v", out, err)
		}
		c.stop()
	})
}

// TestLaptopStillComesHome: the offline folder of a release's laptop is readable, and its unsent write arrives.
func TestLaptopStillComesHome(t *testing.T) {
	harness.FUSE(t)
	isolate(t, "v1[2-9]/household.tar.gz", func(c *cluster) {
		const home = clientsDir + "/away"
		laptop := func(args ...string) error {
			cmd := c.command(args...)
			cmd.Env = []string{"HOME=" + home, "XDG_DATA_HOME=" + c.TempDir(), "PATH=" + os.Getenv("PATH")}
			if out, err := cmd.CombinedOutput(); err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		}
		c.Setenv("STRAKE_CLOCK_AHEAD", "") // a paired computer checks the server's certificate by the real time
		err := laptop("connect")           // it fails without the server, but mounts
		if got, _ := os.ReadFile(home + "/Strake/family/plan"); string(got) != "of the family" {
			c.Errorf("the offline file has %q: %v", got, err)
		}
		c.data = clusterRoot + "/nas"
		c.server = harness.Serve(c, c.serveCommand("nas"))
		harness.Eventually(c, "everything is saved", func() error { return laptop("status") })
		c.says("written at the door", "cat", "/home/ann/essay")
		c.must(laptop("umount", home+"/Strake"))
		c.stop()
	})
}

// TestStoreThatWasOffForAYear: the downtime is reported until an administrator accepts the date.
func TestStoreThatWasOffForAYear(t *testing.T) {
	isolate(t, "v14/household.tar.gz", func(c *cluster) {
		setDate := func(later time.Duration) {
			c.must(os.WriteFile(clusterRoot+"/clock", binary.NativeEndian.AppendUint64(nil, uint64((c.ahead+later)/time.Second)), 0o600))
		}
		setDate(365 * 24 * time.Hour)
		c.data = clusterRoot + "/nas"
		c.server = harness.Serve(c, c.serveCommand("nas"))
		doubts := func() bool { return strings.Contains(c.strake("--json", "notice", "list", "--open"), "long_downtime") }
		harness.Until(c, "a notice asks about the date", doubts)
		c.says("/home/ann/", "trash", "list")
		c.strake("clock", "accept", "--yes")
		harness.Until(c, "the date is trusted", func() bool { return !doubts() })
		c.stop()

		// The date was wrong after all. A restore must not go back further than it was asked to.
		setDate(time.Hour)
		restore := []string{"meta", "restore", "--dry-run", "--config", c.data + ".toml", "--at"}
		out, err := c.command(append(restore, time.Now().Add(c.ahead).Format(time.RFC3339))...).CombinedOutput()
		_, advised, ok := strings.Cut(string(out), "drop all of them with --at ")
		if err == nil || !ok {
			c.Fatalf("the restore: %v: %s", err, out)
		}
		c.strake(append(restore, strings.TrimSpace(advised))...)
	})
}

// TestKitStillRecovers: a release's kit and disk bring the store back, without its data directory and password.
func TestKitStillRecovers(t *testing.T) {
	isolate(t, households, func(c *cluster) {
		c.data = clusterRoot + "/nas"
		c.must(os.RemoveAll(c.data))
		c.strake("recover", clientsDir+"/kit.txt", "--config", c.data+".toml", "--drive", c.data+".disk")
		h := serveHousehold(c)
		h.useAll()
		h.stop()
	})
}

// TestWitnessStillVotes: when the leader dies, the other full node needs the vote of the witness.
func TestWitnessStillVotes(t *testing.T) {
	isolate(t, households, func(c *cluster) {
		servers := map[string]*harness.Process{}
		for _, name := range []string{"n1", "n2", "witness"} {
			servers[name] = harness.Start(c, c.serveCommand(name))
		}
		if _, err := os.Stat(clientsDir + "/away"); err == nil { // from v12 on
			c.says("strake policy set /lowered copies=inherit", "status")
			c.says("", "policy", "set", "/lowered", "copies=inherit")
		}
		c.says("", "cluster", "check")
		var leader string
		c.untilNodes("there is a leader, and the witness votes", func(nodes []node) bool {
			i := slices.IndexFunc(nodes, func(n node) bool { return n.Leader })
			if i < 0 {
				return false
			}
			leader = nodes[i].Name
			return slices.ContainsFunc(nodes, func(n node) bool { return n.Name == "witness" && n.Role == "witness" && n.Voter && !n.Leader })
		})
		servers[leader].Kill()
		if leader == "n1" {
			c.data = clusterRoot + "/n2"
		}
		c.says(read(c.T, clientsDir+"/noise"), "cat", "/noise")
		c.says("", "put", clientsDir+"/ca.pem", "/new")
		c.says(read(c.T, clientsDir+"/ca.pem"), "cat", "/new")
	})
}

// household is the running server of an archive, as its clients see it.
type household struct {
	*cluster
	transport *http.Transport
}

// serveHousehold starts the server. Its clients trust the certificate authority that the release made.
func serveHousehold(c *cluster) *household {
	c.Helper()
	c.data = clusterRoot + "/nas"
	c.server = harness.Serve(c, c.serveCommand("nas"))
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(read(c.T, clientsDir+"/ca.pem")))
	return &household{c, &http.Transport{
		DisableKeepAlives: true,
		TLSClientConfig:   &tls.Config{RootCAs: roots, Time: func() time.Time { return time.Now().Add(c.ahead) }},
	}}
}

// saved is a secret that a client has kept.
func (h *household) saved(name string) string {
	return strings.TrimSpace(read(h.T, clientsDir+"/"+name))
}

func (h *household) request(method, url, body string) *http.Request {
	h.Helper()
	q, err := http.NewRequestWithContext(h.Context(), method, url, strings.NewReader(body))
	h.must(err)
	return q
}

// expect sends a request, and checks the status of the response and, unless want is empty, its body.
func (h *household) expect(what string, q *http.Request, status int, want string) {
	h.Helper()
	if r, got := h.whole(h.transport.RoundTrip(q)); r.StatusCode != status || want != "" && string(got) != want {
		h.Errorf("%s: got %s %.300q, want %d %.300q", what, r.Status, got, status, want)
	}
}

func (h *household) useAll() {
	h.answers()
	h.useCredentials()
	h.useCustomerKey()
	if _, err := os.Stat(clientsDir + "/totp"); err == nil { // from v11 on
		h.useSecondFactor()
		h.useDerivedRights()
	}
	if _, err := os.Stat(clientsDir + "/away"); err == nil { // from v12 on
		h.says("/family/draft", "versions", "/family/final")
	}
}

func (h *household) useSecondFactor() {
	const password = "the password of cyd"
	next, err := totp.GenerateCode(h.saved("totp"), time.Now().Add(h.ahead+30*time.Second)) // the present one may be used up
	h.must(err)
	for code, status := range map[string]int{"": http.StatusUnauthorized, next: http.StatusOK, h.saved("recovery-code"): http.StatusOK} {
		body := fmt.Sprintf(`{"user": "cyd", "password": %q, "code": %q}`, password, code)
		q := h.request(http.MethodPost, restURL+"/console/session", body)
		q.Header.Set("Content-Type", "application/json")
		h.expect("sign-in with "+body, q, status, "")
	}
}

// useDerivedRights uses what the laptop has made, and ends it by disabling the laptop's key.
func (h *household) useDerivedRights() {
	const day = "/home/ann/moved/trip/day"
	as := func(user, password, method, path, body string) *http.Request {
		q := h.request(method, restURL+path, body)
		q.SetBasicAuth(user, password)
		return q
	}
	bob := func(method, path, body string) *http.Request {
		return as("bob", "the password of bob", method, path, body)
	}
	use := func(share, link, tablet int) {
		h.expect("share of a moved folder", bob(http.MethodGet, "/v1/files"+day+"/kept", ""), share, "")
		h.expect("the laptop's link", h.request(http.MethodGet, restURL+h.saved("derived-link"), ""), link, "")
		h.expect("the laptop's app password", as("ann", h.saved("tablet"), http.MethodGet, "/v1/files/home/ann/diary", ""), tablet, "")
	}
	for name, status := range map[string]int{"private": http.StatusNotFound, "shared": http.StatusOK} {
		h.expect("restore of "+name, bob(http.MethodPost, "/v1/admin/trash/restore", `{"path": "`+day+"/"+name+`"}`), status, "")
	}
	var laptop struct{ Device struct{ ID string } }
	h.must(json.Unmarshal([]byte(h.saved("strake/connection.json")), &laptop))
	h.strake("access-key", "disable", laptop.Device.ID)
	use(http.StatusForbidden, http.StatusNotFound, http.StatusUnauthorized)
	h.strake("access-key", "enable", laptop.Device.ID)
	use(http.StatusOK, http.StatusOK, http.StatusOK)
}

func (h *household) useCredentials() {
	const files, ann, bob = restURL + "/v1/files", "the password of ann", "the password of bob"
	link := func(name string) string { return restURL + h.saved(name+"-link") }
	for _, c := range []struct {
		what, url, user, password string
		put                       string // empty: GET
		status                    int
		want                      string
	}{
		{"own folder", files + "/home/ann/diary", "ann", ann, "", http.StatusOK, "of ann"},
		{"another person's folder", files + "/home/ann/diary", "bob", bob, "", http.StatusForbidden, ""},
		{"writable share", files + "/family/new", "ann", ann, "from ann", http.StatusCreated, ""},
		{"read-only share", files + "/family/new", "bob", bob, "", http.StatusOK, "from ann"},
		{"write to a read-only share", files + "/family/other", "bob", bob, "from bob", http.StatusForbidden, ""},
		{"phone", webdavURL + "/home/ann/diary", "ann", h.saved("phone"), "", http.StatusOK, "of ann"},
		{"link", link("open"), "", "", "", http.StatusOK, "of the family"},
		{"link with its password", link("locked"), "", "the password of the link", "", http.StatusOK, "of the family"},
		{"link without its password", link("locked"), "", "", "", http.StatusUnauthorized, ""},
		{"upload link", strings.TrimSuffix(link("upload"), "/") + "/sent", "", "", "from a visitor", http.StatusCreated, ""},
		{"revoked link", link("revoked"), "", "", "", http.StatusNotFound, ""},
		{"revoked phone", webdavURL + "/home/ann/diary", "ann", h.saved("lost-phone"), "", http.StatusUnauthorized, ""},
		{"wrong password", files + "/home/ann/diary", "ann", bob, "", http.StatusUnauthorized, ""},
	} {
		q := h.request(http.MethodGet, c.url, c.put)
		if c.put != "" {
			q.Method = http.MethodPut
		}
		if c.password != "" {
			q.SetBasicAuth(c.user, c.password)
		}
		h.expect(c.what, q, c.status, c.want)
	}
	if got := h.strake("cat", "/inbox/sent"); got != "from a visitor" {
		h.Errorf("the upload is %q", got)
	}
}

// useCustomerKey reads an SSE-C object, and completes the upload that the release has begun.
func (h *household) useCustomerKey() {
	with := func(key, method, path, body string) *http.Request {
		q := h.request(method, s3URL+path, body)
		if key != "" {
			const prefix = "X-Amz-Server-Side-Encryption-Customer-"
			sum := md5.Sum([]byte(key))
			q.Header.Set(prefix+"Algorithm", "AES256")
			q.Header.Set(prefix+"Key", base64.StdEncoding.EncodeToString([]byte(key)))
			q.Header.Set(prefix+"Key-Md5", base64.StdEncoding.EncodeToString(sum[:]))
		}
		h.sign(q, "admin")
		return q
	}
	key := h.saved("sse-key")
	h.expect("SSE-C object", with(key, http.MethodGet, "/vault/object", ""), http.StatusOK, "under the key of a customer")
	h.expect("SSE-C object without a key", with("", http.MethodGet, "/vault/object", ""), http.StatusBadRequest, "")
	h.expect("SSE-C object with a wrong key", with(strings.ToUpper(key), http.MethodGet, "/vault/object", ""), http.StatusBadRequest, "")
	parts := "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>" + h.saved("etag") + "</ETag></Part></CompleteMultipartUpload>"
	h.expect("SSE-C upload", with(key, http.MethodPost, "/vault/parts?uploadId="+h.saved("upload"), parts), http.StatusOK, "")
	h.expect("SSE-C object in parts", with(key, http.MethodGet, "/vault/parts", ""), http.StatusOK, strings.Repeat("p", 66000))
}
