package pynfs

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const pageFile = "README.md"

func minors() []int { return []int{1, 2} }

// results are by the codes of tests, and then by minor version: why the test did not pass, or "".
type results map[string]map[int]string

// add reads the summary with which pynfs's output ends. Its JSON would not do: a warning looks like a pass there.
func (r results) add(minor int, output string) error {
	parts := strings.Split(output, strings.Repeat("*", 50)+"\n")
	asked := regexp.MustCompile(`^Command line asked for (\d+) `).FindStringSubmatch(parts[len(parts)-1])
	if len(parts) < 3 || asked == nil {
		return errors.New("it has not run to its end")
	}
	tests := regexp.MustCompile(`(?m)^(\w+) +st_\S+ *: (.+)\n((?: .*\n)*)`).FindAllStringSubmatch(parts[len(parts)-2], -1)
	if strconv.Itoa(len(tests)) != asked[1] {
		return fmt.Errorf("its summary lists %d tests, not %s", len(tests), asked[1])
	}
	for _, test := range tests {
		code, outcome, failure := test[1], test[2], ""
		if outcome != "PASS" {
			failure = strings.Join(strings.Fields(outcome+": "+test[3]), " ")
		}
		if r[code] == nil {
			r[code] = map[int]string{}
		}
		r[code][minor] = failure
	}
	return nil
}

// failure is why a test did not pass in some minor version, or "".
func (r results) failure(code string) string {
	for _, minor := range minors() {
		if why := r[code][minor]; why != "" {
			return fmt.Sprintf("in 4.%d, %s", minor, why)
		}
	}
	return ""
}

// count is how many tests of a minor version passed, and how many ran.
func (r results) count(minor int) (passed, ran int) {
	for _, test := range r {
		if failure, ok := test[minor]; ok {
			ran++
			if failure == "" {
				passed++
			}
		}
	}
	return passed, ran
}

// reasons say why Strake fails tests.
type reasons []reason

type reason struct {
	text  string
	tests []string
}

// readReasons reads reasons.txt: paragraphs of a line with the reason, and the codes of its tests.
func readReasons(t *testing.T) (all reasons) {
	t.Helper()
	for paragraph := range strings.SplitSeq(string(read(t, "reasons.txt")), "\n\n") {
		text, codes, _ := strings.Cut(paragraph, "\n")
		all = append(all, reason{text, slices.Sorted(strings.FieldsSeq(codes))})
	}
	return all
}

func (all reasons) codes() (codes []string) {
	for _, r := range all {
		codes = append(codes, r.tests...)
	}
	return codes
}

// unexplained are the tests that fail without a reason, each with what is wrong.
func (all reasons) unexplained(got results) map[string]string {
	out, listed := map[string]string{}, all.codes()
	for code := range got {
		if failure := got.failure(code); failure != "" && !slices.Contains(listed, code) {
			out[code] = "has no reason: " + failure
		}
	}
	return out
}

// surprises are what is wrong with a whole run. No reason excuses a test that the peer passes.
func (all reasons) surprises(got, peer results) map[string]string {
	out, listed := all.unexplained(got), all.codes()
	for i, code := range listed {
		if got.failure(code) == "" || slices.Contains(listed[:i], code) {
			out[code] = "is in reasons.txt, but passes, was not run or is listed twice"
		}
	}
	for code, test := range peer {
		for minor, theirs := range test {
			if ours, ran := got[code][minor]; theirs == "" && (!ran || ours != "") {
				out[code] = fmt.Sprintf("passes only with nfs-ganesha in 4.%d: %s", minor, ours)
			}
		}
	}
	return out
}

// table is the reasons in Markdown.
func (all reasons) table() string {
	text := "| why | tests |\n|---|---|\n"
	for _, r := range all {
		text += fmt.Sprintf("| %s | `%s` |\n", r.text, strings.Join(r.tests, "`, `"))
	}
	return text
}

// page is the manual's page for a run without surprises.
func page(got, peer results, why reasons, peerVersion string) string {
	var counts string
	for _, minor := range minors() {
		ours, ran := got.count(minor)
		theirs, _ := peer.count(minor)
		counts += fmt.Sprintf("| 4.%d | %d | %d | %d |\n", minor, ran, ours, theirs)
	}
	onlyOurs := slices.DeleteFunc(slices.Sorted(maps.Keys(got)), func(code string) bool { return got.failure(code) != "" || peer.failure(code) == "" })
	return strings.ReplaceAll(fmt.Sprintf(`# Results of pynfs

<!-- Written by make pynfs, from a run and test/pynfs/reasons.txt. -->

[pynfs](https://linux-nfs.org/wiki/index.php/Pynfs) tests an NFSv4 server at the level of the protocol. A single Strake server
passes every test of its group ~all~ that nfs-ganesha %s passes in the same run. A warning does not count as a pass.

| NFS version | tests | Strake passes | nfs-ganesha passes |
|---|---|---|---|
%s
The group includes delegations and extended attributes. It leaves out pNFS, Kerberos and restarts of the server.
nfs-ganesha exports a local directory (FSAL VFS). Both servers have a lease of %d s and delegations turned on.

Only Strake passes these: %s.

## Why do the others fail?

%s
## How do I run it?

You need Linux, root, the packages ~nfs-ganesha~ and ~nfs-ganesha-vfs~, and a checkout of pynfs that is built as its README says.
~TMPDIR~ must be on a file system that nfs-ganesha can export, such as ext4.

~~~sh
make pynfs PYNFS=/path/to/pynfs PYTHON=/usr/bin/python3
~~~

That starts each server in its own network namespace, runs the tests for about five minutes and writes this page. It fails
instead if only nfs-ganesha passes a test, if a failing test has no reason in [reasons.txt](reasons.txt), or if a
listed one passes. ~TESTS="SEQ6 deleg"~ runs only those tests and groups, against Strake alone. The logs are in ~bin/pynfs~.
`, peerVersion, counts, leaseSeconds, strings.Join(onlyOurs, ", "), why.table()), "~", "`")
}

func TestSurprises(t *testing.T) {
	parse := func(outcomes ...string) results {
		stars := strings.Repeat("*", 50) + "\n"
		text := "A1       st_a.testA : RUNNING\n" + stars
		for _, o := range outcomes {
			code, outcome, _ := strings.Cut(o, " ")
			text += fmt.Sprintf("%-8s st_x.test%s     : %s\n           a message\n", code, code, outcome)
		}
		r := results{}
		if r.add(1, text) == nil {
			t.Error("a run that was cut short counts")
		}
		must(t, r.add(1, text+stars+fmt.Sprintf("Command line asked for %d of 99 tests\n", len(outcomes))))
		return r
	}
	got := parse("GOOD PASS", "FIXED PASS", "KNOWN FAILURE", "BEHIND FAILURE", "NEW FAILURE", "WARNS WARNING", "SKIPS OMIT")
	peer := parse("GOOD FAILURE", "KNOWN WARNING", "BEHIND PASS", "NEW FAILURE", "MISSING PASS")
	codes := slices.Sorted(maps.Keys(reasons{{"why", []string{"KNOWN", "FIXED", "GONE", "BEHIND"}}}.surprises(got, peer)))
	if want := []string{"BEHIND", "FIXED", "GONE", "MISSING", "NEW", "SKIPS", "WARNS"}; !slices.Equal(codes, want) {
		t.Errorf("got %v, want %v", codes, want)
	}
}

func TestPageHasTheReasons(t *testing.T) {
	if !strings.Contains(string(read(t, pageFile)), readReasons(t).table()) {
		t.Error("reasons.txt has changed: make pynfs writes the page")
	}
}
