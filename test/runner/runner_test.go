package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/test/harness"
)

// Every way in which a test can fail must fail the run, or CI would be green for nothing.
func TestRun(t *testing.T) {
	harness.Slow(t)
	t.Chdir(t.TempDir())
	const head = "package p\nimport (\"os\"; \"testing\")\nvar _ = os.Exit\n"
	for name, text := range map[string]string{
		"go.mod": "module m\ngo 1.26\n",
		"e2e/p_test.go": head + `var shared int
			func TestOne(t *testing.T) { t.Log("quiet"); if shared++; shared != 1 { t.Fail() } }
			func TestTwo(t *testing.T) { TestOne(t) }
			func TestSkips(t *testing.T) { t.Skip() }
			func TestFails(t *testing.T) { t.Run("good", TestTwo); t.Run("bad", func(t *testing.T) { t.Error("wrong value") }) }
			func TestExits(t *testing.T) { t.Log("last words"); os.Exit(3) }
			func TestPanics(t *testing.T) { panic("oh dear") }`,
		"good/p_test.go":    head + `func TestDirectory(t *testing.T) { if _, err := os.Stat("p_test.go"); err != nil { t.Fail() } }`,
		"fuzz/p_test.go":    head + `func FuzzEmpty(f *testing.F) { f.Add(""); f.Fuzz(func(t *testing.T, s string) { if s != "" && os.Getenv("GODEBUG") == "fuzzseed=1" { t.Error("found") } }) }`,
		"unbuilt/p_test.go": head + `func TestTypo(t *testing.T) { misspelt() }`,
	} {
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var out strings.Builder
	r := newReport(&out, "")
	o := options{fuzz: true, e2e: regexp.MustCompile("e2e"), pin: true, cache: t.TempDir(), maxJobs: 2, timeout: time.Hour, packages: []string{"./..."}}
	if err := run(t.Context(), o, r); err == nil || !strings.Contains(err.Error(), "1 packages were not built") {
		t.Errorf("error %v", err)
	}
	if r.summarize() {
		t.Error("the run has passed")
	}
	for _, want := range []string{
		`--- FAIL: TestFails/bad .*\n.*wrong value`, `--- FAIL: TestExits \(did not end\)\n.*last words`, `panic: oh dear`,
		`FAIL\tm/fuzz FuzzEmpty`, `undefined: misspelt`, `ok  \tm/good`, `s  m/e2e TestOne`, `\n4 passed, 4 failed, 1 skipped\n`,
	} {
		if !regexp.MustCompile(want).MatchString(out.String()) {
			t.Errorf("the output lacks %s", want)
		}
	}
	if regexp.MustCompile(`quiet|ok  \tm/(e2e|fuzz|unbuilt)`).MatchString(out.String()) {
		t.Error("the output has the log of a test that passed, or calls a failed package ok")
	}

	// The cache now has a binary that passes. It must not stand in for changed sources.
	o.packages = []string{"./good"}
	for _, body := range []string{"misspelt()", "t.Fail()"} {
		if err := os.WriteFile("good/p_test.go", []byte(head+"func TestChanged(t *testing.T) { "+body+" }"), 0o600); err != nil {
			t.Fatal(err)
		}
		r = newReport(&out, "")
		_ = run(t.Context(), o, r) // the counts tell
		if r.verdicts["PASS"] != 0 || (r.verdicts["FAIL"] == 1) != (body == "t.Fail()") {
			t.Errorf("with %s: %v", body, r.verdicts)
		}
	}
	if t.Failed() {
		t.Log(out.String())
	}
}
