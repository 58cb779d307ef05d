// Package disk tests disks as their clients use them: through the NBD socket of a server
// that is a process of its own, and is killed.
package disk

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/daemon"
	"github.com/strakefs/strake/test/harness"
)

// dataEnv names the data directory that this process, started by a test, serves.
const dataEnv = "STRAKE_DISK_TEST_DATA"

var kills = flag.Int("kills", 5, "how often to kill the server")

func TestMain(m *testing.M) {
	if dir := os.Getenv(dataEnv); dir != "" {
		cfg := config.Default()
		cfg.Data.Dir, cfg.Rest.Listen = dir, "off"
		if err := daemon.Serve(context.Background(), nil, cfg, os.Stdout); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// serve starts the server and waits until it is ready.
func serve(t *testing.T, data string) *exec.Cmd {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), dataEnv+"="+data)
	cmd.Stderr = t.Output()
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill() }) // where the test has failed
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if strings.HasPrefix(lines.Text(), "ready") {
			return cmd
		}
	}
	t.Fatal("the server ended before it was ready")
	return nil
}

// TestKill kills the server again and again while several connections write to one disk.
// After each kill the disk has all that was written before a flush of any of them, and
// nothing that was never written.
func TestKill(t *testing.T) {
	harness.Slow(t)
	data, err := os.MkdirTemp("", "disk") // a socket's path is bounded
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(data) })
	disk := &blocks{rng: rand.New(rand.NewPCG(uint64(time.Now().UnixNano()), 1))}
	for i := range disk.values {
		disk.values[i] = []uint64{0}
	}
	for n := range *kills {
		server := serve(t, data)
		if n == 0 {
			_, err := client.Call[api.Device](t.Context(), client.Dial("", "", data), "POST", "/v1/admin/devices", api.DeviceChange{Name: "disk", Size: diskSize})
			if err != nil {
				t.Fatal(err)
			}
		}
		disk.check(t, dial(t, data))
		release(t, data)
		var work sync.WaitGroup
		for i := range writers {
			c := dial(t, data)
			work.Go(func() { disk.work(c, i) })
		}
		time.Sleep(time.Duration(100+disk.rng.IntN(500)) * time.Millisecond) // any moment will do
		_ = server.Process.Kill()
		_ = server.Wait()
		work.Wait()
	}
	server := serve(t, data)
	disk.check(t, dial(t, data))
	t.Logf("%d writes, %d flushes, %d kills", disk.writes, disk.flushes, *kills)
	if disk.flushes == 0 {
		t.Error("nothing was flushed")
	}
	_ = server.Process.Kill()
	_ = server.Wait()
}

func socket(data string) string { return filepath.Join(data, "run", "nbd.sock") }

// release tells the server that the disk's earlier clients will not return.
func release(t *testing.T, data string) {
	t.Helper()
	if _, err := client.Invoke(t.Context(), client.Dial("", "", data), apiv1.ReleaseDevice, api.DeviceChange{Name: "disk"}); err != nil {
		t.Fatal(err)
	}
}
