package buckets

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/strakefs/strake/test/harness"
)

// Every service has a network of its own, so all use the same address. The keys have Garage's format.
const (
	address    = "127.0.0.1:9000"
	endpoint   = "http://" + address
	region     = "us-east-1"
	bucketName = "test"
	accessKey  = "GK0123456789abcdef01234567"
	readerKey  = "READONLY" // Ceph only
	secretKey  = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
)

// isolated runs body in a copy of the test process that has no network but its own loopback.
// flags are further flags of that process.
func isolated(t *testing.T, body func(), flags ...string) {
	const variable, inside = "STRAKE_BUCKETS", "inside"
	switch os.Getenv(variable) {
	case "":
		t.Skip("make buckets runs it")
	case inside:
		run(t, "ip", "link", "set", "lo", "up")
		run(t, "ip", "address", "add", switchHost+"/32", "dev", "lo")
		body()
		return
	}
	_, subtests, _ := strings.Cut(flag.Lookup("test.run").Value.String(), "/")
	cmd := exec.Command("unshare", "--net", os.Args[0], "-test.v", "-test.timeout=30m", "-test.run=^"+t.Name()+"$/"+subtests)
	cmd.Args = append(cmd.Args, flags...)
	cache, err := os.UserCacheDir()
	must(t, err)
	cmd.Env = []string{
		variable + "=" + inside, "STRAKE_BIN=" + harness.Program(t), "HOME=" + t.TempDir(), "AWS_EC2_METADATA_DISABLED=true",
		"PATH=" + filepath.Join(cache, "strake/servers/buckets.env/bin") + ":" + os.Getenv("PATH"),
		"GOROOT=" + run(t, "go", "env", "GOROOT"),
	}
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	must(t, cmd.Run())
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// run returns the standard output of a program, which must succeed.
func run(t *testing.T, program string, args ...string) string {
	t.Helper()
	out, err := output(exec.Command(program, args...))
	must(t, err)
	return strings.TrimSpace(out)
}

// output returns the standard output of a command. Its error has all output.
func output(cmd *exec.Cmd) (string, error) {
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s%s", cmd, err, out, &stderr)
	}
	return string(out), err
}

// tempFile returns the path of a new file with this text.
func tempFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func client() *s3.Client {
	return s3.New(s3.Options{
		BaseEndpoint: aws.String(endpoint), Region: region, UsePathStyle: true, Retryer: aws.NopRetryer{},
		Credentials: credentials.NewStaticCredentialsProvider(accessKey, secretKey, ""),
	})
}

// createBucket waits for the service, and returns once the bucket takes objects.
func createBucket(t *testing.T, service *harness.Process) {
	t.Helper()
	must(t, service.Await(func() error {
		_, err := client().CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: aws.String(bucketName)})
		return err
	}))
	must(t, service.Await(func() error {
		_, err := client().PutObject(t.Context(), &s3.PutObjectInput{Bucket: aws.String(bucketName), Key: aws.String("ready"), Body: strings.NewReader("ready")})
		return err
	}))
}

