package monitoring

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/harness"
)

// scrape is what a server's /metrics said at a time.
type scrape struct {
	at     time.Time
	series map[string]string // values by name and labels; nil: the server did not answer
}

// server is a real one, each of whose disks is a file system of its own, in memory.
type server struct {
	testing.TB
	bin, dir string
	url      string // of the HTTP door
	process  *harness.Process
	refuse   atomic.Bool // the service that takes notices takes none
}

// disks are the file systems, with their sizes in MiB. meta is that of the data directory.
var disks = map[string]int{"meta": 96, "a": 64, "b": 64, "c": 64}

func start(t testing.TB) *server {
	harness.Slow(t)
	harness.Root(t) // to mount the small disks
	// The path is short, as that of a socket is bounded.
	dir, err := os.MkdirTemp("", "strake")
	if err != nil {
		t.Fatal(err)
	}
	s := &server{TB: t, dir: dir, bin: harness.Program(t)}
	t.Cleanup(func() { os.RemoveAll(dir) })
	for name, size := range disks {
		at := s.path(name)
		if err := os.Mkdir(at, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := unix.Mount("tmpfs", at, "tmpfs", 0, fmt.Sprintf("size=%dm", size)); err != nil {
			t.Skipf("no file system can be mounted here: %v", err)
		}
		t.Cleanup(func() { _ = unix.Unmount(at, unix.MNT_DETACH) })
	}
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if s.refuse.Load() {
			http.Error(w, "no", http.StatusServiceUnavailable)
		}
	}))
	t.Cleanup(service.Close)
	s.certificate(90 * 24 * time.Hour)
	conf := fmt.Sprintf(`
data.dir = %q
volume.policy = "copies=hot:3"
segment.size = "1MiB"
rest.listen = "127.0.0.1:0"
cluster.listen = "127.0.0.1:0"
s3.listen = "off"
nfs.listen = "off"
[webdav]
listen = "127.0.0.1:0"
tls_cert = %q
tls_key = %q
[notify]
after = "0"
[[notify.webhook]]
name = "phone"
url = %q
`, s.path("meta/data"), s.path("cert.pem"), s.path("key.pem"), service.URL)
	for _, name := range []string{"a", "b", "c"} {
		conf += fmt.Sprintf("[[drive]]\nname = %q\npath = %q\nreserve = \"1MiB\"\n", name, s.path(name+"/drive"))
	}
	s.write("strake.toml", conf)
	s.run()
	return s
}

func (s *server) path(name string) string { return filepath.Join(s.dir, name) }

func (s *server) write(name, text string) {
	s.Helper()
	if err := os.WriteFile(s.path(name), []byte(text), 0o600); err != nil {
		s.Fatal(err)
	}
}

// run starts the server and waits until it is ready.
func (s *server) run() {
	s.Helper()
	s.process = harness.Serve(s, exec.Command(s.bin, "serve", "--config", s.path("strake.toml")))
	s.url = s.process.URL("rest")
}

// until waits for something that must come.
func (s *server) until(what string, is func() bool) {
	s.Helper()
	harness.Eventually(s, what, func() error {
		if is() {
			return nil
		}
		return fmt.Errorf("the metrics are %v", s.scrape().series)
	})
}

// strake runs a command.
func (s *server) strake(args ...string) error {
	out, err := exec.Command(s.bin, append([]string{"--data", s.path("meta/data")}, args...)...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("strake %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return nil
}

// put stores random bytes as a file.
func (s *server) put(name string, size int) {
	s.Helper()
	b := make([]byte, size)
	_, _ = rand.Read(b)
	s.write("file", string(b))
	if err := s.strake("put", s.path("file"), "/"+name); err != nil {
		s.Fatal(err)
	}
}

// fill leaves so many bytes of a disk.
func (s *server) fill(disk string, leave int64) {
	s.Helper()
	var st unix.Statfs_t
	if err := unix.Statfs(s.path(disk), &st); err != nil {
		s.Fatal(err)
	}
	f, err := os.OpenFile(s.path(disk+"/other"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		s.Fatal(err)
	}
	defer f.Close()
	if _, err := io.CopyN(f, zeros{}, int64(st.Bavail)*st.Bsize-leave); err != nil && leave > 0 {
		s.Fatal(err)
	}
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) { return len(p), nil }

// certificate makes one of which 90 days have a time left.
func (s *server) certificate(left time.Duration) {
	s.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		s.Fatal(err)
	}
	end := time.Now().Add(left)
	c := &x509.Certificate{SerialNumber: big.NewInt(end.Unix()), NotBefore: end.Add(-90 * 24 * time.Hour), NotAfter: end, DNSNames: []string{"localhost"}}
	der, err := x509.CreateCertificate(rand.Reader, c, c, key.Public(), key)
	if err != nil {
		s.Fatal(err)
	}
	raw, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		s.Fatal(err)
	}
	s.write("key.pem", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: raw})))
	s.write("cert.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})))
}

// text is what /metrics says; "": nothing.
func (s *server) text() string {
	resp, err := http.Get(s.url + "/metrics")
	if err != nil {
		return ""
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		return ""
	}
	return string(b)
}

func (s *server) scrape() scrape {
	out := scrape{at: time.Now()}
	text := s.text()
	if text == "" {
		return out
	}
	out.series = map[string]string{}
	for line := range strings.Lines(text) {
		if i := strings.LastIndexByte(line, ' '); i > 0 && line[0] != '#' {
			out.series[line[:i]] = strings.TrimSpace(line[i:])
		}
	}
	return out
}

// when waits until series have other values than 0, and is the scrape that says so.
func (s *server) when(series ...string) (out scrape) {
	s.Helper()
	s.until("there are "+strings.Join(series, ", "), func() bool {
		out = s.scrape()
		return out.has(series)
	})
	return out
}

// atRest returns a scrape from after the background work has ended, which must have series as for when.
func (s *server) atRest(series ...string) scrape {
	s.Helper()
	if err := s.strake("debug", "quiesce"); err != nil {
		s.Fatal(err)
	}
	out := s.scrape()
	if !out.has(series) {
		s.Fatalf("want %q, but the metrics are %v", series, out.series)
	}
	return out
}

// has reports whether each series is not 0, or is 0 if its name starts with "!".
func (sc scrape) has(series []string) bool {
	for _, name := range series {
		name, zero := strings.CutPrefix(name, "!")
		if v, ok := sc.series[name]; !ok || (v == "0") != zero {
			return false
		}
	}
	return true
}
