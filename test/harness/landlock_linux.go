package harness

import (
	"syscall"
	"testing"
)

// Landlock skips a test if the kernel has no Landlock, without which no program is confined.
func Landlock(t testing.TB) {
	t.Helper()
	const createRuleset, askVersion = 444, 1 // on all architectures
	if _, _, errno := syscall.Syscall(createRuleset, 0, 0, askVersion); errno != 0 {
		t.Skipf("the kernel has no Landlock: %v", errno)
	}
}
