// Runner runs the tests of many packages side by side, and reports the slowest. tools/test calls it:
//
//	runner [-short] [-fuzz] [-e2e REGEXP] [-pin] [-logs DIR] PACKAGE...
//
// It differs from go test in three ways. It links each test binary once, for the tests, the fuzz targets and later
// runs. It gives each end-to-end test a process and a mount namespace of its own, so that tests which mostly wait can
// overlap without sharing a umask, open files or mounts. And it starts further tests only while a processor has time
// for them. It never reuses a result.
//
// It owns the order of tests and the report. It must not know what any test does.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"time"
)

// options are the command line.
type options struct {
	short    bool
	fuzz     bool
	e2e      *regexp.Regexp // import paths of the end-to-end packages; nil: none
	pin      bool
	cache    string // directory for test binaries
	maxJobs  int
	timeout  time.Duration
	logs     string
	packages []string
}

func main() {
	var o options
	flag.BoolVar(&o.short, "short", false, "run the fast tier, as go test -short")
	flag.BoolVar(&o.fuzz, "fuzz", false, "also run each fuzz target on 500 inputs, the same ones every time")
	flag.Func("e2e", "run each test of the packages that match this `regexp` in a process of its own", func(s string) (err error) {
		o.e2e, err = regexp.Compile(s)
		return err
	})
	flag.BoolVar(&o.pin, "pin", false, "keep each end-to-end test, with its servers, on one processor")
	flag.IntVar(&o.maxJobs, "jobs", 5*runtime.GOMAXPROCS(0), "most processes at a time; more than one for each core start only while cores are idle")
	flag.DurationVar(&o.timeout, "timeout", 30*time.Minute, "limit for each process")
	flag.StringVar(&o.logs, "logs", "", "keep the verbose output of each process, and all times, in this `directory`")
	flag.Parse()
	o.packages = flag.Args()
	cache, err := os.UserCacheDir()
	if err != nil {
		cache = os.TempDir()
	}
	o.cache = filepath.Join(cache, "strake-tests")

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	r := newReport(os.Stdout, o.logs)
	err = run(ctx, o, r)
	if err != nil {
		fmt.Println("runner:", err)
	}
	if ok := r.summarize(); !ok || err != nil {
		os.Exit(1)
	}
}

// run starts the jobs of each package as soon as it is linked, in the order of the command line. The error is about
// building or running; failed tests are in the report.
func run(ctx context.Context, o options, r *report) error {
	dir, err := os.MkdirTemp("", "runner")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }() // it is temporary

	wrapper := mountNamespace()
	q, stop := newQueue(max(1, o.maxJobs))
	defer stop()
	var packages sync.WaitGroup
	err = linker{dir, o.cache, r.buildOutput}.link(ctx, o.packages, func(b binary) error {
		jobs, err := plan(ctx, b, o)
		var done []<-chan struct{}
		for _, j := range jobs {
			done = append(done, q.add(func(cpu cpuID) {
				if ctx.Err() == nil {
					r.add(j.run(ctx, slices.Concat(wrapper, j.pinTo(cpu))))
				}
			}))
		}
		packages.Go(func() {
			for _, d := range done {
				<-d
			}
			if ctx.Err() == nil {
				r.endPackage(b.importPath)
			}
		})
		return err
	})
	packages.Wait()
	return err
}
