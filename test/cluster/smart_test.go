package cluster

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
)

// smartctl gives the machine one that answers so for every disk, if it is told not to wake it.
func (m *machine) smartctl(t *testing.T, answer string) {
	t.Helper()
	dir := t.TempDir()
	script := "#!/bin/sh\ncase \"$*\" in *'-n standby'*) echo '" + answer + "' ;; esac\n"
	if err := os.WriteFile(filepath.Join(dir, "smartctl"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	m.env = append(m.env, "PATH="+dir+":"+os.Getenv("PATH"))
}

// awaitOutput waits until a command prints all texts.
func (m *machine) awaitOutput(command string, texts ...string) {
	m.until(command+" says "+strings.Join(texts, " and "), func() string {
		out, failure := m.try(strings.Fields(command)...)
		if slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(out, text) }) {
			return out + failure
		}
		return ""
	})
}

// TestFailingDisk: the disks of a single server, of the leader and of another node raise alerts, and one that cannot
// be asked is not passed off as watched.
func TestFailingDisk(t *testing.T) {
	n := newNetwork(t)
	one, two, three := n.machine(), n.machine(), n.machine()
	one.smartctl(t, `{"smart_status": {"passed": true}, "nvme_smart_health_information_log": {"media_errors": 7}}`)
	two.smartctl(t, `{"model_name": "Spinner", "serial_number": "S2", "smart_status": {"passed": false}}`)
	three.smartctl(t, `{"smartctl": {"messages": [{"string": "Smartctl open device: /dev/sda failed: Permission denied"}]}}`)
	one.start()
	disks := told[api.Status](one, "status").Drives[0].Disks
	if len(disks) == 0 {
		t.Skip("the directory of this test is not on a disk")
	}
	one.awaitOutput("status --check", "attention: ", "drive main: disk /dev/", "may fail soon: media errors: 7")
	one.awaitOutput("drive show main", "degraded, media errors: 7")
	one.run("cluster", "init", "--manual")
	two.join(one)
	three.join(one)
	one.drives(3)
	n.enterGroup(one, two, three)
	three.awaitOutput("status", "may fail soon", "drive n2/main: disk /dev/", "(Spinner S2) on node n2 is failing", "not watched for main")
	one.awaitOutput("status", "not watched for n3/main", "lacks the right")
	one.awaitOutput("notice list --open", "critical", "is failing", "strake drive evacuate n2/main")
	if n.firstLeader(one).counts(`strake_disk_condition{condition="failing",disk="`+disks[0].Device+`",drive="n2/main"}`) != 1 {
		t.Error("no metric says that the disk of n2 is failing")
	}
}

// TestFailingDataDisk: replacing a drive does not take the data directory off a failing disk, so it is not advised, and
// does not end the alert.
func TestFailingDataDisk(t *testing.T) {
	m := newNetwork(t).machine()
	m.smartctl(t, `{"smart_status": {"passed": false}}`)
	m.start()
	if len(told[api.Status](m, "status").Drives[0].Disks) == 0 {
		t.Skip("the directory of this test is not on a disk")
	}
	m.awaitOutput("notice list --open", "The disk of drive main is failing", "The data directory is on this disk")
	if out, _ := m.try("notice", "list", "--open"); strings.Contains(out, "drive replace") {
		t.Errorf("the alert advises a new drive:\n%s", out)
	}
	m.run("drive", "replace", "main", "file://"+t.TempDir(), "--wait")
	m.awaitOutput("status", "problem: the data directory: disk /dev/", "is failing", "stop the server")
}
