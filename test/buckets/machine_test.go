package buckets

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// machine is a data directory and the server that runs on it.
type machine struct {
	t      *testing.T
	data   string
	env    []string
	server *harness.Process
}

func newMachine(t *testing.T, env ...string) *machine {
	return &machine{t: t, data: filepath.Join(t.TempDir(), "data"), env: env}
}

func (m *machine) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, harness.Program(m.t), args...)
	cmd.Env = append(append(os.Environ(), m.env...), "STRAKE_DATA="+m.data)
	return cmd
}

func (m *machine) try(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(m.t.Context(), 2*harness.Timeout)
	defer cancel()
	return output(m.command(ctx, args...))
}

// run returns the output of a command, which must succeed.
func (m *machine) run(args ...string) string {
	m.t.Helper()
	out, err := m.try(args...)
	must(m.t, err)
	return out
}

// refuses runs a command that must fail with a message.
func (m *machine) refuses(message string, args ...string) {
	m.t.Helper()
	if _, err := m.try(args...); err == nil || !strings.Contains(err.Error(), message) {
		m.t.Fatalf("strake %v: got %v, want a failure with %q", args, err, message)
	}
}

func serveArgs(flags ...string) []string { return append([]string{"serve", "--listen=off"}, flags...) }

func (m *machine) start(flags ...string) {
	m.t.Helper()
	m.server = harness.Serve(m.t, m.command(m.t.Context(), serveArgs(flags...)...))
}

// mount starts the server with a mount, and returns its path.
func (m *machine) mount() string {
	m.t.Helper()
	dir := m.t.TempDir()
	m.t.Cleanup(func() { exec.Command("umount", "-l", dir).Run() })
	m.start("--mount", dir)
	return dir
}

// addBucket adds the drive "cloud". From then on an fsync waits until the bucket has the file.
func (m *machine) addBucket(prefix, copies string) {
	m.t.Helper()
	m.run("drive", "add", "cloud", bucketURL(prefix), "--tier=cold", "--access-key", accessKey, "--secret-key-file", tempFile(m.t, secretKey))
	m.run("policy", "set", "/", "ack=remote", "copies="+copies)
}

func bucketURL(prefix string) string {
	return "s3://" + bucketName + "/" + prefix + "?path-style=true&region=" + region + "&endpoint=" + endpoint
}

// saveKit returns the path of a new recovery kit.
func (m *machine) saveKit() string {
	m.t.Helper()
	kit := filepath.Join(m.t.TempDir(), "kit")
	m.run("setup", "--kit", kit)
	return kit
}

// destroy kills the server and deletes its data directory.
func (m *machine) destroy() {
	m.t.Helper()
	m.server.Kill()
	must(m.t, os.RemoveAll(m.data))
}
