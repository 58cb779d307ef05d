package monitoring

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/harness"
)

const rules = "../../deploy/monitoring/alerts.yml"

// promtool runs Prometheus' own checker, or skips the test.
func promtool(t *testing.T, stdin string, args ...string) {
	t.Helper()
	bin := harness.Tool(t, "promtool")
	cmd := exec.Command(bin, args...)
	cmd.Stdin = strings.NewReader(stdin)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// cause is what a server said before and after something went wrong.
type cause struct {
	alerts        string // that must fire, and must not have before
	before, after scrape
	wait          time.Duration // until they fire
	slowly        bool          // it went from before to after within a day
}

// TestAlerts makes the cause of every alert on a real server, and has Prometheus evaluate
// the rules on what the server said.
func TestAlerts(t *testing.T) {
	promtool(t, "", "check", "rules", rules)
	s := start(t)
	if err := s.strake("setup", "--decline", "kit"); err != nil {
		t.Fatal(err)
	}
	s.put("first", 4<<20)
	up := `strake_drive_up{drive="%s"}`
	missing := `strake_redundancy_missing_segments{state="%s"}`
	well := s.atRest(fmt.Sprintf(up, "a"), fmt.Sprintf(up, "b"), fmt.Sprintf(up, "c"), "!"+fmt.Sprintf(missing, "being_written"), `strake_metadata_copy_timestamp_seconds{place="c"}`)
	promtool(t, s.text(), "check", "metrics")

	s.put("second", 16<<20)
	if err := s.strake("cluster", "init"); err != nil { // for the metrics of nodes
		t.Fatal(err)
	}
	if err := s.strake("quota", "set", "--user", "1234", "--bytes", "1GiB", "--inodes", "1000"); err != nil { // and those of quotas
		t.Fatal(err)
	}
	fuller := s.atRest("!" + fmt.Sprintf(missing, "being_written"))

	s.certificate(24 * time.Hour)
	ending := s.when(`strake_problems{kind="certificate_ends",level="warning"}`)
	s.certificate(90 * 24 * time.Hour)

	s.fill("a", 100<<10)
	full := s.atRest(`strake_problems{kind="volume_full",level="critical"}`)
	if err := os.Remove(s.path("a/other")); err != nil {
		t.Fatal(err)
	}

	s.damage()
	if err := s.strake("job", "start", "scrub", "deep"); err != nil {
		t.Fatal(err)
	}
	damaged := s.atRest("strake_unrepaired_parts")

	s.refuse.Store(true) // nobody hears what comes now
	s.pull("c")
	s.put("third", 1<<20)
	one := s.when("!"+fmt.Sprintf(up, "c"), fmt.Sprintf(missing, "fewer_copies"), "strake_pending_oldest_timestamp_seconds", `strake_problems{kind="notices_undelivered",level="warning"}`)
	s.pull("b")
	two := s.atRest(fmt.Sprintf(missing, "one_failure_from_loss"))
	s.pull("a")
	lost := s.atRest(fmt.Sprintf(missing, "lost"))

	s.fill("meta", 1<<20)
	low := s.scrape()
	s.fill("meta", 0)
	_ = s.strake("put", s.many(), "/many") // which is refused at some time
	refused := s.when("strake_changes_refused")
	s.process.Kill()
	down := s.scrape()
	checkNames(t, well, fuller, ending, full, damaged, one, two, lost)
	checkRunbook(t)

	causes := []cause{
		{"StrakeFullSoon", well, fuller, 8 * time.Hour, true},
		{"StrakeCertificateEnds", well, ending, 2 * time.Hour, false},
		{"StrakeFull", well, full, time.Hour, false},
		{"StrakeDamagedData StrakeDamageFound", well, damaged, time.Hour, false},
		{"StrakeDriveDown StrakeCopiesMissing StrakeNeedsAttention", well, one, 2 * time.Hour, false},
		{"StrakeCopiesPending StrakeMetadataCopyOld", well, one, 26 * time.Hour, false},
		{"StrakeDataAtRisk", well, two, time.Hour, false},
		{"StrakeDataLost", well, lost, time.Hour, false},
		{"StrakeMetadataDiskFull", well, low, time.Hour, false},
		{"StrakeCannotWrite", well, refused, time.Hour, false},
		{"StrakeServerDown", well, down, time.Hour, false},
	}
	text, err := os.ReadFile(rules)
	if err != nil {
		t.Fatal(err)
	}
	abs, err := filepath.Abs(rules)
	if err != nil {
		t.Fatal(err)
	}
	file := fmt.Sprintf("rule_files: [%q]\nevaluation_interval: 10m\ntests:\n", abs)
	made := map[string]bool{}
	for _, c := range causes {
		file += c.test(string(text))
		for _, name := range strings.Fields(c.alerts) {
			made[name] = true
		}
	}
	s.write("tests.yml", file)
	promtool(t, "", "test", "rules", s.path("tests.yml"))
	for _, m := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(string(text), -1) {
		if !made[m[1]] {
			t.Errorf("nothing here makes the cause of %s", m[1])
		}
	}
}

// checkRunbook sees that each alert leads to a heading that is there.
func checkRunbook(t *testing.T) {
	t.Helper()
	text, err := os.ReadFile(rules)
	if err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile("../../docs/guides/monitoring.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile(`docs/guides/monitoring\.md#(\S+)`).FindAllStringSubmatch(string(text), -1) {
		if heading := "\n### " + strings.ReplaceAll(m[1], "-", " ") + "\n"; !strings.Contains(strings.ToLower(strings.ReplaceAll(string(page), ",", "")), heading) {
			t.Errorf("docs/guides/monitoring.md has no heading for %s", m[1])
		}
	}
}

// pull takes a disk away.
func (s *server) pull(disk string) {
	s.Helper()
	if err := unix.Unmount(s.path(disk), unix.MNT_DETACH); err != nil {
		s.Fatal(err)
	}
}

// many is a directory of small files, whose content is kept with the metadata.
func (s *server) many() string {
	s.Helper()
	if err := os.Mkdir(s.path("many"), 0o700); err != nil {
		s.Fatal(err)
	}
	for i := range 4000 {
		s.write(fmt.Sprint("many/", i), strings.Repeat(strconv.Itoa(i*7919), 150))
	}
	return s.path("many")
}

// damage changes a byte of one segment on each drive that has it.
func (s *server) damage() {
	s.Helper()
	var segment string
	for _, disk := range []string{"a", "b", "c"} {
		err := filepath.WalkDir(s.path(disk), func(path string, d os.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return err
			}
			if st, err := d.Info(); err != nil || !strings.Contains(path, "/seg/") || st.Size() < 64<<10 || segment != "" && d.Name() != segment {
				return err
			}
			segment = d.Name()
			f, err := os.OpenFile(path, os.O_RDWR, 0)
			if err != nil {
				return err
			}
			defer f.Close()
			b := make([]byte, 1)
			if _, err := f.ReadAt(b, 1000); err != nil {
				return err
			}
			b[0] ^= 1
			if _, err := f.WriteAt(b, 1000); err != nil {
				return err
			}
			return filepath.SkipAll
		})
		if err != nil || segment == "" {
			s.Fatalf("no segment was damaged on %s: %v", disk, err)
		}
	}
}

