package cluster

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// disk is a file system of its own for a machine's data directory, which can fail. Its drive is elsewhere.
type disk struct {
	t      *testing.T
	image  string
	at     string
	device string
}

func (m *machine) ownDisk() *disk {
	m.t.Helper()
	d := &disk{t: m.t, at: m.data, image: filepath.Join(m.t.TempDir(), "image")}
	if err := os.Mkdir(m.data, 0o700); err != nil {
		m.t.Fatal(err)
	}
	d.do("truncate", "-s", "400M", d.image)
	d.do("mkfs.ext4", "-q", d.image)
	d.mount()
	m.t.Cleanup(func() {
		if m.t.Failed() && m.server != nil {
			_ = m.server.Signal(syscall.SIGQUIT) // it says what all its goroutines do
			time.Sleep(time.Second)
		}
		m.kill()
		_ = exec.Command("umount", "-l", d.at).Run()
	})
	m.config(fmt.Sprintf("%s\n[[drive]]\nname = \"disk\"\npath = %q\n", door, filepath.Join(m.t.TempDir(), "drive")))
	return d
}

func (d *disk) mount() {
	d.t.Helper()
	if out, err := exec.Command("mount", "-o", "loop,errors=remount-ro", d.image, d.at).CombinedOutput(); err != nil {
		d.t.Skipf("this machine does not let a test mount a file system: %s", out)
	}
	d.device = filepath.Base(strings.TrimSpace(d.do("findmnt", "-no", "SOURCE", d.at)))
}

func (d *disk) do(name string, args ...string) string {
	d.t.Helper()
	out, err := exec.Command(name, args...).CombinedOutput()
	if err != nil {
		d.t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
	return string(out)
}

// keepFull keeps the disk of a directory full, also of the reserve that a node releases, until unfill is called.
func keepFull(t *testing.T, dir string) (unfill func()) {
	filler := filepath.Join(dir, "filler")
	once := func() { _ = exec.Command("sh", "-c", `cat /dev/zero >>"$0"`, filler).Run() } // until there is no room
	once()
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			once()
		}
	}()
	return func() {
		stop()
		<-done
		if err := os.Remove(filler); err != nil {
			t.Error(err)
		}
	}
}

// TestMetadataDisk: the disk that the home has the metadata on is full, cannot be written any more, or
// hangs. Another node is the home within seconds, and the first takes part again when its disk works.
func TestMetadataDisk(t *testing.T) {
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine()}
	disks := map[*machine]*disk{}
	for _, m := range all {
		disks[m] = m.ownDisk()
	}
	t.Cleanup(func() { // before any server is ended, which could not be
		for _, d := range disks {
			_ = exec.Command("fsfreeze", "-u", d.at).Run()
		}
	})
	client := n.machine()
	one := all[0]
	one.start()
	one.run("cluster", "init")
	all[1].join(one)
	all[2].join(one)
	one.drives(3)
	one.run("policy", "set", "/", "copies=hot:2")
	one.run("cluster", "voters", "n1", "n2", "n3")
	home := n.voters(3, all...)
	w := newAppender(t, filepath.Join(client.mount(home, one), "log"))
	var unfill func()
	for _, way := range []struct {
		what string
		fail func(d *disk)
		mend func(d *disk, m *machine)
	}{
		{"is full", func(d *disk) { unfill = keepFull(t, d.at) }, func(*disk, *machine) { unfill() }},
		{"cannot be written", func(d *disk) {
			if err := os.WriteFile("/sys/fs/ext4/"+d.device+"/trigger_fs_error", []byte("test"), 0); err != nil {
				t.Fatal(err)
			}
		}, func(d *disk, m *machine) { // the machine is started anew, which checks the disk
			m.kill()
			d.do("umount", d.at)
			_ = exec.Command("fsck.ext4", "-y", d.image).Run()
			d.mount()
			m.start()
		}},
		{"hangs", func(d *disk) { d.do("fsfreeze", "-f", d.at) }, func(d *disk, _ *machine) { d.do("fsfreeze", "-u", d.at) }},
	} {
		w.reach(20)
		home, _ = n.home(all...)
		t.Logf("after record %d the disk of %s %s", w.done(), home.host, way.what)
		w.longest.Store(0)
		way.fail(disks[home])
		old := home
		old.away = true
		home, _ = n.home(all...)
		w.reach(20)
		t.Logf("the pause was %v; the home is %s", time.Duration(w.longest.Load()), home.host)
		if way.what != "hangs" {
			home.says("voter " + old.host + " is out of sync")
			home.refused(old.host+" cannot take over", "cluster", "move", old.host)
			if way.what == "is full" { // else it cannot make the socket at which it is asked
				old.says("voter " + old.host + " is out of sync")
			}
			home.drives(3)
		}
		way.mend(disks[old], old)
		old.away = false
		n.voters(3, all...)
	}
	w.end()
	home, _ = n.home(all...)
	w.check(home.run("cat", "/log"))
}
