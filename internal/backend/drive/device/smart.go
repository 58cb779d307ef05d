package device

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Condition summarizes a disk's SMART data. The values are sent between nodes, and shown by the API.
type Condition string

// The conditions.
const (
	Good      Condition = "good"
	Degraded  Condition = "degraded"  // it has lost sectors or is worn out, but passes its own assessment
	Failing   Condition = "failing"   // it has failed its own assessment
	Unchecked Condition = "unchecked" // no result since this process started, for example because it is in standby
	Unwatched Condition = "unwatched" // smartctl is missing, or cannot read it
)

// Bad reports whether the disk should be replaced.
func (c Condition) Bad() bool { return c == Degraded || c == Failing }

// Health is the latest known state of a disk.
type Health struct {
	Device    string    `json:"device"` // such as /dev/sda
	Model     string    `json:"model,omitempty"`
	Serial    string    `json:"serial,omitempty"`
	Condition Condition `json:"condition"`
	Detail    string    `json:"detail,omitempty"` // why it is not Good, or which check was left out
	Checked   time.Time `json:"checked,omitzero"` // when the disk last answered
}

// smartReport holds the fields of smartctl's JSON output that this package uses.
type smartReport struct {
	Smartctl struct {
		Version    []int    `json:"version"`
		Output     []string `json:"output"` // only with --json=o
		ExitStatus int      `json:"exit_status"`
		Messages   []struct {
			Text string `json:"string"`
		} `json:"messages"`
	} `json:"smartctl"`
	Device struct {
		Type     string `json:"type"`
		Protocol string `json:"protocol"`
	} `json:"device"`
	Model     string `json:"model_name"`
	SCSIModel string `json:"scsi_model_name"`
	Serial    string `json:"serial_number"`
	Status    *struct {
		Passed bool `json:"passed"`
		SCSI   struct {
			ASC  int    `json:"asc"`
			Text string `json:"ie_string"`
		} `json:"scsi"`
	} `json:"smart_status"`
	Support struct {
		Enabled *bool `json:"enabled"`
	} `json:"smart_support"`
	ATA struct {
		Table []struct {
			Name       string `json:"name"`
			WhenFailed string `json:"when_failed"`
			Flags      struct {
				Prefailure bool `json:"prefailure"`
			} `json:"flags"`
			Raw struct {
				Value uint64 `json:"value"`
				Text  string `json:"string"`
			} `json:"raw"`
		} `json:"table"`
	} `json:"ata_smart_attributes"`
	ATATests *struct{} `json:"ata_smart_self_test_log"` // nil if no log was read
	NVMe     struct {
		CriticalWarning uint8   `json:"critical_warning"`
		PercentageUsed  int     `json:"percentage_used"`
		MediaErrors     float64 `json:"media_errors"` // it has 128 bits
	} `json:"nvme_smart_health_information_log"`
	NVMeTests struct {
		Table []struct {
			Code   smartCode `json:"self_test_code"`
			Result smartCode `json:"self_test_result"`
		} `json:"table"`
	} `json:"nvme_self_test_log"`
	SCSIPending struct {
		Count uint64 `json:"count"`
	} `json:"scsi_pending_defects"`
	SCSIPercentageUsed int    `json:"scsi_percentage_used_endurance_indicator"`
	SCSIDefects        uint64 `json:"scsi_grown_defect_list"`
	SCSIErrors         map[string]struct {
		Uncorrected uint64 `json:"total_uncorrected_errors"`
	} `json:"scsi_error_counter_log"`

	scsiTests  []selfTest
	noATATests bool // neither the standard nor the extended self-test log could be read
}

const (
	// manyReallocated is how many replaced sectors make a disk Degraded. Disks run for years with a few.
	manyReallocated = 100
	// scsiWarning is the additional sense code of a warning, such as for temperature, as opposed to a predicted failure.
	scsiWarning = 0x0b
	// nvmeTemperature is the bit of an NVMe disk's critical warning for temperature, which is transient.
	nvmeTemperature = 1 << 1
)

// smartctl reads the health of a disk, unless the disk reports standby. It changes no setting and starts no test. It
// identifies the disk first, because the logs that can be read depend on the device and on smartctl's version.
func smartctl(ctx context.Context, node string) (*smartReport, error) {
	id, err := runSmartctl(ctx, node)
	if err != nil {
		return nil, err
	}
	args := []string{"-H", "-A"}
	if !id.selfTestLogUnsafe() {
		args = append(args, "-l", "selftest")
	}
	if id.Device.Type == "nvme" {
		// smartctl 7.4 requests the self-test log of the node's namespace, which many disks reject. This selects all.
		args = append(args, "-d", "nvme,0xffffffff")
	}
	if id.Device.Protocol == "SCSI" {
		args = append(args, "-l", "error")
		if id.olderThan(7, 3) {
			args = append(args, "--json=o") // adds the text output, for parseSCSITests
		}
	}
	r, err := runSmartctl(ctx, node, args...)
	if err == nil && r.Device.Protocol == "ATA" && r.Status != nil && r.ATATests == nil {
		r.readExtendedTests(ctx, node)
	}
	return r, err
}

