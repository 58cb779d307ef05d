package device

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

const (
	goodATA  = `{"device": {"protocol": "ATA"}, "model_name": "Spinner 4", "serial_number": "S1", "smart_status": {"passed": true}}`
	goodSCSI = `{"device": {"protocol": "SCSI"}, "smart_status": {"passed": true}, "scsi_grown_defect_list": 3}`
	failed   = `{"smartctl": {"exit_status": 8}, "device": {"protocol": "ATA"}, "smart_status": {"passed": false}}`
)

func said(text string) string {
	return `{"smartctl": {"exit_status": 2, "messages": [{"string": "` + text + `", "severity": "error"}]}}`
}

func TestJudge(t *testing.T) {
	nvme := func(passed bool, log string) string {
		return fmt.Sprintf(`{"smart_status": {"passed": %t}, "nvme_smart_health_information_log": {%s}}`, passed, log)
	}
	for _, c := range []struct {
		out    string
		want   Condition
		detail string
	}{
		{goodSCSI, Good, ""},
		{`{"smartctl": {"exit_status": 128}, "smart_status": {"passed": true}}`, Degraded, "self-test"},
		{nvme(true, `"critical_warning": 0, "percentage_used": 99, "media_errors": 0`), Good, ""},
		{nvme(true, `"media_errors": 7`), Degraded, "media errors: 7"},
		{nvme(true, `"percentage_used": 104`), Degraded, "104%"},
		{nvme(false, `"critical_warning": 2`), Degraded, "temperature"},
		{nvme(false, `"critical_warning": 9`), Failing, "spare blocks run out, it has become read-only"},
		{`{"smart_status": {"passed": false, "scsi": {"asc": 93, "ascq": 16}}}`, Failing, "health check"},
		{`{"smart_status": {"passed": true}, "scsi_grown_defect_list": 300}`, Degraded, "reallocated sectors: 300"},
		{`{"smart_status": {"passed": true}, "scsi_error_counter_log": {"read": {"total_uncorrected_errors": 2, "gigabytes_processed": "1.5"}}}`, Degraded, "errors: 2"},
		{said("Device is in STANDBY mode, exit(2)"), Unchecked, "sleeps"},
		{said("Smartctl open device: /dev/sda failed: Operation not permitted"), Unwatched, "lacks the right"},
		{said("/dev/sda: Unknown USB bridge [0x1234:0x5678 (0x100)]"), Unwatched, "USB bridge"},
		{`{"smart_status": {"passed": false, "scsi": {"asc": 11, "ie_string": "Warning - too hot"}}}`, Degraded, "too hot"},
		{`{"smart_status": {"passed": true}, "scsi_pending_defects": {"count": 2}}`, Degraded, "unreadable sectors: 2"},
		{`{"smart_status": {"passed": true}, "scsi_percentage_used_endurance_indicator": 101}`, Degraded, "101%"},
		{`{"smart_support": {"available": true, "enabled": false}}`, Unwatched, "smartctl -s on"},
		{`{"smart_support": {"available": false}}`, Unwatched, "no SMART data"},
	} {
		r, err := parseSMART([]byte(c.out))
		if err != nil {
			t.Fatal(err)
		}
		if got, detail := r.judge(); got != c.want || !strings.Contains(detail, c.detail) {
			t.Errorf("%s: %s, %q", c.out, got, detail)
		}
	}
	if _, err := parseSMART([]byte("=======> UNRECOGNIZED OPTION: json")); err == nil {
		t.Error("the text of smartctl 6 was accepted")
	}
}

// ataLog is the debug log of an ATA disk, which smartctl replays. raw has the values of attributes by their numbers.
func ataLog(failing bool, raw map[byte]uint32) string {
	var b strings.Builder
	command := func(name string, result int, sector []byte) {
		fmt.Fprintf(&b, "REPORT-IOCTL: Device=/dev/sda Command=%s\nREPORT-IOCTL: Device=/dev/sda Command=%[1]s returned %d\n", name, result)
		if sector == nil {
			return
		}
		for _, c := range sector[:511] { // the checksum
			sector[511] -= c
		}
		fmt.Fprintf(&b, "===== [%s] DATA START (BASE-16) =====\n", name)
		for i := 0; i < 512; i += 16 {
			fmt.Fprintf(&b, "%03d-%03d: % x\n", i, i+15, sector[i:i+16])
		}
		fmt.Fprintf(&b, "===== [%s] DATA END (512 Bytes) =====\n", name)
	}
	identity, values, limits := make([]byte, 512), make([]byte, 512), make([]byte, 512)
	copy(identity[54:], "pSnien r 4") // each word has its bytes swapped
	for word, v := range map[int]uint16{82: 1, 83: 0x4000, 84: 0x4000, 85: 1, 87: 0x4000, 255: 0xa5} {
		binary.LittleEndian.PutUint16(identity[2*word:], v)
	}
	at := 2
	for id, n := range raw {
		copy(values[at:], binary.LittleEndian.AppendUint32([]byte{id, 0x33, 0, 100, 100}, n))
		copy(limits[at:], []byte{id, 10})
		at += 12
	}
	command("IDENTIFY DEVICE", 0, identity)
	command("SMART READ ATTRIBUTE VALUES", 0, values)
	command("SMART READ ATTRIBUTE THRESHOLDS", 0, limits)
	command("SMART STATUS CHECK", map[bool]int{true: 1}[failing], nil)
	return b.String()
}

