package cluster

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// putSeveral writes enough files for each node's drive to get some, and returns their originals.
func (m *machine) putSeveral() (files []string) {
	m.t.Helper()
	for i := range 8 {
		files = append(files, m.file(1<<20))
		m.run("put", files[i], fmt.Sprint("/newer", i))
	}
	m.whole()
	return files
}

// findsLost waits until lost+found has the content of each local file.
func (m *machine) findsLost(files []string) {
	m.t.Helper()
	m.until("lost+found has the newer files", func() string {
		dir := m.t.TempDir()
		if _, failure := m.try("get", "/lost+found", dir+"/"); failure != "" {
			status, _ := m.try("status")
			return failure + status
		}
		var found []byte
		_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
			content, _ := os.ReadFile(path)
			found = append(found, content...)
			return nil
		})
		for i, file := range files {
			if want, err := os.ReadFile(file); err != nil || !bytes.Contains(found, want) {
				status, _ := m.try("status")
				return fmt.Sprintf("file %d is missing: %s", i, status)
			}
		}
		return ""
	})
}

// forgetNewerNames returns a function that puts the copies of the metadata on the drives back to their present state,
// as if they had lagged.
func (n *network) forgetNewerNames(all []*machine) func() {
	var copies []*machine
	for _, m := range all {
		c := &machine{network: n, server: m.server, data: filepath.Join(m.data, "drives", "main", "meta")}
		c.copyTo(m.data + ".meta")
		copies = append(copies, c)
	}
	return func() {
		for i, c := range copies {
			c.restoreFrom(all[i].data + ".meta")
		}
	}
}

// TestRebuildFindsNewerContent: files that are newer than the rebuilt metadata reach lost+found from all nodes (D32).
func TestRebuildFindsNewerContent(t *testing.T) {
	harness.NightlyOnly(t)
	n := newNetwork(t)
	all := n.trio("hot:2", 0)
	leader, _ := n.home(all...)
	others := allBut(all, leader)
	leader.run("flush", "--copies")
	forget := n.forgetNewerNames(all)
	files := leader.putSeveral()
	for _, m := range all {
		m.kill()
	}
	forget()
	old := leader.data
	leader.data += "-rebuilt"
	leader.hide(others[0].data, others[1].data)
	leader.restoreWith(filepath.Join(old, "password"), "fsck", "--rebuild", "--drive", filepath.Join(old, "drives", "main"))
	leader.start()
	for _, m := range others {
		m.start()
	}
	leader.findsLost(files)
}

// TestAloneFindsNewerContent is the same for a voter that had fallen behind, and goes on alone.
func TestAloneFindsNewerContent(t *testing.T) {
	harness.NightlyOnly(t)
	n := newNetwork(t)
	all := n.trio("hot:2", 0)
	leader, _ := n.home(all...)
	behind := allBut(all, leader)[0]
	leader.run("flush", "--copies")
	forget := n.forgetNewerNames(all)
	behind.stop()
	files := leader.putSeveral()
	for _, m := range all {
		m.kill()
	}
	forget()
	behind.run("cluster", "recover", "--alone")
	behind.start()
	n.home(behind)
	for _, m := range allBut(all, behind) {
		m.start()
	}
	behind.statusHas("from before the last rollback or recovery frees no space", true)
	behind.until("the newer drives are taken over, as status advises", func() string {
		for _, d := range told[api.Drives](behind, "drive", "list").Drives {
			if strings.Contains(d.Error, "--take-over") {
				behind.try("drive", "set", d.Name, "--take-over") // its node may be restarting
			}
			if d.State != "online" || d.Error != "" {
				return d.Name + ": " + d.Error
			}
		}
		return ""
	})
	behind.findsLost(files)
}

// TestTakeOverFindsNewerContent is the same for voters that come back from snapshots, and take their newer disks over.
func TestTakeOverFindsNewerContent(t *testing.T) {
	harness.NightlyOnly(t)
	n := newNetwork(t)
	all := n.trio("hot:2", 1)
	leader, _ := n.home(all...)
	for _, m := range all {
		m.copyTo(m.data + ".backup")
	}
	leader.stop() // see TestAllVotersRestored
	leader.start()
	leader = n.voters(3, all...)
	leader.drives(3)
	files := leader.putSeveral()
	for _, m := range all {
		m.kill()
	}
	for _, m := range all {
		m.restoreFrom(m.data + ".backup")
		m.start()
	}
	leader = n.voters(3, all...)
	for _, d := range told[api.Drives](leader, "drive", "list").Drives {
		leader.run("drive", "set", d.Name, "--take-over")
	}
	leader.findsLost(files)
}

// TestRestoredGroupKeepsMovedVolume: a group is restored from a backup that is older than the arrival of a volume.
func TestRestoredGroupKeepsMovedVolume(t *testing.T) {
	harness.NightlyOnly(t)
	n := newNetwork(t)
	all := n.trio("hot:3", 0)
	leader, _ := n.home(all...)
	leader.run("cluster", "group", "create")
	n.groups(1, all...)
	large, small := n.file(3<<20), n.file(20<<10)
	leader.run("volume", "create", "photos", "--group", "0", "--policy", "copies=hot:3")
	n.volume = "photos"
	leader.run("put", large, "/large")
	leader.run("snapshot", "create", "first", "--volume", "photos")
	backup, _ := leader.backUp()
	leader.run("volume", "move", "photos", "--group", "1", "--wait")
	leader.run("put", small, "/small")
	leader.run("flush", "--copies")
	for _, m := range all {
		m.kill()
	}
	for _, m := range all {
		if err := os.RemoveAll(filepath.Join(m.data, "groups", "1")); err != nil {
			t.Fatal(err)
		}
	}
	out, failure := leader.try("meta", "restore", "--group", "1", "--from", backup)
	if !strings.Contains(out+failure, "was moved into this group later") {
		t.Fatal(out, failure)
	}
	for _, m := range all {
		m.start()
	}
	n.groups(1, all...)
	leader.prints("first", "snapshot", "list", "--volume", "photos")
	leader.holds("/large", large)
	leader.holds("/small", small)
	leader.run("fsck", "--online", "--group", "1")
}
