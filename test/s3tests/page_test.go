package s3tests

import (
	"encoding/xml"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

const pageFile = "README.md"

// results are by the names of tests, without "test_".
type results map[string]result

type result struct {
	Node    string // by which pytest finds the test
	Failure string // "": it passed
}

// readJUnit reads pytest's report. A test that is skipped, or whose clean-up fails, has not passed.
func readJUnit(t *testing.T, text []byte) results {
	t.Helper()
	var report struct {
		Cases []struct {
			Class  string `xml:"classname,attr"`
			Name   string `xml:"name,attr"`
			Events []struct {
				XMLName xml.Name
				Message string `xml:"message,attr"`
			} `xml:",any"`
		} `xml:"testsuite>testcase"`
	}
	must(t, xml.Unmarshal(text, &report))
	got := results{}
	for _, c := range report.Cases {
		name := strings.TrimPrefix(c.Name, "test_")
		r := result{strings.ReplaceAll(c.Class, ".", "/") + ".py::" + c.Name, got[name].Failure}
		for _, e := range c.Events {
			if slices.Contains([]string{"failure", "error", "skipped"}, e.XMLName.Local) {
				r.Failure += fmt.Sprintf("%s: %.300s ", e.XMLName.Local, e.Message)
			}
		}
		got[name] = r
	}
	return got
}

// nodes name the surprising tests for pytest.
func (r results) nodes(surprises map[string]string) (nodes []string) {
	for name := range surprises {
		if one, ok := r[name]; ok {
			nodes = append(nodes, one.Node)
		}
	}
	return nodes
}

// reasons say why tests fail.
type reasons []reason

type reason struct {
	text  string
	tests []string
}

// readReasons reads reasons.txt: paragraphs of a line with the reason, and the names of its tests.
func readReasons(t *testing.T) (all reasons) {
	t.Helper()
	for paragraph := range strings.SplitSeq(string(read(t, "reasons.txt")), "\n\n") {
		text, names, _ := strings.Cut(paragraph, "\n")
		all = append(all, reason{text, slices.Sorted(strings.FieldsSeq(names))})
	}
	return all
}

// surprises are the tests whose result is not what the reasons say, each with what is wrong.
func (all reasons) surprises(got results) map[string]string {
	out, listed := map[string]string{}, map[string]bool{}
	for _, r := range all {
		for _, name := range r.tests {
			if got[name].Failure == "" || listed[name] {
				out[name] = "is in reasons.txt, but passes, was not run or is listed twice"
			}
			listed[name] = true
		}
	}
	for name, r := range got {
		if r.Failure != "" && !listed[name] {
			out[name] = "has no reason: " + r.Failure
		}
	}
	return out
}

// table is the reasons in Markdown, and how many tests they are for.
func (all reasons) table() (text string, tests int) {
	text = "| why | tests, without `test_` |\n|---|---|\n"
	for _, r := range all {
		text += fmt.Sprintf("| %s | `%s` |\n", r.text, strings.Join(r.tests, "`, `"))
		tests += len(r.tests)
	}
	return text, tests
}

// page is the manual's page for a run without surprises.
func page(got results, why reasons, commit, boto string) string {
	table, failed := why.table()
	return strings.ReplaceAll(fmt.Sprintf(`# Results of Ceph's s3-tests

<!-- Written by make s3-tests, from a run and test/s3tests/reasons.txt. -->

**%d of %d tests pass** on a single server, with [s3-tests](https://github.com/ceph/s3-tests) at commit %s and boto3 %s.

These are ~test_s3.py~ and ~test_headers.py~, encryption included. Left out are the tests marked for lifecycles by Ceph's
debug clock, logging, cloud tiers, websites, SNS, S3 Select, appending, IAM accounts and signature version 2.

## Why do the other %d fail?

%s
## How do I run it?

You need Linux, root, a checkout of the suite, and a Python with its ~requirements.txt~, ~pytest-xdist~ and ~pytest-timeout~:

~~~sh
make s3-tests S3TESTS=/path/to/s3-tests PYTHON=/path/to/venv/bin/python
~~~

That starts a server in its own network namespace, runs the tests and writes this page. It fails instead if a failing test has
no reason in [reasons.txt](reasons.txt), or a listed one passes. ~AGAIN=1~ repeats only those tests.
pytest's output is in ~bin/s3-tests~.
`, len(got)-failed, len(got), commit, boto, failed, table), "~", "`")
}

func TestSurprises(t *testing.T) {
	got := readJUnit(t, []byte(`<testsuites><testsuite>
		<testcase name="test_good"/><testcase name="test_fixed"/><testcase name="test_known"><failure/></testcase>
		<testcase name="test_new[1]"><failure/></testcase><testcase name="test_skipped"><skipped/></testcase>
		<testcase name="test_unclean"><error/></testcase><testcase name="test_unclean"/></testsuite></testsuites>`))
	names := slices.Sorted(maps.Keys(reasons{{"why", []string{"known", "fixed", "gone"}}}.surprises(got)))
	if want := []string{"fixed", "gone", "new[1]", "skipped", "unclean"}; !slices.Equal(names, want) {
		t.Errorf("got %v, want %v", names, want)
	}
}

func TestPageHasTheReasons(t *testing.T) {
	if table, _ := readReasons(t).table(); !strings.Contains(string(read(t, pageFile)), table) {
		t.Error("reasons.txt has changed: make s3-tests writes the page")
	}
}
