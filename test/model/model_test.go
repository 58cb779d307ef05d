//go:build linux

package model

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

var (
	seedsFlag    = flag.String("seeds", "", `the seeds to run, as "N" or "FROM TO"; empty: a few`)
	stepsFlag    = flag.Int("steps", 60, "steps of a generated story")
	storeFlag    = flag.String("store", "", "kind of store for all seeds: single, small, cloud, bucket or cluster; empty: the seed decides")
	featuresFlag = flag.String("features", "", "features that stories use besides files, with commas between; empty: the seed decides")
	doorsFlag    = flag.String("doors", "", "doors that stories use, with commas between; empty: the seed decides")
	storyFlag    = flag.String("story", "", "a file with a story for TestStories to run instead of those in testdata")
	shrinkFlag   = flag.Duration("shrink", 2*time.Minute, "how long to shrink a failing story")
	timeoutFlag  = flag.Duration("steptimeout", 3*time.Minute, "time after which a step counts as hung")
	traceFlag    = flag.Bool("trace", false, "print every step with its duration, and the servers' logs")
)

// childEnv marks the process that runs one story.
const childEnv = "STRAKE_MODEL_CHILD"

func TestMain(m *testing.M) {
	if os.Getenv(childEnv) != "" {
		childMain()
	}
	os.Exit(m.Run())
}

// TestSeeds generates stories.
func TestSeeds(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
	seeds := []int{1, 2, 4, 8, 16} // every kind of store, and every operation of the tours: see storeOf and tourOf
	if *seedsFlag != "" {
		var from, to int
		if n, _ := fmt.Sscan(*seedsFlag, &from, &to); n == 0 {
			t.Fatalf("-seeds %q: want a number, or two", *seedsFlag)
		}
		seeds = nil
		for seed := from; seed <= max(from, to); seed++ {
			seeds = append(seeds, seed)
		}
	}
	bin := programPath(t)
	if strings.Contains(*featuresFlag, faults) {
		bin = programPath(t, "wrongclock")
	}
	for _, seed := range seeds {
		r := request{Program: bin, Seed: seed, Steps: *stepsFlag, Store: *storeFlag, Features: *featuresFlag, Doors: *doorsFlag}
		kind := storeOf(seed)
		if harness.InGroup() {
			kind = cluster
		}
		runSeed(t, fmt.Sprint(seed), r, slices.DeleteFunc(tourOf(seed, kind), leftOut))
		if hasScene(seed) && r.Features+r.Doors == "" && !harness.InGroup() {
			r.Features = sharing
			runSeed(t, fmt.Sprint(sharing, "-", seed), r, sceneTour)
		}
	}
}

// runSeed runs a generated story as a subtest. Without flags, it must have every operation of its tour.
func runSeed(t *testing.T, name string, r request, tour []string) {
	t.Run(name, func(t *testing.T) {
		t.Parallel() // stories share nothing, and mostly wait
		took := check(t, r)
		if t.Failed() || *seedsFlag+*storeFlag+*featuresFlag+*doorsFlag != "" {
			return
		}
		for _, name := range tour {
			if !slices.ContainsFunc(took, func(s step) bool { return s.op == name }) {
				t.Errorf("the story no longer covers %s:\n%s", name, took)
			}
		}
	})
}

// TestStories replays stories that once failed.
func TestStories(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
	files, _ := filepath.Glob("testdata/*.story")
	if harness.Nightly() {
		slow, _ := filepath.Glob("testdata/nightly/*.story")
		files = append(files, slow...)
	}
	if *storyFlag != "" {
		files = []string{*storyFlag}
	}
	bin := programPath(t)
	for _, name := range files {
		t.Run(strings.TrimSuffix(filepath.Base(name), ".story"), func(t *testing.T) {
			t.Parallel()
			text, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			want, err := parseStory(string(text))
			if err != nil {
				t.Fatal(err)
			}
			want = slices.DeleteFunc(want, func(s step) bool { return leftOut(s.op) })
			if harness.InGroup() && (want[0].name != cluster || len(want) == 1) {
				t.Skip("the story is about a single server, or the default volume")
			}
			r := request{Program: bin, Story: string(text)}
			if slices.ContainsFunc(want, func(s step) bool { return s.op == "clock-jump" }) {
				r.Program = programPath(t, "wrongclock")
			}
			if took := check(t, r); !t.Failed() && len(took) < len(want) {
				t.Errorf("steps were skipped, so the story does not test what it did; these ran:\n%s", took)
			}
		})
	}
}

