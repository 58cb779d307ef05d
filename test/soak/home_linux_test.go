package soak

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

const (
	// bucketHost counts as outside the house. It exists only in the network namespace of the test.
	bucketHost = "198.51.100.1"
	homeLayout = "hot:1:evictable,warm:1:evictable,cold:1"
	sftpServer = "/usr/lib/openssh/sftp-server"
)

// home is a server with a small disk, a NAS and a bucket, and a laptop. They share a network that reaches nothing else.
type home struct {
	*testing.T
	*harness.Machine
	strake                     string
	server, nas, bucket, mount *harness.Process // mount is the laptop's
	env                        []string         // of programs.sh
}

// configuration shortens all that keeps dead data, so that it comes and goes many times. The memory limit has the caches
// full within minutes: one that still fills looks like a leak. What was deleted during an outage stays on that drive until
// the next orphan sweep, which must come soon: otherwise it is there in about half of the samples, and decides their median.
func configuration(tick time.Duration) string {
	return fmt.Sprintf(`memory.limit = "256MiB"
cache.metadata = "8MiB"
segment.size = "16MiB"
journal.pack_age = %[1]q
tiering = {min_age = %[1]q, upload_age = %[2]q}
gc = {delay = %[1]q, interval = %[2]q, defrag_after = %[1]q}
backup = {keep = %[3]q, checkpoint = "8MiB"}
scrub.shallow = %[4]q
jobs.orphans = %[1]q
`, tick, max(tick/4, time.Second), 2*tick, 5*tick)
}

func newHome(t *testing.T, tick time.Duration) *home {
	harness.FUSE(t)
	for _, tool := range []string{"git", "rclone", "rsync", "sqlite3", "sshfs", sftpServer} {
		harness.Tool(t, tool)
	}
	postgres, _ := filepath.Glob("/usr/lib/postgresql/*/bin/pgbench")
	if postgres == nil {
		harness.Missing(t, "PostgreSQL")
	}
	h := &home{T: t, Machine: harness.NewMachine(t), strake: harness.Shipped(t)}
	h.must(os.Chmod(filepath.Dir(h.Home), 0o755)) // for PostgreSQL's user
	for _, name := range []string{"disk", "export", "nas", "mnt", "laptop/Strake", "s3/family"} {
		h.must(os.MkdirAll(h.Path(name), 0o755))
		t.Cleanup(func() { h.detach(name) })
	}
	h.must(unix.Mount("disk", h.Path("disk"), "tmpfs", 0, "size=256M"))
	h.must(unix.Mount("export", h.Path("export"), "tmpfs", 0, "size=640M"))
	h.write("ssh", "#!/bin/sh\nexec "+sftpServer)
	h.write("secret", "a-long-secret")
	h.write("strake.toml", configuration(tick))
	h.IP("addr add " + bucketHost + "/32 dev lo")
	h.startNAS()
	h.startBucket()
	h.server = harness.Serve(t, h.serve())

	h.run("setup --disk " + h.Path("disk") + " --nas " + h.Path("nas"))
	h.run("drive set disk --reserve 8MiB")
	h.run("drive set nas --reserve 8MiB")
	h.run("setup --provider s3 --endpoint http://" + bucketHost + ":9000 --bucket family --access-key key --secret-key-file secret")
	h.run("setup --copies recommended")
	h.run("setup --person anna --password-file secret --decline alerts,snapshots")
	h.run("setup --kit kit.txt")
	kit, err := os.ReadFile(h.Path("kit.txt"))
	h.must(err)
	h.run("kit saved " + strings.Fields(string(kit))[3])
	// The snapshot of the hour would keep the first files, and a second one would come at any time of the run.
	h.run("snapshot schedule unset --yes")
	h.run(fmt.Sprint("policy set / --yes trash=", 2*tick))
	if policy := h.run("policy show /"); !strings.Contains(policy, homeLayout) {
		t.Fatalf("the set-up has chosen another layout:\n%s", policy)
	}
	h.connectLaptop()

	key := runJSON[api.UserCreated](h, "user create backup --policy readwrite").Key
	goroot, err := exec.Command("go", "env", "GOROOT").Output()
	h.must(err)
	h.env = []string{
		"MOUNT=" + h.Path("mnt"), "LAPTOP=" + h.Path("laptop/Strake"), "POSTGRES=" + filepath.Dir(postgres[0]),
		"SOURCES=" + strings.TrimSpace(string(goroot)) + "/src", "RCLONE_S3_PROVIDER=Other", "RCLONE_S3_ENDPOINT=https://127.0.0.1:7421",
		"RCLONE_CA_CERT=" + h.Path("data/strake/tls/ca.pem"),
		"RCLONE_S3_ACCESS_KEY_ID=" + key.ID, "RCLONE_S3_SECRET_ACCESS_KEY=" + key.Secret,
	}
	return h
}

