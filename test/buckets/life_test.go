package buckets

import (
	"context"
	"crypto/rand"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/test/harness"
)

// files is the content that a store has acknowledged, by path.
type files map[string]string

func (f files) write(m *machine, path string, size int) {
	m.t.Helper()
	content := make([]byte, size)
	rand.Read(content)
	f[path] = string(content)
	m.run("put", tempFile(m.t, f[path]), path)
}

// checkAndWrite reads every file, and adds one.
func (f files) checkAndWrite(m *machine, path string) {
	m.t.Helper()
	for path, want := range f {
		if m.run("cat", path) != want {
			m.t.Fatalf("%s has other content than was written", path)
		}
	}
	f.write(m, path, 2<<20)
}

// restartAndKill writes to a running server, and starts it again after a stop and after a kill.
func (f files) restartAndKill(m *machine, flags ...string) {
	m.t.Helper()
	f.write(m, "/small", 100)
	f.write(m, "/large", 20<<20)
	must(m.t, m.server.Stop())
	m.start(flags...)
	f.checkAndWrite(m, "/restarted")
	m.server.Kill()
	m.start(flags...)
	f.checkAndWrite(m, "/killed")
}

// collect deletes the large file, whose space the bucket must get back.
func (f files) collect(m *machine, prefix string) {
	m.t.Helper()
	s := openPrefix(m.t, accessKey, prefix)
	want := storedBytes(m.t, s) - int64(len(f["/large"]))/2
	m.run("rm", "/large")
	m.run("trash", "empty")
	delete(f, "/large")
	harness.Eventually(m.t, "gc has freed the space", func() error {
		out, err := m.try("gc", "--now") // fails until the metadata copies are up to date
		if err != nil {
			return err
		}
		if got := storedBytes(m.t, s); got > want {
			return fmt.Errorf("the bucket holds %d bytes, want at most %d: %s", got, want, out)
		}
		return nil
	})
	f.checkAndWrite(m, "/collected")
}

func storedBytes(t *testing.T, s object.Store) (n int64) {
	t.Helper()
	must(t, s.List(t.Context(), "", "", func(o object.Object) error {
		n += o.Size
		return nil
	}))
	return n
}

// testLifeAsDrive keeps the only copy of each file in the bucket.
func testLifeAsDrive(t *testing.T) {
	const prefix = "drive"
	f, first := files{}, newMachine(t)
	first.start()
	first.addBucket(prefix, "cold:1")
	kit := first.saveKit()
	f.restartAndKill(first)

	// A copy of the data directory takes the drive over while the original runs.
	second := newMachine(t)
	must(t, first.server.Stop())
	run(t, "cp", "-a", first.data, second.data)
	first.start()
	second.start()
	second.run("drive", "set", "cloud", "--take-over")
	f.checkAndWrite(second, "/taken-over")
	harness.Eventually(t, "the first server has lost the drive", func() error {
		// Only a write makes a server check the owner. Once the drive is lost, that write waits for it.
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		first.command(ctx, "mkdir", "/"+rand.Text()).Run()
		if out, _ := first.try("status"); !strings.Contains(out, "another copy") {
			return fmt.Errorf("status prints %s", out)
		}
		return nil
	})
	first.destroy()
	second.run("quarantine", "release", "--yes") // until then, the first server's newer history keeps its data (D32)
	f.collect(second, prefix)

	second.destroy()
	third := newMachine(t)
	third.run("recover", kit, "--yes")
	third.start()
	f.checkAndWrite(third, "/recovered")
	third.run("drive", "replace", "main", t.TempDir()) // it was in the data directory
	harness.Eventually(t, "the store is clean", func() error {
		_, err := third.try("fsck", "--online")
		return err
	})
}

// testLifeAsStore keeps everything in the bucket. A service that cannot fence needs the lease.
func testLifeAsStore(t *testing.T, fences bool) {
	const prefix = "store"
	env := []string{"AWS_ACCESS_KEY_ID=" + accessKey, "AWS_SECRET_ACCESS_KEY=" + secretKey}
	config := "--config=" + tempFile(t, "[engine]\nlease_term = \"10s\"\n")
	flags := []string{config, "--bucket", bucketURL(prefix)}
	f, first := files{}, newMachine(t, env...)
	if !fences {
		first.refuses("--single-writer-lease", serveArgs(flags...)...)
		if n := storedBytes(t, openPrefix(t, accessKey, prefix)); n != 0 {
			t.Errorf("the refused start left %d bytes in the bucket", n)
		}
		flags = append(flags, "--single-writer-lease")
	}
	first.start(flags...)
	kit := first.saveKit()
	f.restartAndKill(first, flags...)

	second := newMachine(t, env...)
	flags = append(flags, "--password-file", filepath.Join(first.data, "password"))
	if fences {
		second.start(flags...)
		first.refuses("another writer has taken over", "put", tempFile(t, "late"), "/small")
	} else {
		second.refuses("served by another machine", serveArgs(flags...)...)
		first.server.Kill()
		second.start(flags...)
	}
	first.destroy()
	f.checkAndWrite(second, "/taken-over")
	f.collect(second, prefix)

	second.destroy()
	third := newMachine(t)
	third.run("recover", kit, "--yes", config)
	third.start(config)
	f.checkAndWrite(third, "/recovered")
	third.run("fsck", "--online")
}
