package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/keyring/kms/kmstest"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/manual"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/recovery"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

func TestMain(m *testing.M) {
	testscript.Main(m, map[string]func(){"strake": main, "killed-recover": killedRecover})
}

// killedRecover KIT [DRIVE...] is 'strake recover --accept-loss', which dies after it has committed the metadata.
func killedRecover() {
	check := func(err error) {
		if err != nil {
			panic(err)
		}
	}
	cfg, err := configFlags{}.load(&globals{Data: os.Getenv("STRAKE_DATA")})
	check(err)
	file, err := os.Open(os.Args[1])
	check(err)
	req := recovery.KitRequest{Kit: file, Drives: os.Args[2:], AcceptLoss: true, Notify: func(string) {}, Confirm: func([]string) error { return nil }}
	k, err := recovery.NewKitRecovery(context.Background(), cfg, req)
	check(err)
	die := func(context.Context, config.Config, *slog.Logger, keyring.KEK) (_ *store.Store, _ func(context.Context) error, _ error) {
		os.Exit(0)
		return
	}
	check(k.Restore(context.Background(), die, cfg, nil, func(api.FsckEvent) error { return nil }))
}

// fastScripts are the scripts of the fast tier: everyday commands, and one loss of each kind.
var fastScripts = []string{
	"console", "drillbucket", "evacuate", "files", "jobs", "locks", "losedrive", "nextstep", "oddnames",
	"quotas", "recover", "settings", "share", "tls", "unclean", "usage", "volumenames", "wrongserver",
}

// TestScripts drives the command line as a user does. The data directory has a
// short path of its own, as a socket's path is bounded.
func TestScripts(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txtar")
	if err != nil {
		t.Fatal(err)
	}
	if testing.Short() {
		files = nil
		for _, name := range fastScripts {
			files = append(files, "testdata/"+name+".txtar")
		}
	}
	testscript.Run(t, testscript.Params{
		Files: files,
		Setup: func(e *testscript.Env) error {
			dir, err := os.MkdirTemp("", "strake")
			if err != nil {
				return err
			}
			e.Defer(func() { os.RemoveAll(dir) })
			// The test binary is the program, unless there is a light one (see harness.Shipped) and the script can do with it.
			if os.Getenv("STRAKE_BIN_SHIPPED") != "" && !strings.HasSuffix(e.WorkDir, "-passwordcost") {
				e.Setenv("PATH", filepath.Dir(os.Getenv("STRAKE_BIN"))+string(filepath.ListSeparator)+e.Getenv("PATH"))
			}
			e.Setenv("STRAKE_MACHINE_SYNC", "off") // a sync elsewhere on the machine must not reach these servers
			e.Setenv("GOGC", os.Getenv("GOGC"))
			e.Setenv("STRAKE_DATA", filepath.Join(dir, "d"))
			e.Setenv("XDG_CACHE_HOME", filepath.Join(dir, "cache"))
			e.Defer(func() { unmount(filepath.Join(e.WorkDir, "mnt")) })
			e.Values["t"] = t
			return nil
		},
		Condition: func(cond string) (bool, error) {
			switch cond {
			case "fuse":
				return canMount(), nil
			case "disks":
				return canDisk(), nil
			}
			return false, fmt.Errorf("condition %q is not known", cond)
		},
		Cmds: map[string]func(ts *testscript.TestScript, neg bool, args []string){
			"waitsocket": waitSocket,
			"firstfield": firstField,
			"kms":        startKMS,
			"bucket":     startBucket,
			"movebucket": moveBucket,
			"now":        now,
			"s3":         startS3,
			"waitoutput": waitOutput,
			"smalldisk":  smallDisk,
			"cert":       makeCert,
			"s3down":     s3Down,
			"s3up":       s3Up,
			"disk":       mountDisk,
			"undisk":     unmountDisk,
		},
	})
}

