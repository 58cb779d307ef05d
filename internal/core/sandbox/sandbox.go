// Package sandbox runs a program that reads untrusted data, so that a flaw in it reaches nothing else.
//
// The program can read its input, write its output, and read the system's programs and libraries. It has no network,
// no other files, no capabilities and none of the caller's environment, and can neither start nor signal a process.
// Landlock and seccomp enforce that. Namespaces would not do: they need privileges, and the systemd unit forbids them.
//
// It owns: those rules, and the limits on memory and time. It must not know which programs are run.
package sandbox

import (
	"errors"
	"os"
	"time"
)

// The names under which the program opens its input and its output.
const (
	InputPath  = "/proc/self/fd/3"
	OutputPath = "/proc/self/fd/4"
)

// ErrUnavailable means that the program was not run, because it could not be confined.
var ErrUnavailable = errors.New("programs cannot be confined on this server")

// Command is a program and its limits.
type Command struct {
	Path   string // absolute
	Args   []string
	Dir    string        // working directory; the program gets no access to the files there
	Input  *os.File      // created by NewInput
	Memory int64         // bytes that it may allocate
	Time   time.Duration // CPU time; the context of Run limits elapsed time
}