func runSmartctl(ctx context.Context, node string, args ...string) (*smartReport, error) {
	program := findProgram("smartctl")
	if program == "" {
		return nil, errors.New("smartctl is not installed: install smartmontools")
	}
	cmd := exec.CommandContext(ctx, program, slices.Concat([]string{"--json", "-n", "standby", "-i"}, args, []string{node})...)
	cmd.WaitDelay = time.Second
	out, err := cmd.Output() // the exit status is a bit mask of findings, which the output repeats
	switch {
	case ctx.Err() != nil:
		return nil, errNoAnswer
	case err != nil && len(out) == 0:
		return nil, fmt.Errorf("smartctl failed: %w", err)
	}
	return parseSMART(out)
}

var errNoAnswer = errors.New("smartctl does not answer")

func parseSMART(out []byte) (*smartReport, error) {
	r := new(smartReport)
	if err := json.Unmarshal(out, r); err != nil {
		return nil, fmt.Errorf("smartctl gave no JSON, which needs smartmontools 7.0 or newer: %w", err)
	}
	r.scsiTests = parseSCSITests(out, r.Smartctl.Output)
	return r, nil
}

// olderThan reports whether the report is known to come from a smartctl before the given version.
func (r *smartReport) olderThan(version ...int) bool {
	return len(r.Smartctl.Version) > 0 && slices.Compare(r.Smartctl.Version, version) < 0
}

// predictsFailure reports whether the disk fails its own assessment. smartctl also reports "not passed" for warnings
// that may be transient, such as heat.
func (r *smartReport) predictsFailure() bool {
	if r.Status == nil || r.Status.Passed {
		return false
	}
	return r.NVMe.CriticalWarning != nvmeTemperature && r.Status.SCSI.ASC != scsiWarning
}

// message returns the first of smartctl's messages that contains text, or "".
func (r *smartReport) message(text string) string {
	for _, m := range r.Smartctl.Messages {
		if strings.Contains(m.Text, text) {
			return m.Text
		}
	}
	return ""
}

// showsStandby reports whether smartctl can detect standby without waking the disk. Many USB enclosures do not
// forward CHECK POWER MODE, and smartctl before 7.3 ignores -n for SCSI disks.
func (r *smartReport) showsStandby() bool {
	return r.Device.Protocol == "ATA" && r.message("ignoring -n") == ""
}

// judge returns the condition of the disk, and why.
func (r *smartReport) judge() (Condition, string) {
	found := r.findings()
	switch {
	case r.predictsFailure():
		return Failing, strings.Join(append([]string{"it fails its own health check"}, found...), ", ")
	case len(found) > 0:
		return Degraded, strings.Join(found, ", ")
	case r.Status != nil:
		return Good, r.selfTestCaveat()
	case r.message("Device is in ") != "":
		return Unchecked, "it sleeps"
	case r.message("Permission denied") != "" || r.message("not permitted") != "":
		return Unwatched, "the server lacks the right to ask it"
	case r.Support.Enabled != nil && !*r.Support.Enabled:
		return Unwatched, "SMART is disabled: enable it with 'smartctl -s on DEVICE'"
	case r.message("Unable to detect device type") != "":
		return Unwatched, "smartctl does not know this kind of disk"
	}
	return Unwatched, cmp.Or(r.message(""), "it reports no SMART data")
}

// findings lists the signs of a coming failure.
func (r *smartReport) findings() (found []string) {
	note := func(is bool, format string, args ...any) {
		if is {
			found = append(found, fmt.Sprintf(format, args...))
		}
	}
	for _, a := range r.ATA.Table { // by name: the numbers mean other things on some disks, which smartctl knows
		n := a.Raw.Value
		first, _, _ := strings.Cut(a.Raw.Text, " ")
		if count, err := strconv.ParseUint(first, 10, 64); err == nil { // the value may pack several counters
			n = count
		}
		note((a.Name == "Current_Pending_Sector" || a.Name == "Pending_Sector_Count") && n > 0, "unreadable sectors: %d", n)
		note(a.Name == "Offline_Uncorrectable" && n > 0, "uncorrectable sectors: %d", n)
		note(a.Name == "Reallocated_Sector_Ct" && n >= manyReallocated, "reallocated sectors: %d", n)
		note(a.WhenFailed == "now" && a.Flags.Prefailure, "%s is below its threshold", a.Name)
	}
	for bit, text := range []string{
		"its spare blocks run out", "its temperature is out of range", "its reliability is degraded",
		"it has become read-only", "its power-loss protection has failed",
	} {
		note(r.NVMe.CriticalWarning&(1<<bit) != 0, "%s", text)
	}
	note(r.NVMe.MediaErrors > 0, "media errors: %.0f", r.NVMe.MediaErrors)
	wear := max(r.NVMe.PercentageUsed, r.SCSIPercentageUsed)
	note(wear >= 100, "%d%% of its rated writes are used", wear)
	if r.Status != nil && r.Status.SCSI.ASC == scsiWarning {
		found = append(found, cmp.Or(r.Status.SCSI.Text, "a warning"))
	}
	note(r.SCSIPending.Count > 0, "unreadable sectors: %d", r.SCSIPending.Count)
	note(r.SCSIDefects >= manyReallocated, "reallocated sectors: %d", r.SCSIDefects)
	var uncorrected uint64
	for _, e := range r.SCSIErrors {
		uncorrected += e.Uncorrected
	}
	note(uncorrected > 0, "uncorrected errors: %d", uncorrected)
	note(r.selfTestFailed(), "a self-test has failed")
	return found
}
