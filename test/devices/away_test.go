package devices

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// kept is what strake status says that the computer keeps on its disk.
func (m *machine) kept() api.OfflineStatus {
	m.Helper()
	out, _ := m.Command(m.strake, "status", "--json").Output() // it fails while away
	var got struct {
		Connection struct{ Offline api.OfflineStatus }
	}
	must(m.T, json.Unmarshal(out, &got))
	return got.Connection.Offline
}

// TestWeekendAway has the server lose power while a program on the laptop writes. The laptop then crashes too, and
// starts without a network.
func TestWeekendAway(t *testing.T) {
	harness.Slow(t)
	harness.Root(t)
	harness.FUSE(t)
	t.Parallel()
	strake := harness.Program(t)
	nas, laptop := newMachine(t, strake), newMachine(t, strake)
	nas.link("lan", "10.98.0.1/24", laptop, "10.98.0.2/24")
	laptop.IP("link set lan up")
	server := harness.Serve(t, nas.Command(strake, "serve"))
	nas.run("", "network", "open")
	nas.addPerson("Anna")
	dir := laptop.Path("Strake")
	home := filepath.Join(dir, "home/anna")
	t.Cleanup(func() { _ = laptop.Command(strake, "umount", "--force", dir).Run() })
	laptop.run("", "connect", "--no-login", nas.code().Code, "10.98.0.1")
	login := func() *harness.Process {
		p := harness.Start(t, laptop.Command(strake, "connect", "--foreground"))
		harness.Eventually(t, "the mount", func() error { _, err := os.Stat(filepath.Join(home, "papers")); return err })
		return p
	}
	must(t, os.Mkdir(filepath.Join(home, "papers"), 0o755))
	for _, name := range []string{"papers/ticket", "film"} {
		must(t, os.WriteFile(filepath.Join(home, name), []byte(name), 0o644))
	}
	laptop.refused("there is no file or folder", "offline", "add", filepath.Join(home, "none"))
	laptop.run("has 1 file", "offline", "add", filepath.Join(home, "papers"))
	laptop.run("", "umount", dir)
	mount := login()

	diary, err := os.Create(filepath.Join(home, "diary"))
	must(t, err)
	var written []byte
	for line := 0; err == nil; line++ {
		if line == 1000 {
			nas.IP("link set lan down")
			server.Kill()
		}
		text := fmt.Appendln(nil, "line", line)
		if _, err = diary.Write(text); err == nil {
			written = append(written, text...)
		}
	}
	if !errors.Is(err, syscall.EHOSTDOWN) {
		t.Errorf("write: %v", err)
	}
	if err := diary.Sync(); !errors.Is(err, syscall.EHOSTDOWN) {
		t.Errorf("fsync: %v", err)
	}
	must(t, diary.Close())
	usable := func() {
		t.Helper()
		out, err := laptop.Command("sh", "-c", "cd && ls -l . Strake && df Strake && ls -lR Strake/home/anna/papers && cat Strake/home/anna/papers/ticket").CombinedOutput()
		if err != nil || !strings.HasSuffix(string(out), "papers/ticket") || strings.Contains(string(out), "ls:") {
			t.Errorf("away: %v:\n%s", err, out)
		}
		if _, err := os.ReadFile(filepath.Join(home, "film")); !errors.Is(err, syscall.EHOSTDOWN) {
			t.Errorf("a file that is not offline: %v", err)
		}
		if err := os.WriteFile(filepath.Join(home, "papers/new"), nil, 0o644); !errors.Is(err, syscall.EHOSTDOWN) {
			t.Errorf("a new file: %v", err)
		}
	}
	usable()
	unsent := laptop.kept().UnsentFiles // none if a commit has just been answered
	mount.Kill()
	login()
	usable()
	if got := laptop.kept(); got.UnsentFiles != unsent || len(got.Folders) != 1 {
		t.Errorf("after the restart: %+v, want %d unsent", got, unsent)
	}

	harness.Serve(t, nas.Command(strake, "serve"))
	nas.run("", "stat", "/home/anna/diary")
	nas.IP("link set lan up")
	harness.Eventually(t, "everything is saved", laptop.statusIsGood)
	if got := nas.run("", "cat", "/home/anna/diary"); !bytes.HasPrefix([]byte(got), written) {
		t.Errorf("the server has %d bytes of %d", len(got), len(written))
	}
	if got := nas.run("", "ls", "/home/anna"); strings.Contains(got, "conflict") {
		t.Errorf("nobody else has changed anything:\n%s", got)
	}
	laptop.run("disconnected", "disconnect")
	if left, _ := os.ReadDir(laptop.Path(".local/state/strake")); len(left) > 0 {
		t.Errorf("disconnect has left %v", left)
	}
}

func (m *machine) statusIsGood() error {
	if out, err := m.Command(m.strake, "status").CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}
