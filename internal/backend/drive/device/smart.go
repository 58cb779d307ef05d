package device

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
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
	Detail    string    `json:"detail,omitempty"` // why it is not Good
	Checked   time.Time `json:"checked,omitzero"` // when the disk last answered
}

// smartReport holds the fields of smartctl's JSON output that this package uses.
type smartReport struct {
	Smartctl struct {
		ExitStatus int `json:"exit_status"`
		Messages   []struct {
			Text string `json:"string"`
		} `json:"messages"`
	} `json:"smartctl"`
	Device struct {
		Protocol string `json:"protocol"`
	} `json:"device"`
	Model     string `json:"model_name"`
	SCSIModel string `json:"scsi_model_name"`
	Serial    string `json:"serial_number"`
	Status    *struct {
		Passed bool `json:"passed"`
	} `json:"smart_status"`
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
	NVMe struct {
		CriticalWarning uint8   `json:"critical_warning"`
		PercentageUsed  int     `json:"percentage_used"`
		MediaErrors     float64 `json:"media_errors"` // it has 128 bits
	} `json:"nvme_smart_health_information_log"`
	SCSIDefects uint64 `json:"scsi_grown_defect_list"`
	SCSIErrors  map[string]struct {
		Uncorrected uint64 `json:"total_uncorrected_errors"`
	} `json:"scsi_error_counter_log"`
}

const (
	// manyReallocated is how many replaced sectors make a disk Degraded. Disks run for years with a few.
	manyReallocated = 100
	// exitSelfTestFailed is the bit of smartctl's exit status for a failed self-test that no later one has cleared.
	exitSelfTestFailed = 1 << 7
	// nvmeTemperature is the bit of an NVMe disk's critical warning for temperature, which is transient.
	nvmeTemperature = 1 << 1
)

// smartctl asks a disk, unless it says that it sleeps. It changes no setting, and starts no test.
func smartctl(ctx context.Context, node string) (*smartReport, error) {
	program, err := exec.LookPath("smartctl")
	if err != nil { // the PATH of ordinary users lacks it
		if program, err = exec.LookPath("/usr/sbin/smartctl"); err != nil {
			return nil, errors.New("smartctl is not installed: install smartmontools")
		}
	}
	cmd := exec.CommandContext(ctx, program, "--json", "-n", "standby", "-i", "-H", "-A", "-l", "error", "-l", "selftest", node)
	cmd.WaitDelay = time.Second
	out, _ := cmd.Output() // the exit status is a set of findings, which the output has, too
	if ctx.Err() != nil {
		return nil, errNoAnswer
	}
	return parseSMART(out)
}

var errNoAnswer = errors.New("smartctl does not answer")

func parseSMART(out []byte) (*smartReport, error) {
	r := new(smartReport)
	if err := json.Unmarshal(out, r); err != nil {
		return nil, fmt.Errorf("smartctl gave no JSON, which needs smartmontools 7.0 or newer: %w", err)
	}
	return r, nil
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
	case r.Status != nil && !r.Status.Passed && r.NVMe.CriticalWarning != nvmeTemperature:
		return Failing, strings.Join(append([]string{"it fails its own health check"}, found...), ", ")
	case len(found) > 0:
		return Degraded, strings.Join(found, ", ")
	case r.Status != nil:
		return Good, ""
	case r.message("Device is in ") != "":
		return Unchecked, "it sleeps"
	case r.message("Permission denied") != "" || r.message("not permitted") != "":
		return Unwatched, "the server lacks the right to ask it"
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
		note(a.Name == "Current_Pending_Sector" && n > 0, "unreadable sectors: %d", n)
		note(a.Name == "Offline_Uncorrectable" && n > 0, "uncorrectable sectors: %d", n)
		note(a.Name == "Reallocated_Sector_Ct" && n >= manyReallocated, "reallocated sectors: %d", n)
		note(a.WhenFailed == "now" && a.Flags.Prefailure, "%s is below its threshold", a.Name)
	}
	for bit, text := range []string{"its spare blocks run out", "its temperature is out of range", "its reliability is degraded", "it has become read-only", "its power-loss protection has failed"} {
		note(r.NVMe.CriticalWarning&(1<<bit) != 0, "%s", text)
	}
	note(r.NVMe.MediaErrors > 0, "media errors: %.0f", r.NVMe.MediaErrors)
	note(r.NVMe.PercentageUsed >= 100, "%d%% of its rated writes are used", r.NVMe.PercentageUsed)
	note(r.SCSIDefects >= manyReallocated, "reallocated sectors: %d", r.SCSIDefects)
	var uncorrected uint64
	for _, e := range r.SCSIErrors {
		uncorrected += e.Uncorrected
	}
	note(uncorrected > 0, "uncorrected errors: %d", uncorrected)
	note(r.Smartctl.ExitStatus&exitSelfTestFailed != 0, "a self-test has failed")
	return found
}