// programPath is the program under test. It skips the test where stories cannot run.
func programPath(t *testing.T, tags ...string) string {
	if _, err := os.Stat("/dev/fuse"); err != nil || os.Geteuid() != 0 {
		t.Skip("needs root and FUSE")
	}
	if out, err := exec.Command("unshare", "--net", "--mount", "--pid", "--fork", "ip", "link", "add", "br0", "type", "bridge").CombinedOutput(); err != nil {
		t.Skipf("this machine does not let a test have namespaces of its own: %v %s", err, out)
	}
	bin, err := filepath.Abs(harness.Program(t, tags...))
	if err != nil {
		t.Fatal(err)
	}
	return bin
}

// request asks a child process for one story: Story, or if that is empty, that of Seed.
type request struct {
	Program   string
	S3Program string
	Root      string // an empty directory
	Volume    string // in a further group, in the place of the default one; empty: none
	Story     string
	Seed      int
	Steps     int
	Store     string
	Features  string
	Doors     string
	Timeout   time.Duration // of a step
	Trace     bool
}

// outcome is the answer of the child process.
type outcome struct {
	Story   string // the steps that were not skipped, up to the one that failed
	Check   string // which check failed; empty: none
	Message string
	Logs    string
}

// check runs a story and returns its steps. If it fails, it shrinks and reports it.
func check(t *testing.T, r request) story {
	r.S3Program, r.Timeout, r.Trace = servers.Find(t, "versitygw"), *timeoutFlag, *traceFlag
	first := runChild(t, r)
	st, err := parseStory(first.Story)
	if err != nil {
		t.Fatalf("%v: %s", err, first.Message)
	}
	if first.Check == "" {
		return st
	}
	last, end := first, time.Now().Add(*shrinkFlag)
	short := shrink(st, func(st story) story {
		if time.Now().After(end) {
			return nil
		}
		o := runChild(t, request{Program: r.Program, S3Program: r.S3Program, Story: st.String(), Timeout: r.Timeout})
		if o.Check != first.Check {
			return nil
		}
		last = o
		st, _ = parseStory(o.Story)
		return st
	})
	t.Errorf("%s: %s\n\nstory (%d of %d steps); save it, and replay it with -run TestStories -story FILE:\n\n%s\n%s",
		last.Check, last.Message, len(short), len(st), short, last.Logs)
	return st
}

// runChild runs a story in namespaces of its own, whose end takes all processes and mounts along.
func runChild(t *testing.T, r request) (o outcome) {
	var err error
	if r.Root, err = os.MkdirTemp("", "model"); err != nil { // t.TempDir is too long for the path of a socket
		t.Fatal(err)
	}
	defer os.Remove(r.Root)
	defer os.RemoveAll(spoolsOf(r.Root))
	if harness.InGroup() {
		r.Store, r.Volume = cluster, harness.GroupVolume
	}
	in, err := json.Marshal(r)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("/proc/self/exe")
	cmd.Env = []string{childEnv + "=1", "PATH=" + os.Getenv("PATH"), "HOME=" + r.Root, "GOGC=400", "GODEBUG=madvdontneed=0", "GORACE=" + os.Getenv("GORACE"),
		"AWS_EC2_METADATA_DISABLED=true", "AWS_ACCESS_KEY_ID=" + bucketKey, "AWS_SECRET_ACCESS_KEY=" + bucketKey}
	cmd.Stdin, cmd.Stderr = bytes.NewReader(in), os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS | syscall.CLONE_NEWPID, Pdeathsig: syscall.SIGKILL}
	out, err := cmd.Output()
	if err == nil {
		err = json.Unmarshal(out, &o)
	}
	if err != nil {
		t.Fatalf("the process of the story: %v\n%s", err, out)
	}
	return o
}
