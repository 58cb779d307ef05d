package harness

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
)

// Timeout bounds a wait for something that must happen. It is long because only
// a test that fails waits for all of it, and a busy machine must not fail one.
const Timeout = 2 * time.Minute

// Poll calls try until it returns nil, and returns its last error once timeout
// has passed. The pauses grow from 1 ms to 100 ms: what happens at once is seen
// at once, and a long wait costs little. A slow try, such as one that starts a
// program, pauses for up to half a second, to leave the processor to the server.
func Poll(timeout time.Duration, try func() error) error {
	deadline := time.Now().Add(timeout)
	for pause := time.Millisecond; ; pause = min(2*pause, 100*time.Millisecond) {
		start := time.Now()
		err := try()
		if err == nil {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("after %v: %w", timeout, err)
		}
		time.Sleep(max(pause, min(2*time.Since(start), 5*pause)))
	}
}

// Eventually waits until try returns nil, and fails the test with the last error
// after Timeout. what is the condition, such as "the replica has caught up".
func Eventually(t testing.TB, what string, try func() error) {
	t.Helper()
	if err := Poll(Timeout, try); err != nil {
		t.Fatalf("waiting until %s: %v", what, err)
	}
}

// Until is Eventually for a condition that has no error to report.
func Until(t testing.TB, what string, holds func() bool) {
	t.Helper()
	Eventually(t, what, func() error {
		if !holds() {
			return errors.New("it has not happened")
		}
		return nil
	})
}

// OnStack reports whether one goroutine of this process is inside all of the named functions. It shows that a call
// has reached a lock where testing/synctest cannot: at a sync.Mutex, or behind a socket. It is not for parallel tests.
func OnStack(funcs ...string) bool {
	all := make([]byte, 8<<20)
	for stack := range strings.SplitSeq(string(all[:runtime.Stack(all, true)]), "\n\n") {
		if !slices.ContainsFunc(funcs, func(f string) bool { return !strings.Contains(stack, f+"(") }) {
			return true
		}
	}
	return false
}