// Steps of a test of promtool: it is well for an hour, then something happens.
const (
	step   = 10 * time.Minute
	wellly = time.Hour
)

// test is a cause as promtool reads it. Times in values are moved with the scrape: the
// clock of promtool begins at 0.
func (c *cause) test(rules string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "- interval: %s\n  input_series:\n", promTime(step))
	names := map[string]bool{}
	for _, s := range []scrape{c.before, c.after} {
		for name := range s.series {
			metric, _, _ := strings.Cut(name, "{")
			if regexp.MustCompile(`\b` + metric + `\b`).MatchString(rules) {
				names[name] = true
			}
		}
	}
	add := func(series, values string) { fmt.Fprintf(&b, "  - series: '%s'\n    values: '%s'\n", series, values) }
	steps, first := int(c.wait/step), int(wellly/step)
	for _, name := range slices.Sorted(maps.Keys(names)) {
		metric, labels, _ := strings.Cut(strings.TrimSuffix(name, "}"), "{")
		series := metric + `{job="strake",instance="nas:7420",` + labels + `}`
		was, is := c.before.value(name, 0), c.after.value(name, wellly)
		if c.slowly {
			from, _ := strconv.ParseFloat(was, 64)
			to, _ := strconv.ParseFloat(is, 64)
			add(series, fmt.Sprintf("%s+0x%d %s%+fx%d", was, first-1, was, (to-from)/float64(24*time.Hour/step), steps))
			continue
		}
		add(series, constant(was, first)+" "+constant(is, steps))
	}
	answers := map[bool]string{true: "1", false: "0"}
	add(`up{job="strake",instance="nas:7420"}`, constant("1", first)+" "+constant(answers[c.after.series != nil], steps))
	b.WriteString("  promql_expr_test:\n")
	for _, alert := range strings.Fields(c.alerts) {
		expr := fmt.Sprintf(`max(ALERTS{alertname="%s",alertstate="firing"})`, alert)
		fmt.Fprintf(&b, "  - expr: '%s'\n    eval_time: %s\n", expr, promTime(wellly-step))
		fmt.Fprintf(&b, "  - expr: '%s'\n    eval_time: %s\n    exp_samples: [{labels: '{}', value: 1}]\n", expr, promTime(wellly+c.wait-step))
	}
	return b.String()
}

// constant is a value for so many steps; "": none.
func constant(value string, steps int) string {
	if value == "" {
		return fmt.Sprintf("_x%d", steps)
	}
	return fmt.Sprintf("%s+0x%d", value, steps-1)
}

// value is that of a series, as if the scrape was at a time of promtool's clock.
func (s *scrape) value(name string, at time.Duration) string {
	v := s.series[name]
	if metric, _, _ := strings.Cut(name, "{"); !strings.HasSuffix(metric, "_timestamp_seconds") || v == "" {
		return v
	}
	f, err := strconv.ParseFloat(v, 64)
	if err != nil {
		return ""
	}
	return strconv.FormatFloat(f-float64(s.at.UnixMilli())/1000+at.Seconds(), 'f', 3, 64)
}

func promTime(d time.Duration) string { return fmt.Sprintf("%dm", int(d.Minutes())) }
