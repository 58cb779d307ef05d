package device

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// A failed self-test counts until a later extended test passes. smartctl applies that rule only to ATA disks:
//
//	ATA   Bit 7 of the exit status follows the rule.
//	SCSI  Bit 7 is set for a failure among the last 20 tests, whatever followed it. The log is in the JSON since
//	      smartctl 7.3, and only in the text output before.
//	NVMe  Bit 7 is never set. The log is in the JSON since smartctl 7.4, and cannot be read before.
//
// So this file evaluates the logs of SCSI and NVMe itself. Both list the newest test first.

const exitSelfTestFailed = 1 << 7

// selfTest is an entry of a self-test log. Both fields are false for a test that was aborted or is still running,
// and for a short test that passed.
type selfTest struct{ failed, passedExtended bool }

// smartCode is the way in which smartctl's JSON represents an enumeration.
type smartCode struct {
	Value int `json:"value"`
}

// scsiTestLine matches the type and the result in a line such as "# 1  Background long   Completed     -  4711".
var scsiTestLine = regexp.MustCompile(`^#[ \d]\d  (.{16})  (.{25})`)

// parseSCSITests reads the self-test results log page from the JSON document out, or else from the text output.
func parseSCSITests(out []byte, text []string) (tests []selfTest) {
	const (
		backgroundExtended, foregroundExtended = 2, 6
		passed, firstFailure, lastFailure      = 0, 3, 7
	)
	var fields map[string]json.RawMessage // each entry has its own top-level key
	_ = json.Unmarshal(out, &fields)      // the caller has decoded it before
	for i := 0; ; i++ {
		var entry struct{ Code, Result smartCode }
		if json.Unmarshal(fields[fmt.Sprint("scsi_self_test_", i)], &entry) != nil {
			break
		}
		code, result := entry.Code.Value, entry.Result.Value
		tests = append(tests, selfTest{
			failed:         result >= firstFailure && result <= lastFailure,
			passedExtended: result == passed && (code == backgroundExtended || code == foregroundExtended),
		})
	}
	if len(tests) > 0 {
		return tests
	}
	for _, line := range text {
		if m := scsiTestLine.FindStringSubmatch(line); m != nil {
			result := strings.ToLower(strings.TrimSpace(m[2]))
			tests = append(tests, selfTest{
				failed:         strings.Contains(result, "failed") || strings.Contains(result, "error"),
				passedExtended: result == "completed" && strings.Contains(m[1], "long"),
			})
		}
	}
	return tests
}

// readExtendedTests adds the result of an ATA disk's extended self-test log. It is only a fallback for disks without
// the standard log, because it needs 48-bit commands, which not every USB bridge forwards.
func (r *smartReport) readExtendedTests(ctx context.Context, node string) {
	extended, err := runSmartctl(ctx, node, "-l", "xselftest")
	if err != nil || extended.ATATests == nil {
		r.noATATests = true
		return
	}
	r.Smartctl.ExitStatus |= extended.Smartctl.ExitStatus & exitSelfTestFailed
}

// nvmeTests returns the entries of the device self-test log.
func (r *smartReport) nvmeTests() (tests []selfTest) {
	const (
		extended                          = 2
		passed, firstFailure, lastFailure = 0, 5, 7
	)
	for _, entry := range r.NVMeTests.Table {
		result := entry.Result.Value
		tests = append(tests, selfTest{
			failed:         result >= firstFailure && result <= lastFailure,
			passedExtended: result == passed && entry.Code.Value == extended,
		})
	}
	return tests
}

// selfTestFailed reports whether a self-test has failed since the last extended test that passed.
func (r *smartReport) selfTestFailed() bool {
	for _, test := range slices.Concat(r.scsiTests, r.nvmeTests()) {
		if test.failed || test.passedExtended {
			return test.failed
		}
	}
	return r.Smartctl.ExitStatus&exitSelfTestFailed != 0
}

// selfTestLogUnsafe reports whether the disk is behind a JMicron bridge from USB to NVMe. Reading the self-test log
// through it resets the USB device with smartctl 7.4, and can return garbage in the last entry with 7.5.
func (r *smartReport) selfTestLogUnsafe() bool { return strings.HasPrefix(r.Device.Type, "sntjmicron") }

// selfTestCaveat explains why the self-test results of a disk were not checked, or returns "".
func (r *smartReport) selfTestCaveat() string {
	switch {
	case r.noATATests:
		return "it has no readable self-test log"
	case r.selfTestLogUnsafe():
		return "self-test results cannot be read safely through its USB enclosure"
	case r.Device.Protocol == "NVMe" && r.olderThan(7, 4):
		return "its self-test results need smartmontools 7.4 or newer"
	}
	return r.message("Self-test Log failed")
}