// waitSocket waits until the server of the data directory has started, healthy or not. Its
// socket answers before the other doors and the mounts are open.
func waitSocket(ts *testscript.TestScript, _ bool, _ []string) {
	c := client.Dial("", "", ts.Getenv("STRAKE_DATA"))
	ctx, cancel := context.WithTimeout(context.Background(), 2*harness.Timeout)
	defer cancel()
	ts.Check(harness.Poll(harness.Timeout, func() error {
		resp, err := c.Do(ctx, http.MethodGet, "/readyz", nil, http.Header{"Connection": {"close"}}, nil)
		if err == nil {
			return resp.Body.Close()
		}
		if _, why, ok := strings.Cut(err.Error(), "not ready: "); ok && !strings.HasPrefix(why, "starting") {
			return nil
		}
		return err
	}))
}

// waitOutput PATTERN ARG... runs strake until its output matches. It is for what a timer starts, and for states in the middle
// of background work. For the results of that work, scripts use 'strake debug quiesce'.
func waitOutput(ts *testscript.TestScript, _ bool, args []string) {
	want := regexp.MustCompile(args[0])
	ts.Check(harness.Poll(harness.Timeout, func() error {
		ts.Check(ts.Exec("strake", args[1:]...))
		if out := ts.ReadFile("stdout"); !want.MatchString(out) {
			return fmt.Errorf("strake %s does not show %s:\n%s", args[1], want, out)
		}
		return nil
	}))
}

// makeCert DIR writes a certificate that signs itself, for 127.0.0.1, to cert.pem and
// its key to key.pem in a directory, in place of those that are there.
func makeCert(ts *testscript.TestScript, _ bool, args []string) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	ts.Check(err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: pkix.Name{CommonName: "strake"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
	}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	ts.Check(err)
	der, err := x509.MarshalPKCS8PrivateKey(key)
	ts.Check(err)
	for name, b := range map[string]*pem.Block{"cert.pem": {Type: "CERTIFICATE", Bytes: cert}, "key.pem": {Type: "PRIVATE KEY", Bytes: der}} {
		path := filepath.Join(ts.MkAbs(args[0]), name)
		ts.Check(os.WriteFile(path+".new", pem.EncodeToMemory(b), 0o600))
		ts.Check(os.Rename(path+".new", path))
	}
}

// firstField VAR PATTERN sets VAR to the first field of the line of the last
// output that holds PATTERN.
func firstField(ts *testscript.TestScript, _ bool, args []string) {
	for _, line := range strings.Split(ts.ReadFile("stdout"), "\n") {
		if strings.Contains(line, args[1]) {
			ts.Setenv(args[0], strings.Fields(line)[0])
			return
		}
	}
	ts.Fatalf("no line of the output holds %q", args[1])
}

// startBucket starts an S3 server with an empty bucket and sets BUCKET to the URL
// of a prefix in it.
func startBucket(ts *testscript.TestScript, _ bool, _ []string) {
	t := ts.Value("t").(testing.TB)
	s := servers.S3(t)
	s.Bucket(t, "bkt")
	ts.Setenv("AWS_ACCESS_KEY_ID", s.AccessKey)
	ts.Setenv("AWS_SECRET_ACCESS_KEY", s.SecretKey)
	ts.Setenv("BUCKET_ENDPOINT", s.Endpoint)
	ts.Setenv("BUCKET", "s3://bkt/p?region=us-east-1&path-style=true&endpoint="+s.Endpoint)
}

// moveBucket gives the server of startBucket or startS3 a host name on the local network, where it outlives this machine.
// Programs reach it as their HTTP proxy.
func moveBucket(ts *testscript.TestScript, _ bool, _ []string) {
	const host = "buckets.lan"
	server := ts.Getenv("BUCKET_ENDPOINT")
	ts.Setenv("HTTP_PROXY", server)
	for _, name := range []string{"BUCKET", "BUCKET_URL", "BUCKET_ENDPOINT"} {
		ts.Setenv(name, strings.Replace(ts.Getenv(name), server, "http://"+host, 1))
	}
}

