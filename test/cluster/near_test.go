package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"
)

// counts is what a node's own metrics say of something.
func (m *machine) counts(name string) float64 {
	m.t.Helper()
	out, err := m.outside(m.t.Context(), "curl", "-s", "--unix-socket", filepath.Join(m.data, "run", "strake.sock"), "http://node/metrics").Output()
	if err != nil {
		m.t.Fatal(err)
	}
	for line := range strings.Lines(string(out)) {
		if text, ok := strings.CutPrefix(line, name+" "); ok {
			v, err := strconv.ParseFloat(strings.TrimSpace(text), 64)
			if err != nil {
				m.t.Fatal(err)
			}
			return v
		}
	}
	m.t.Fatalf("node %s has no %s", m.host, name)
	return 0
}

// TestWrittenNear writes large files on a node that is not the home. Their bytes go to drives and not by way of the home, and all of them are
// there after each server died in the middle.
func TestWrittenNear(t *testing.T) {
	n := newNetwork(t)
	all := n.trio("hot:2", 0)
	home, _ := n.home(all...)
	near := all[1]
	if near == home {
		near = all[2]
	}
	dir := filepath.Join(t.TempDir(), "files")
	near.run("mount", dir)
	t.Cleanup(func() {
		_, _ = near.try("umount", "--force", dir)
		_ = exec.Command("umount", "-l", dir).Run()
	})
	size := 96 << 20
	sources := map[string]string{}
	write := func(name string, meanwhile func()) {
		t.Helper()
		source := n.file(size) // none is stored yet
		sources["/"+name] = source
		c := exec.Command("dd", "if="+source, "of="+filepath.Join(dir, name), "bs=1M", "conv=fsync", "status=none")
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		if meanwhile != nil {
			n.until("a part of it is written", 20*time.Second, func() string {
				if info, err := os.Stat(filepath.Join(dir, name)); err != nil || info.Size() < int64(size/3) {
					return fmt.Sprint(info, err)
				}
				return ""
			})
			meanwhile()
		}
		if err := c.Wait(); err != nil {
			t.Fatal(err)
		}
	}
	write("peace", nil)
	if n := near.counts("strake_near_written_bytes_total"); n < float64(size*3/4) {
		t.Errorf("%.0f of %d bytes were stored from where they were written", n, size)
	}
	write("node", func() {
		near.kill()
		near.start()
	})
	write("stopped", func() { home.stop() })
	home.start()
	n.voters(3, all...)
	home, _ = n.home(all...)
	if home == near { // the next writes go by way of it, but that is no fault
		near.run("cluster", "move", all[0].host)
		n.until("the home has moved", 30*time.Second, func() string {
			if home, _ = n.home(all...); home == near {
				return "it is still " + near.host
			}
			return ""
		})
	}
	write("home", func() {
		home.kill()
		home.away = true
	})
	n.voters(2, all...)
	for name, source := range sources {
		near.holds(name, source)
	}
	home.start()
	home.away = false
	n.voters(3, all...).whole()
}

// TestNewVolumeIsReadNear: a node that has read from its own drives gets the keys of a volume that is made later, and takes
// no replica for bad until it has them.
func TestNewVolumeIsReadNear(t *testing.T) {
	n := newNetwork(t)
	all := n.trio("hot:3", 0)
	home, _ := n.home(all...)
	near := all[1]
	if near == home {
		near = all[2]
	}
	for _, volume := range []string{"first", "second"} {
		home.run("volume", "create", volume)
		dir := filepath.Join(t.TempDir(), volume)
		near.run("mount", dir, "--volume", volume)
		t.Cleanup(func() {
			_, _ = near.try("umount", "--force", dir)
			_ = exec.Command("umount", "-l", dir).Run()
		})
		before, files := near.counts("strake_near_read_bytes_total"), 0
		n.until("a file of "+volume+" is read from the node's drives", 3*time.Minute, func() string {
			files++
			source, name := n.file(2<<20), fmt.Sprint("/f", files)
			home.run("put", source, name, "--volume", volume)
			if out, err := exec.Command("cmp", source, dir+name).CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
			if near.counts("strake_near_read_bytes_total") == before {
				return "all came by way of the home"
			}
			return ""
		})
	}
	if log, err := os.ReadFile(near.log.Name()); err != nil || strings.Contains(string(log), "bad replica") {
		t.Errorf("the node's log, %v:\n%s", err, log)
	}
}
