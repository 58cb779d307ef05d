package device

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func fakeProgram(t *testing.T, name, script string) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
}

func TestSelfTests(t *testing.T) {
	// Each log has a failed short test, followed by the given one.
	nvme := func(code, result int) string {
		const entry = `{"self_test_code": {"value": %d}, "self_test_result": {"value": %d}}`
		return fmt.Sprintf(`"nvme_self_test_log": {"table": [`+entry+`, null, `+entry+`]}`, code, result, 1, 7)
	}
	scsi := func(code, result int) string {
		const entry = `, "scsi_self_test_%d": {"code": {"value": %d}, "result": {"value": %d}}`
		return fmt.Sprintf(`"smartctl": {"exit_status": 128}`+entry+entry, 0, code, result, 1, 1, 7)
	}
	text := func(code, result string) string {
		const line = `"#%2d  %-16s  %-25s   -    4711"`
		return fmt.Sprintf(`"smartctl": {"exit_status": 128, "output": [`+line+`,`+line+`]}`,
			1, code, result, 2, "Background short", "Failed in segment -->")
	}
	const good, bad = "good ", "degraded a self-test has failed"
	for _, c := range []struct {
		kind, protocol    string
		minor             int
		option, log, want string // smartctl prints log only if it is given option
	}{
		{"nvme", "NVMe", 4, "nvme,0xffffffff", nvme(1, 0), bad},
		{"nvme", "NVMe", 5, "selftest", nvme(2, 1), bad},
		{"nvme", "NVMe", 5, "selftest", nvme(2, 0), good},
		{"nvme", "NVMe", 3, "none", "", good + "its self-test results need smartmontools 7.4 or newer"},
		{"sntjmicron", "NVMe", 4, "selftest", "USB reset", good + "self-test results cannot be read safely through its USB enclosure"},
		{"sat", "ATA", 3, "xselftest", `"smartctl": {"exit_status": 128}, "ata_smart_self_test_log": {"extended": {}}`, bad},
		{"sat", "ATA", 3, "xselftest", `"ata_smart_self_test_log": {"extended": {}}`, good},
		{"sat", "ATA", 3, "-l?selftest", `"ata_smart_self_test_log": {"standard": {}}`, good},
		{"sat", "ATA", 3, "none", "", good + "it has no readable self-test log"},
		{"scsi", "SCSI", 3, "selftest", scsi(2, 0), good},
		{"scsi", "SCSI", 3, "selftest", scsi(1, 0), bad},
		{"scsi", "SCSI", 3, "selftest", scsi(2, 15), bad},
		{"scsi", "SCSI", 2, "json=o", text("Background long", "Completed"), good},
		{"scsi", "SCSI", 2, "json=o", text("Background long", "Completed, segment failed"), bad},
	} {
		fakeProgram(t, "smartctl", fmt.Sprintf(`echo '{"smartctl": {"version": [7, %d]}, "device": {"type": %q, "protocol": %q},'
case "$*" in *%s*) echo '%s,' ;; esac
echo '"smart_status": {"passed": true}}'`, c.minor, c.kind, c.protocol, c.option, c.log))
		r, err := smartctl(t.Context(), "disk")
		if err != nil {
			t.Fatalf("%+v: %v", c, err)
		}
		if got, detail := r.judge(); string(got)+" "+detail != c.want {
			t.Errorf("%+v: got %s %s", c, got, detail)
		}
	}
}

func TestZpoolFailureIsReported(t *testing.T) {
	fakeProgram(t, "zpool", "echo Permission denied >&2; exit 1")
	pools.devices("denied")
	<-pools.known["denied"].done
	if got := HealthOf("zfs denied"); len(got) != 1 || got[0].Condition != Unwatched || !strings.Contains(got[0].Detail, "Permission denied") {
		t.Errorf("%+v", got)
	}
}

func TestHungZpool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		defer close(release)
		z := &zpools{known: map[string]*poolState{}, query: func(string) ([]string, error) { <-release; return nil, nil }}
		for _, want := range []time.Duration{zpoolTimeout, 0} {
			start := time.Now()
			if z.devices("tank"); time.Since(start) != want {
				t.Errorf("waited %v, want %v", time.Since(start), want)
			}
			time.Sleep(time.Hour)
		}
	})
}