// now VAR sets VAR to this moment, and returns in a later millisecond.
func now(ts *testscript.TestScript, _ bool, args []string) {
	at := time.Now()
	ts.Setenv(args[0], at.UTC().Format("2006-01-02T15:04:05.000Z"))
	for time.Now().UnixMilli() == at.UnixMilli() {
	}
}

// services are the key services of scripts, by address.
var services sync.Map

// startKMS starts a key service with the key "strake" and sets KMS_ADDR and
// KMS_TOKEN; kms down has it answer nothing useful, kms up again.
func startKMS(ts *testscript.TestScript, _ bool, args []string) {
	if len(args) == 0 {
		s := kmstest.Start(ts.Value("t").(testing.TB), "strake")
		services.Store(s.URL, s)
		ts.Setenv("KMS_ADDR", s.URL)
		ts.Setenv("VAULT_TOKEN", kmstest.Token)
		return
	}
	s, _ := services.Load(ts.Getenv("KMS_ADDR"))
	s.(*kmstest.Service).Down(map[string]int{"down": -1, "up": 0}[args[0]])
}

// buckets are the servers that speak S3 of scripts, by working directory.
var buckets sync.Map

// s3Down kills the server of startS3, s3Up starts it again.
func s3Down(ts *testscript.TestScript, _ bool, _ []string) {
	s, _ := buckets.Load(ts.Getenv("WORK"))
	s.(*servers.S3Server).Stop()
}

func s3Up(ts *testscript.TestScript, _ bool, _ []string) {
	s, _ := buckets.Load(ts.Getenv("WORK"))
	s.(*servers.S3Server).Start(ts.Value("t").(testing.TB))
}

// unmount takes a mount down that a script which failed has left.
func unmount(dir string) {
	if _, err := os.Lstat(dir); err == nil || errors.Is(err, syscall.ENOTCONN) {
		_ = exec.Command("fusermount3", "-q", "-u", "-z", dir).Run() // mostly nothing is mounted there
	}
}

// canMount is the condition that this process may mount with FUSE.
func canMount() bool {
	f, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	return err == nil && f.Close() == nil && os.Getuid() == 0
}

// startS3 BUCKET starts a server that speaks S3, makes a bucket in it and sets
// BUCKET_URL, with the credentials for it, and BUCKET_DIR, where its objects are.
func startS3(ts *testscript.TestScript, _ bool, args []string) {
	t := ts.Value("t").(testing.TB)
	s := servers.S3(t)
	s.Bucket(t, args[0])
	buckets.Store(ts.Getenv("WORK"), s)
	ts.Setenv("BUCKET_DIR", filepath.Join(s.Dir, args[0]))
	ts.Setenv("BUCKET_ENDPOINT", s.Endpoint)
	ts.Setenv("BUCKET_URL", "s3://"+args[0]+"/all?endpoint="+s.Endpoint+"&path-style=true&region=us-east-1")
	ts.Setenv("AWS_ACCESS_KEY_ID", s.AccessKey)
	ts.Setenv("AWS_SECRET_ACCESS_KEY", s.SecretKey)
}

// The committed reference is the one that the code makes.
func TestReferenceIsCurrent(t *testing.T) {
	k, err := newParser(&cli{})
	if err != nil {
		t.Fatal(err)
	}
	var b strings.Builder
	manual.Markdown(&b, k.Model, aliases)
	for name, want := range map[string]string{"cli.md": b.String(), "config.md": config.Reference()} {
		got, err := os.ReadFile(filepath.Join("..", "..", "docs", "reference", name))
		if err != nil {
			t.Fatal(err)
		}
		if string(got) != want {
			t.Errorf("docs/reference/%s is not what the code says: run make docs", name)
		}
	}
}