func (h *home) must(err error) {
	h.Helper()
	if err != nil {
		h.Fatal(err)
	}
}

func (h *home) write(name, text string) { h.must(os.WriteFile(h.Path(name), []byte(text), 0o700)) }

func (h *home) detach(name string) { unix.Unmount(h.Path(name), unix.MNT_FORCE|unix.MNT_DETACH) }

// command is one of strake on the server. Its arguments are split at spaces.
func (h *home) command(args string) *exec.Cmd {
	cmd := h.Command(h.strake, strings.Fields(args)...)
	cmd.Dir, cmd.Env = h.Home, append(cmd.Env, "AWS_EC2_METADATA_DISABLED=true", "STRAKE_MACHINE_SYNC=off")
	return cmd
}

func (h *home) serve() *exec.Cmd {
	return h.command("serve --config strake.toml --mount " + h.Path("mnt"))
}

// output returns the standard output of a command. Its error has all output.
func output(cmd *exec.Cmd) (string, error) {
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%w\n%s%s", err, out, &stderr)
	}
	return string(out), err
}

func (h *home) run(args string) string {
	h.Helper()
	out, err := output(h.command(args))
	if err != nil {
		h.Fatalf("strake %s: %v", args, err)
	}
	return out
}

func runJSON[T any](h *home, args string) (v T) {
	h.Helper()
	h.must(json.Unmarshal([]byte(h.run(args+" --json")), &v))
	return v
}

func (h *home) awaitMount(p *harness.Process, name string) {
	h.must(p.Await(func() error { return exec.Command("mountpoint", h.Path(name)).Run() }))
}

func (h *home) connectLaptop() {
	h.run("setup --network")
	laptop := &harness.Machine{Netns: h.Netns, Home: h.Path("laptop")}
	code := runJSON[api.PairingCode](h, "pair anna").Code
	_, err := output(laptop.Command(h.strake, "connect", code, bucketHost, "--no-login"))
	h.must(err)
	_, err = output(laptop.Command(h.strake, "umount", h.Path("laptop/Strake"))) // to mount in a process that we know
	h.must(err)
	h.mount = harness.Start(h.T, laptop.Command(h.strake, "connect", "--foreground"))
	h.awaitMount(h.mount, "laptop/Strake")
}

func (h *home) startNAS() {
	h.nas = harness.Start(h.T, h.Command("sshfs", "-f", "-o", "ssh_command="+h.Path("ssh"), "nas:"+h.Path("export"), h.Path("nas")))
	h.awaitMount(h.nas, "nas")
}

func (h *home) startBucket() {
	h.bucket = harness.Start(h.T, h.Command(servers.Find(h.T, "versitygw"),
		"--access", "key", "--secret", "a-long-secret", "--port", bucketHost+":9000", "--quiet", "posix", h.Path("s3")))
	h.must(h.bucket.Await(func() error { return h.Command("bash", "-c", ": </dev/tcp/"+bucketHost+"/9000").Run() }))
}

// outage takes something away, and returns how to bring it back.
type outage struct {
	name  string
	begin func() (end func())
}

func (h *home) outages() []outage {
	hang := func(p *harness.Process) func() {
		h.must(p.Signal(syscall.SIGSTOP))
		return func() { h.must(p.Signal(syscall.SIGCONT)) }
	}
	return []outage{
		{"the NAS hangs", func() func() { return hang(h.nas) }},
		{"the bucket refuses connections", func() func() { h.bucket.Kill(); return h.startBucket }},
		{"the NAS is unmounted", func() func() { h.nas.Kill(); h.detach("nas"); return h.startNAS }},
		{"the bucket hangs", func() func() { return hang(h.bucket) }},
	}
}
