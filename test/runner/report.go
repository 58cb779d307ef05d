package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// slowest is the number of packages, and of tests, in the summary.
const slowest = 12

// timing is the cost of a package or a test.
type timing struct {
	name string
	wall time.Duration // of a package: the sum over its processes
	cpu  time.Duration // 0 for a test that shares its process
}

// report prints results as they arrive, and a summary. It is safe for concurrent use.
type report struct {
	out  io.Writer
	logs string // directory for verbose output; "": none is kept

	mu       sync.Mutex
	packages map[string]timing // by import path
	failed   map[string]bool   // by import path
	tests    []timing
	verdicts map[string]int // top-level tests by PASS, FAIL and SKIP
}

func newReport(out io.Writer, logs string) *report {
	return &report{out: out, logs: logs, packages: map[string]timing{}, failed: map[string]bool{}, verdicts: map[string]int{}}
}

func (r *report) buildOutput(text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fmt.Fprint(r.out, text)
}

var (
	// verdictLine ends a test in verbose output. It is indented for a subtest.
	verdictLine = regexp.MustCompile(`^( *)--- (PASS|FAIL|SKIP): (\S+) \((\S+)\)`)
	// headerLine names the test that prints the following lines.
	headerLine = regexp.MustCompile(`^=== [A-Z]+ *(\S*)`)
)

// add records a result, and prints a failure at once.
func (r *report) add(res result) {
	r.mu.Lock()
	defer r.mu.Unlock()
	name := shortName(res.importPath)
	p := r.packages[res.importPath]
	r.packages[res.importPath] = timing{name, p.wall + res.wall, p.cpu + res.cpu}

	failures := 0
	for line := range strings.Lines(res.output) {
		m := verdictLine.FindStringSubmatch(line)
		if m == nil || m[1] != "" {
			continue
		}
		r.verdicts[m[2]]++
		if m[2] == "FAIL" {
			failures++
		}
		t := timing{name: name + " " + m[3]}
		t.wall, _ = time.ParseDuration(m[4]) // the testing package has printed it
		if res.name != "" {
			t.wall, t.cpu = res.wall, res.cpu
		}
		r.tests = append(r.tests, t)
	}
	if res.err != nil {
		r.failed[res.importPath] = true
		if failures == 0 { // it has crashed or timed out
			r.verdicts["FAIL"]++
		}
		fmt.Fprintf(r.out, "%sFAIL\t%s %s: %v\n", withoutPassed(res.output), res.importPath, res.name, res.err)
	}
	log := strings.TrimSuffix(strings.ReplaceAll(name, "/", "-")+"."+res.name, ".") + ".log"
	r.keep(log, fmt.Sprintf("%selapsed %.1fs, CPU %.1fs\n", res.output, res.wall.Seconds(), res.cpu.Seconds()))
}

// withoutPassed reduces verbose output to the lines of tests that have failed or not ended, each below its verdict, as
// go test prints them without -v. What follows a test's verdict, such as a panic, is kept too.
func withoutPassed(output string) string {
	var out strings.Builder
	printed := map[string][]string{} // by tests without a verdict yet
	current := ""
	for line := range strings.Lines(output) {
		if m := headerLine.FindStringSubmatch(line); m != nil {
			current = m[1]
		} else if m := verdictLine.FindStringSubmatch(line); m != nil {
			if m[2] == "FAIL" {
				out.WriteString(line + excerpt(printed[m[3]]))
			}
			delete(printed, m[3])
			current = ""
		} else if current == "" {
			out.WriteString(line)
		} else {
			printed[current] = append(printed[current], line)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(printed)) {
		fmt.Fprintf(&out, "--- FAIL: %s (did not end)\n%s", name, excerpt(printed[name]))
	}
	return out.String()
}

// maxLogLines bounds what is printed of one failed test. A script logs the output of all its commands.
const maxLogLines = 4000

// excerpt joins lines, leaving out the middle of too many.
func excerpt(lines []string) string {
	if over := len(lines) - maxLogLines; over > 0 {
		lines = slices.Concat(lines[:maxLogLines/2], []string{fmt.Sprintf("[%d lines left out: -logs keeps them]\n", over)}, lines[maxLogLines/2+over:])
	}
	return strings.Join(lines, "")
}

// endPackage prints the line of a package whose jobs have all passed.
func (r *report) endPackage(importPath string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.failed[importPath] {
		p := r.packages[importPath]
		fmt.Fprintf(r.out, "ok  \t%s\t%.3fs\tCPU %.1fs\n", importPath, p.wall.Seconds(), p.cpu.Seconds())
	}
}

// summarize prints the slowest packages and tests, and the counts. It reports whether everything has passed.
func (r *report) summarize() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	packages := slices.Collect(maps.Values(r.packages))
	total := timing{name: "all"}
	for _, p := range packages {
		total.wall, total.cpu = total.wall+p.wall, total.cpu+p.cpu
	}
	packages = append(packages, total)
	fmt.Fprint(r.out, table("slowest packages", packages, slowest), table("slowest tests", r.tests, slowest))
	r.keep("times.txt", table("packages", packages, len(packages))+table("tests", r.tests, len(r.tests)))
	fmt.Fprintf(r.out, "%d passed, %d failed, %d skipped\n", r.verdicts["PASS"], r.verdicts["FAIL"], r.verdicts["SKIP"])
	return len(r.failed) == 0
}

// table formats the n longest timings.
func table(title string, list []timing, n int) string {
	slices.SortFunc(list, func(a, b timing) int { return cmp.Compare(b.wall, a.wall) })
	var b strings.Builder
	fmt.Fprintf(&b, "== %s\n%8s %8s\n", title, "elapsed", "CPU")
	for _, t := range list[:min(n, len(list))] {
		cpu := ""
		if t.cpu > 0 {
			cpu = fmt.Sprintf("%.1fs", t.cpu.Seconds())
		}
		fmt.Fprintf(&b, "%7.1fs %8s  %s\n", t.wall.Seconds(), cpu, t.name)
	}
	return b.String()
}

// keep writes a file into the directory of logs, if there is one.
func (r *report) keep(name, text string) {
	if r.logs == "" {
		return
	}
	err := os.MkdirAll(r.logs, 0o755)
	if err == nil {
		err = os.WriteFile(filepath.Join(r.logs, name), []byte(text), 0o644)
	}
	if err != nil {
		fmt.Fprintln(r.out, "runner:", err)
	}
}

func shortName(importPath string) string {
	return strings.TrimPrefix(importPath, "github.com/strakefs/strake/")
}
