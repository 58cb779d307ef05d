package chaos

import (
	"bytes"
	"cmp"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"testing"
	"testing/cryptotest"
	"testing/synctest"

	"github.com/strakefs/strake/test/harness"
)

var (
	flagSeeds     = flag.String("seeds", "1 3", "the first and last seed of TestSeeds and TestBackupSeeds")
	flagSteps     = flag.Int("steps", 0, "the length of generated scripts; 0: the usual one")
	flagScripts   = flag.String("scripts", "testdata/*.chaos", "the scripts of TestScripts")
	flagSchedules = flag.Uint64("schedules", 1, "how often to run each script, with other IDs and orders of goroutines")
	flagShrink    = flag.Bool("shrink", false, "shrink failing scripts")
	flagLog       = flag.Bool("log", false, "print the log of each run")
	flagOut       = flag.String("out", "", "a directory for the script and log of each failure")
)

// canSimulate is set by mutex_test.go.
var canSimulate bool

// TestQuick runs the checked-in scripts and a few seeds, in the binary that tools/chaos links.
func TestQuick(t *testing.T) {
	harness.Slow(t)
	if out, err := exec.CommandContext(t.Context(), "../../tools/chaos", "quick").CombinedOutput(); err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}
}

func TestSeeds(t *testing.T) { checkSeeds(t, "", generate, 80) }

func TestBackupSeeds(t *testing.T) { checkSeeds(t, "backup-", generateBackup, 10) }

func checkSeeds(t *testing.T, prefix string, generate func(seed uint64, steps int) script, steps int) {
	var first, last uint64
	if _, err := fmt.Sscan(*flagSeeds, &first, &last); err != nil {
		t.Fatalf("-seeds: %v", err)
	}
	for seed := first; seed <= last; seed++ {
		t.Run(fmt.Sprint(prefix, seed), func(t *testing.T) { check(t, generate(seed, cmp.Or(*flagSteps, steps))) })
	}
}

func TestScripts(t *testing.T) {
	files, err := filepath.Glob(*flagScripts)
	if len(files) == 0 {
		t.Fatalf("no script matches %s (%v)", *flagScripts, err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".chaos"), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			s, err := parseScript(string(text))
			if err != nil {
				t.Fatal(err)
			}
			check(t, s)
		})
	}
}

func check(t *testing.T, s script) {
	if !canSimulate {
		t.Skip("tools/chaos runs this")
	}
	log, f := firstFailure(t, s)
	if f == nil {
		return
	}
	if *flagShrink {
		s = shrink(s, func(shorter script) bool {
			otherLog, other := firstFailure(t, shorter)
			if other == nil || other.op != f.op {
				return false
			}
			log, f = otherLog, other
			return true
		})
		t.Logf("shrunk to:\n%v", s)
	}
	t.Error(f)
	if *flagOut == "" {
		return
	}
	for suffix, text := range map[string]string{".chaos": s.String(), ".log": log + f.Error() + "\n"} {
		if err := os.WriteFile(filepath.Join(*flagOut, path.Base(t.Name())+suffix), []byte(text), 0o600); err != nil {
			t.Error(err)
		}
	}
}

// firstFailure runs a script under each schedule until it fails.
func firstFailure(t *testing.T, s script) (log string, f *failure) {
	for schedule := uint64(0); schedule < *flagSchedules && f == nil; schedule++ {
		var out bytes.Buffer
		w := io.Writer(&out)
		if *flagLog { // at once, for a run that hangs
			w = io.MultiWriter(w, os.Stdout)
		}
		cryptotest.SetGlobalRandom(t, schedule<<32+uint64(s.store.number("seed")))
		synctest.Test(t, func(t *testing.T) { f = run(t.Context(), s, schedule, w) })
		log = out.String()
	}
	return log, f
}
