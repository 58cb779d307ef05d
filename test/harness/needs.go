package harness

import (
	"os"
	"os/exec"
	"testing"
)

// Slow keeps a test out of the fast tier (go test -short). It is for tests that
// take more than about a second.
func Slow(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("slow: make test-all runs it")
	}
}

// Nightly reports whether this is a run of make nightly (STRAKE_NIGHTLY=1) or make long.
func Nightly() bool { return os.Getenv("STRAKE_NIGHTLY") != "" || os.Getenv("STRAKE_LONG") != "" }

// NightlyOnly keeps a test out of CI. It is for tests that take minutes.
func NightlyOnly(t testing.TB) {
	t.Helper()
	if !Nightly() {
		t.Skip("takes minutes: make nightly runs it, or set STRAKE_NIGHTLY=1")
	}
}

// Size is the number of rounds, seeds, files or bytes of a test: the least that keeps its promise in CI, and more in
// a nightly run.
func Size(ci, nightly int) int {
	if Nightly() {
		return nightly
	}
	return ci
}

// Missing ends a test that lacks something which tools/needs installs. The test
// is skipped, except in CI (CI=true), where it fails: there a skip would go
// unnoticed. What cannot be installed, such as a kernel feature, is a plain skip.
func Missing(t testing.TB, what string) {
	t.Helper()
	if os.Getenv("CI") == "true" {
		t.Fatalf("%s is missing, and CI skips no test for that: tools/needs must install it", what)
	}
	t.Skipf("%s is missing: make test-all installs it", what)
}

// Tool returns the path of a program that tools/needs installs. Without it the
// test ends as by Missing.
func Tool(t testing.TB, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		Missing(t, name)
	}
	return path
}

// Root skips a test that does not run as root.
func Root(t testing.TB) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
}

// FUSE skips a test that does not run as root on a kernel with FUSE.
func FUSE(t testing.TB) {
	t.Helper()
	Root(t)
	f, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err != nil {
		t.Skipf("needs FUSE: %v", err)
	}
	f.Close()
}