// startCeph starts a monitor, an OSD that keeps its data in memory, and the gateway.
func startCeph(t *testing.T) {
	const fsid = "5742a4e0-0000-4000-8000-000000000001"
	dir := t.TempDir()
	t.Log(run(t, "radosgw", "--version"))
	t.Setenv("CEPH_CONF", tempFile(t, fmt.Sprintf(`[global]
fsid = %[1]s
mon host = v2:127.0.0.1:3300
public addr = 127.0.0.1
auth cluster required = none
auth service required = none
auth client required = none
ms mon client mode = crc
osd pool default size = 1
osd pool default pg num = 2
osd pool default pgp num = 2
osd crush chooseleaf type = 0
osd objectstore = memstore
memstore device bytes = 4294967296
run dir = %[2]s
crash dir = %[2]s
log file = %[2]s/$name.log
mon cluster log file = %[2]s/cluster.log
mon data = %[2]s/mon
mon data avail crit = 1
osd data = %[2]s/osd
rgw data = %[2]s/rgw
rgw thread pool size = 32
rgw frontends = beast endpoint=%[3]s
`, fsid, dir, address)))
	run(t, "mkdir", dir+"/mon", dir+"/osd", dir+"/rgw")
	run(t, "monmaptool", "--create", "--fsid", fsid, "--addv", "a", "[v2:127.0.0.1:3300]", dir+"/map")
	run(t, "ceph-mon", "--mkfs", "-i", "a", "--monmap", dir+"/map")
	harness.Start(t, exec.Command("ceph-mon", "-f", "-i", "a"))
	run(t, "/usr/bin/python3", "/usr/bin/ceph", "osd", "create") // only Debian's Python has its modules
	run(t, "ceph-osd", "-i", "0", "--mkfs")
	harness.Start(t, exec.Command("ceph-osd", "-f", "-i", "0"))
	run(t, "radosgw-admin", "user", "create", "--uid=test", "--display-name=test", "--access-key", accessKey, "--secret", secretKey)
	run(t, "radosgw-admin", "subuser", "create", "--uid=test", "--subuser=test:reader", "--access=read", "--key-type=s3", "--access-key", readerKey, "--secret", secretKey)
	createBucket(t, harness.Start(t, exec.Command("radosgw", "-f")))
}

func startGarage(t *testing.T) {
	t.Log(run(t, "garage", "--version"))
	t.Setenv("RUST_LOG", "warn")
	t.Setenv("GARAGE_CONFIG_FILE", tempFile(t, fmt.Sprintf(`metadata_dir = %q
data_dir = %q
replication_factor = 1
rpc_bind_addr = "127.0.0.1:3901"
rpc_public_addr = "127.0.0.1:3901"
rpc_secret = %q
[s3_api]
s3_region = %q
api_bind_addr = %q
`, t.TempDir(), t.TempDir(), secretKey, region, address)))
	garage := harness.Start(t, exec.Command("garage", "server"))
	must(t, garage.Await(func() error { return exec.Command("garage", "status").Run() }))
	run(t, "garage", "layout", "assign", "-z", "zone", "-c", "20G", run(t, "garage", "node", "id", "-q")[:16])
	run(t, "garage", "layout", "apply", "--version", "1")
	run(t, "garage", "key", "import", "--yes", accessKey, secretKey)
	run(t, "garage", "key", "allow", "--create-bucket", accessKey)
	createBucket(t, garage)
}

// startSeaweedFS gives the service a private /tmp, where it keeps Unix sockets with fixed names. The
// namespace's copies of FUSE mounts are detached, since they would keep the originals from ending.
func startSeaweedFS(t *testing.T) {
	t.Log(run(t, "weed", "version"))
	cmd := exec.Command("unshare", "--mount", "--propagation=private", "sh", "-c", `umount -a -l -t fuse,fuse.strake; mount --bind "$0" /tmp && exec "$@"`, t.TempDir(),
		"weed", "server", "-ip=127.0.0.1", "-dir=/tmp", "-master.volumeSizeLimitMB=1024", "-master.telemetry=false", "-volume.max=30",
		"-filer", "-s3", "-s3.port=9000", "-s3.port.iceberg=0")
	cmd.Dir = t.TempDir()
	cmd.Env = append(os.Environ(), "AWS_ACCESS_KEY_ID="+accessKey, "AWS_SECRET_ACCESS_KEY="+secretKey)
	createBucket(t, harness.Start(t, cmd))
}

// startMinIO returns a function that kills the service, and starts it again after a pause.
func startMinIO(t *testing.T) (restart func(pause time.Duration)) {
	t.Log(run(t, "minio", "--version"))
	dir := t.TempDir()
	start := func() *harness.Process {
		cmd := exec.Command("minio", "server", "--address", address, dir)
		cmd.Env = append(os.Environ(), "MINIO_CI_CD=1", "MINIO_UPDATE=off", "MINIO_BROWSER=off", "MINIO_ROOT_USER="+accessKey, "MINIO_ROOT_PASSWORD="+secretKey)
		return harness.Start(t, cmd)
	}
	minio := start()
	createBucket(t, minio)
	return func(pause time.Duration) {
		minio.Kill()
		time.Sleep(pause)
		minio = start()
	}
}
