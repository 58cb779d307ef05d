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

// TestFailingDisk: the disks of a single server, of the leader and of another node raise alerts, and one that cannot
// be asked is not passed off as watched.
func TestFailingDisk(t *testing.T) {
	n := newNetwork(t)
	one, two, three := n.machine(), n.machine(), n.machine()
	one.smartctl(t, `{"smart_status": {"passed": true}, "nvme_smart_health_information_log": {"media_errors": 7}}`)
	two.smartctl(t, `{"model_name": "Spinner", "serial_number": "S2", "smart_status": {"passed": false}}`)
	three.smartctl(t, `{"smartctl": {"messages": [{"string": "Smartctl open device: /dev/sda failed: Permission denied"}]}}`)
	says := func(m *machine, command string, texts ...string) {
		t.Helper()
		m.until(command+" says "+strings.Join(texts, " and "), func() string {
			out, failure := m.try(strings.Fields(command)...)
			if slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(out, text) }) {
				return out + failure
			}
			return ""
		})
	}
	one.start()
	disks := told[api.Status](one, "status").Drives[0].Disks
	if len(disks) == 0 {
		t.Skip("the directory of this test is not on a disk")
	}
	says(one, "status --check", "attention: ", "drive main: disk /dev/", "may fail soon: media errors: 7")
	says(one, "drive show main", "degraded, media errors: 7")
	one.run("cluster", "init", "--manual")
	two.join(one)
	three.join(one)
	one.drives(3)
	says(three, "status", "may fail soon", "drive n2/main: disk /dev/", "(Spinner S2) on node n2 is failing", "not watched for main")
	says(one, "status", "not watched for n3/main", "lacks the right")
	says(one, "notice list --open", "critical", "is failing", "strake drive evacuate n2/main")
	if one.counts(`strake_disk_condition{condition="failing",disk="`+disks[0].Device+`",drive="n2/main"}`) != 1 {
		t.Error("no metric says that the disk of n2 is failing")
	}
}
