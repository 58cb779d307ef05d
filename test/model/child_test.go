//go:build linux

package model

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"log"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// errSkip says that a step does not apply in the present state, and has changed nothing.
var errSkip = errors.New("skipped")

// violation is a difference between the product and the model. A shrunk story fails the same check.
type violation struct{ check, message string }

func (v *violation) Error() string { return v.message }

func violated(check, format string, args ...any) error {
	return &violation{check, fmt.Sprintf(format, args...)}
}

// childMain runs the story that standard input asks for, prints the outcome, and exits.
func childMain() {
	var r request
	if err := json.NewDecoder(os.Stdin).Decode(&r); err != nil {
		log.Fatal(err)
	}
	if err := isolate(r.Root, r.Program, r.S3Program); err != nil {
		log.Fatal(err)
	}
	w := &world{program: r.Program, s3Program: r.S3Program, root: r.Root, primary: cmp.Or(r.Volume, mainVolume), volume: &volume{volumeName: mainVolume}}
	w.volumes = map[string]*volume{mainVolume: w.volume}
	w.doors, w.userMount = newDoors(w, w.volume), &mount{w: w, volume: mainVolume, name: "user-mount", remote: true}
	w.userMount.key = func() (id, secret string) { return w.user.keyID, w.user.secret }
	steps := generate(w, r)
	if r.Story != "" {
		st, err := parseStory(r.Story)
		if err != nil {
			log.Fatal(err)
		}
		steps = slices.Values(st)
	}
	o := play(w, steps, r)
	w.processes.killAll() // first, or a call that hangs in a mount keeps this process from ending
	if r.Trace {
		fmt.Fprint(os.Stderr, w.logs(1000))
	}
	if err := json.NewEncoder(os.Stdout).Encode(o); err != nil {
		log.Fatal(err)
	}
	os.Exit(0)
}

// play runs steps until one fails.
func play(w *world, steps iter.Seq[step], r request) outcome {
	var took story
	for s := range steps {
		op, _ := operationNamed(s.op)
		began, done := time.Now(), make(chan error, 1)
		go func() { done <- op.perform(w, s) }()
		var err error
		select {
		case err = <-done:
		case <-time.After(r.Timeout):
			err = violated("hang", "no end after %v%s", r.Timeout, cmp.Or(w.waiting.String(), " in "+stepStack()))
		}
		if err == nil && s.op == "store" {
			w.volume = w.volumes[w.primary]
		}
		if errors.Is(err, errSkip) {
			continue
		}
		if r.Trace {
			fmt.Fprintf(os.Stderr, "%6d ms  %s\n", time.Since(began).Milliseconds(), s)
		}
		took = append(took, s)
		w.played++
		if err != nil {
			v := &violation{check: s.op + " failed"}
			errors.As(err, &v)
			return outcome{Story: took.String(), Check: v.check, Message: fmt.Sprintf("%s: %v", s, err), Logs: w.logs(12)}
		}
	}
	return outcome{Story: took.String()}
}

// stepStack is the lines of this package at which the running step is, the innermost first.
func stepStack() string {
	stacks := make([]byte, 1<<20)
	for stack := range strings.SplitSeq(string(stacks[:runtime.Stack(stacks, true)]), "\n\n") {
		if strings.Contains(stack, "operation.perform") {
			return strings.Join(regexp.MustCompile(`\w+_test\.go:\d+`).FindAllString(stack, -1), ", ")
		}
	}
	return "no step"
}

// isolate prepares the namespaces of the child process: a tmpfs at root, and a bridge without a way out.
// The programs stay reachable.
func isolate(root string, programs ...string) error {
	if os.Getpid() != 1 {
		return fmt.Errorf("%s is set, but this process has no namespaces of its own", childEnv)
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("make mounts private: %w", err)
	}
	// The namespace began with copies of other tests' mounts, and would keep them from ending.
	mounts, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		return err
	}
	for line := range strings.Lines(string(mounts)) {
		fields := strings.Fields(line)
		dir, kind := fields[1], fields[2]
		needed := below(root, dir) || slices.ContainsFunc(programs, func(p string) bool { return below(p, dir) })
		if !needed && (kind == "fuse.strake" || kind == "nsfs" || below(dir, filepath.Dir(root))) {
			_ = unix.Unmount(dir, unix.MNT_DETACH) // it may have gone with the one above it
		}
	}
	unix.Umask(0o022)
	return errors.Join(
		unix.Mount("proc", "/proc", "proc", 0, ""),
		newDisk(root, largeDisk),
		ip("link set lo up", "link add br0 type bridge", "addr add "+subnet+"254/24 dev br0", "link set br0 up"),
	)
}
