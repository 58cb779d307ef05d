//go:build linux

package realfs

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// newMirror starts a server with hot:2 on two disks, which copies its metadata only when it is told to. Small files stay in its journal.
func newMirror(t *testing.T, journal string) (s *server, disks []*disk) {
	disks = []*disk{ext4.make(t), ext4.make(t)}
	s = newServer(t, "n1", disks...)
	config, err := os.ReadFile(s.machine.Path("strake.toml"))
	must(t, err)
	config = bytes.Replace(config, []byte(`max = "4KiB"`), []byte(journal+"\n[backup]\nage = \"1h\""), 1)
	must(t, os.WriteFile(s.machine.Path("strake.toml"), config, 0o600))
	s.start().run("policy set / copies=hot:2")
	s.run("kit new --output " + s.machine.Path("kit"))
	s.run("flush --copies")
	return s, disks
}

func (s *server) addFiles(n int) {
	for range n {
		must(s.t, s.addFile())
	}
}

// verdictOnDataDir returns what the status says about the disk of the data directory.
func (s *server) verdictOnDataDir() (f api.SurvivalFailure) {
	harness.Until(s.t, "the copies are counted", func() bool {
		st, err := s.status()
		if err != nil || st.Survival == nil {
			return false
		}
		for _, f = range st.Survival.Failures {
			if f.Kind == api.LossDisk && f.LosesDataDir {
				break
			}
		}
		return st.Survival.Known
	})
	return f
}

// What was acknowledged survives the loss of the data directory, and an older image of it (D34).
func TestMirrorLosesNoFsync(t *testing.T) {
	s, disks := newMirror(t, "")
	store, image := s.machine.Path("store"), s.machine.Path("image")
	s.addFiles(3)
	pull(t, disks[0]) // the first by name has the mirror files
	s.addFiles(3)
	remount(t, disks[0])
	s.awaitHealth()
	s.run("flush --copies")

	must(t, s.Signal(syscall.SIGSTOP))
	run(t, "cp -a %s/meta %s", store, image)
	must(t, s.Signal(syscall.SIGCONT))
	s.addFiles(3)
	s.Kill()
	run(t, "rm -r %s/meta", store)
	must(t, os.Rename(image, store+"/meta"))
	s.start().addFiles(1)

	s.run("flush --copies")
	s.run("volume create new")
	_, err := s.command("put", "--volume", "new", s.machine.Path("strake.toml"), "/config").Output()
	must(t, err)
	s.addFiles(3)
	if f := s.verdictOnDataDir(); strings.Contains(f.Verdict.Why, "mirror") {
		t.Errorf("the status says %+v", f.Verdict)
	}
	s.Kill()
	must(t, os.RemoveAll(store))
	s.run(fmt.Sprintf("recover %s --yes", s.machine.Path("kit")))
	s.start()
	for n := range s.files.Load() {
		must(t, s.readFile(n))
	}
	if got := s.run("cat --volume new /config"); !strings.Contains(got, "[backup]") {
		t.Errorf("the file in the new volume has %q", got)
	}
}

func TestStatusSaysThatTheMirrorIsOff(t *testing.T) {
	s, _ := newMirror(t, "mirror = false")
	if v := s.verdictOnDataDir().Verdict; v.Outcome == api.OutcomeSafe || !strings.Contains(v.Why, "journal.mirror is off") {
		t.Errorf("the status says %+v", v)
	}
}