// The JSON of the real smartctl is understood.
func TestReplayedDisk(t *testing.T) {
	program, err := exec.LookPath("/usr/sbin/smartctl")
	if err != nil {
		t.Skip("smartmontools is not installed")
	}
	for log, want := range map[string]string{
		ataLog(false, map[byte]uint32{5: 2<<16 | 8, 197: 0}): "good ",
		ataLog(false, map[byte]uint32{197: 24}):              "degraded unreadable sectors: 24",
		ataLog(true, map[byte]uint32{5: 3000}):               "failing it fails its own health check, reallocated sectors: 3000",
	} {
		cmd := exec.Command(program, "--json", "-i", "-H", "-A", "-")
		cmd.Stdin = strings.NewReader(log)
		out, _ := cmd.Output()
		r, err := parseSMART(out)
		if err != nil {
			t.Fatal(err)
		}
		if got, detail := r.judge(); string(got)+" "+detail != want || r.Model != "Spinner 4" {
			t.Errorf("%s %s, want %s, of\n%s", got, detail, want, out)
		}
	}
}

// spinner is a monitor of one spinning disk.
type spinner struct {
	*monitor
	t      *testing.T
	answer string
	asked  int
	io     int
}

func newSpinner(t *testing.T, answer string) *spinner {
	s := &spinner{t: t, answer: answer}
	s.monitor = &monitor{root: t.TempDir(), timeout: smartTimeout, query: func(_ context.Context, node string) (*smartReport, error) {
		if s.asked++; node != "/dev/sda" {
			t.Errorf("%s was asked", node)
		}
		return parseSMART([]byte(s.answer))
	}}
	s.write("device/model", "")
	s.write("queue/rotational", "1\n")
	return s
}

func (s *spinner) write(name, text string) {
	path := filepath.Join(s.root, "sys/class/block/sda", name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
		s.t.Fatal(err)
	}
}

// after lets time pass without I/O, and then some seconds with I/O or without. It returns the disk's condition.
func (s *spinner) after(idle time.Duration, busy bool) Condition {
	var list []Health
	time.Sleep(idle)
	for range 3 {
		if busy {
			s.io++
		}
		s.write("stat", fmt.Sprint("1 0 8 0 1 0 ", s.io, " 0\n"))
		list = s.health("0:31+sda+zfs tank", time.Now())
		time.Sleep(5 * time.Second)
		synctest.Wait() // sleeping does not order the accesses of a check before those of the test
	}
	if len(list) != 1 {
		s.t.Fatalf("the disks are %+v", list)
	}
	return list[0].Condition
}

func TestSleepingDiskIsLeftAlone(t *testing.T) {
	ignored := strings.Replace(goodATA, "{", `{"smartctl": {"messages": [{"string": "CHECK POWER MODE not implemented, ignoring -n option"}]},`, 1)
	for answer, daily := range map[string]int{goodATA: 1, goodSCSI: 0, ignored: 0} {
		synctest.Test(t, func(t *testing.T) {
			s := newSpinner(t, answer)
			for i, step := range []struct {
				idle  time.Duration
				busy  bool
				asked int
			}{{0, false, 1}, {time.Minute, true, 1}, {time.Hour, false, 1}, {0, true, 2}, {checkIdleEvery, false, 2 + daily}} {
				if got := s.after(step.idle, step.busy); got != Good || s.asked != step.asked {
					t.Errorf("%s, step %d: %s, asked %d times", answer, i, got, s.asked)
				}
			}
		})
	}
}

func TestOnlyTheDiskEndsAnAlert(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, asleep, denied := newSpinner(t, ""), said("Device is in STANDBY mode, exit(2)"), said("failed: Permission denied")
		for _, step := range []struct {
			answer string
			want   Condition
		}{{asleep, Unchecked}, {goodATA, Good}, {asleep, Good}, {denied, Unwatched}, {failed, Failing}, {asleep, Failing}, {denied, Failing}, {"", Failing}, {goodATA, Good}} {
			s.answer = step.answer
			if got := s.after(checkEvery, true); got != step.want {
				t.Errorf("after %s: %s, want %s", step.answer, got, step.want)
			}
		}
	})
}

// A smartctl that cannot even be killed holds nobody up, and gets no company.
func TestHungSmartctl(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, release := newSpinner(t, goodATA), make(chan struct{})
		s.after(0, true)
		s.query = func(context.Context, string) (*smartReport, error) {
			s.asked++
			<-release
			return nil, errNoAnswer
		}
		s.after(checkEvery, true)
		if got := s.after(checkEvery, true); got != Unwatched || s.asked != 2 {
			t.Errorf("%s, asked %d times", got, s.asked)
		}
		close(release)
	})
}
