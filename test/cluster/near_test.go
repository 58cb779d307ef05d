package cluster

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/test/harness"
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
	size := harness.Size(48, 96) << 20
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
			n.until("a part of it is written", func() string {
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
		n.until("the home has moved", func() string {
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
		n.within(3*time.Minute, "a file of "+volume+" is read from the node's drives", func() string {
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

// overwrite writes a local file over a part of another, in pieces of 1 MiB from last to first, and syncs it.
func overwrite(t *testing.T, path, local string, off int64) {
	t.Helper()
	data, err := os.ReadFile(local)
	if err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	for end := len(data); end > 0 && err == nil; end -= 1 << 20 {
		at := max(end-1<<20, 0)
		_, err = f.WriteAt(data[at:end], off+int64(at))
	}
	if err = cmp.Or(err, f.Sync(), f.Close()); err != nil {
		t.Fatal(err)
	}
}

// TestBytesBypassLeader: files of 1 MiB, writes out of order and overwrites cross the network once for each further copy, and
// are read from the node that has them. None of it passes the leader, nor does it from a gateway. A bad copy that a node meets is repaired.
func TestBytesBypassLeader(t *testing.T) {
	const mib, small = 1 << 20, 8
	n := newNetwork(t)
	n.settings = noCompaction
	all := n.trio("hot:2", 0)
	home, _ := n.home(all...)
	others := slices.DeleteFunc(slices.Clone(all), func(m *machine) bool { return m == home })
	writer, reader := others[0], others[1]
	home.run("cluster", "cordon", home.host) // so that it is no target
	home.run("volume", "create", "v")
	home.run("mkdir", "/single", "--volume", "v")
	home.run("policy", "set", "/", "copies=hot:2", "--volume", "v")
	home.run("policy", "set", "/single", "copies=hot:1", "--volume", "v")
	gateway := n.machine()
	gateway.config(door)
	gateway.join(home, "--role", "gateway")
	gateway.prints("single", "ls", "/", "--volume", "v")
	to, from, via := writer.mountOn("v"), reader.mountOn("v"), gateway.mountOn("v")
	crosses := func(what string, bytes int, do func()) {
		t.Helper()
		leader, node := home.traffic(), writer.traffic()
		do()
		leader, node = home.traffic()-leader, writer.traffic()-node
		if t.Logf("%s: %d bytes; the leader's traffic is %d, the writer's %d", what, bytes, leader, node); leader > 2*mib || node > bytes+bytes/4+mib {
			t.Errorf("%s: too much traffic", what)
		}
	}
	same := func(name, local string) {
		t.Helper()
		if out, err := exec.Command("sh", "-c", `dd bs=1M status=none if="$0" | cmp - "$1"`, name, local).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", name, err, out)
		}
	}

	large, patch, single, other := n.file(16*mib), n.file(8*mib), n.file(16*mib), n.file(8*mib)
	var files []string
	for range small {
		files = append(files, n.file(mib))
	}
	copyAll := func(prefix string) func() {
		return func() {
			for i, local := range files {
				overwrite(t, fmt.Sprint(prefix, i), local, 0)
			}
		}
	}
	crosses("small files", small*mib, copyAll(to+"/a"))
	crosses("duplicates", 0, copyAll(to+"/b"))
	crosses("out of order", 16*mib, func() { overwrite(t, filepath.Join(to, "large"), large, 0) })
	crosses("a read of the node's own copy", 4*mib, func() { same(from+"/large", large) }) // a busy disk may leave some to the other
	crosses("an overwrite", 8*mib, func() { overwrite(t, filepath.Join(to, "large"), patch, 3*mib+17) })
	crosses("one copy", 0, func() { overwrite(t, filepath.Join(to, "single", "f"), single, 0) })
	crosses("a read of another node's", 16*mib, func() { same(from+"/single/f", single) })
	crosses("a gateway's write", 8*mib, func() { overwrite(t, filepath.Join(via, "other"), other, 0) })
	crosses("a gateway's duplicates", 0, copyAll(via+"/c"))
	crosses("a gateway's read", 16*mib, func() { same(via+"/single/f", single) })

	segments := func() []string {
		list, err := filepath.Glob(filepath.Join(reader.data, "drives", "main", "seg", "*", "*"))
		if err != nil {
			t.Fatal(err)
		}
		return list
	}
	before, fresh := segments(), n.file(mib)
	overwrite(t, filepath.Join(to, "fresh"), fresh, 0)
	bad := slices.DeleteFunc(segments(), func(s string) bool { return slices.Contains(before, s) })[0]
	whole, err := os.ReadFile(bad)
	if err != nil {
		t.Fatal(err)
	}
	overwrite(t, bad, n.file(100), int64(len(whole)/2))
	same(from+"/fresh", fresh)
	n.until("the bad copy is repaired", func() string {
		if now, err := os.ReadFile(bad); !bytes.Equal(now, whole) {
			return fmt.Sprint(len(now), " bytes, ", err)
		}
		return ""
	})
	overwrite(t, large, patch, 3*mib+17)
	same(from+"/large", large)

	home.run("key", "rotate", "v")
	stored, rotated := gateway.counts("strake_near_written_bytes_total"), n.file(mib)
	overwrite(t, filepath.Join(via, "rotated"), rotated, 0)
	if gateway.counts("strake_near_written_bytes_total") == stored {
		t.Error("the gateway stored nothing under the new key")
	}
	same(from+"/rotated", rotated)
}
