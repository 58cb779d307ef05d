//go:build linux

package closedfiles

import (
	"flag"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/strakefs/strake/test/harness"
)

var (
	seed    = flag.Uint64("seed", 0, "draws the files, the moments and the lengths of faults (default: 1, or at night the day's number)")
	rounds  = flag.Int("rounds", 2, "how often each fault of the matrix strikes, in turns after the programs and during them")
	only    = flag.String("mounts", "", "kinds of mounts, separated by commas: own, mount, nospool, connect, member, docker (default: all)")
	arrival = flag.Duration("arrival", harness.Timeout, "how long files may take to arrive after a fault")
)

func TestMain(m *testing.M) {
	flag.Parse()
	if *seed == 0 {
		*seed = uint64(harness.Size(1, int(time.Now().Unix()/86400)))
	}
	syscall.Umask(0o022)
	os.Exit(m.Run())
}

// TestLateClients is the short form for CI: every program on every mount of one server, which crashes while they are cut off.
func TestLateClients(t *testing.T) {
	strake := harness.Program(t)
	s := scenario{layout: layout{1, strake, strake, allKinds}, fault: faultsNamed("cut-kill")[0], timings: []timing{either}, everything: true}
	s.run(t)
}

// TestMatrix runs every fault, on one server and on a cluster.
func TestMatrix(t *testing.T) {
	harness.NightlyOnly(t)
	strake := harness.Program(t)
	runFaults(t, "server", layout{1, strake, strake, allKinds}, faults)
	runFaults(t, "cluster", layout{3, strake, strake, allKinds}, faults)
}

// TestOtherVersion mixes this version with the older one in $STRAKE_OTHER_BIN. An old mount meets only the faults that it
// survived with its own server.
func TestOtherVersion(t *testing.T) {
	old := os.Getenv("STRAKE_OTHER_BIN")
	if old == "" {
		t.Skip("tools/upgrade --mounts runs this with an older version")
	}
	strake := harness.Program(t)
	runFaults(t, "old-mounts", layout{1, strake, old, []mountKind{remoteMount, laptopMount, dockerMount}}, faultsNamed("look", "cut-5s", "stop", "kill"))
	runFaults(t, "old-server", layout{1, old, strake, []mountKind{remoteMount, noSpoolMount, laptopMount, dockerMount}},
		faultsNamed("look", "kill", "kill-cut", "cut-look", "cut-crash"))
}

// runFaults gives each fault a site of its own, so that they can wait side by side.
func runFaults(t *testing.T, prefix string, l layout, faults []fault) {
	var timings []timing
	for i := range *rounds {
		timings = append(timings, []timing{after, during}[i%2])
	}
	for _, f := range faults {
		if f.cluster && l.nodes == 1 || f.bucket == bucketStore && l.nodes > 1 {
			continue
		}
		t.Run(prefix+"-"+f.name, func(t *testing.T) {
			t.Parallel()
			scenario{layout: l, fault: f, timings: timings}.run(t)
		})
	}
}

// scenario is a site that meets one fault once for each of timings.
type scenario struct {
	layout
	fault      fault
	timings    []timing
	everything bool // see newRound
}

func (c scenario) run(t *testing.T) {
	harness.Slow(t)
	harness.FUSE(t)
	for _, tool := range []string{"rsync", "vim", "tc"} {
		harness.Tool(t, tool)
	}
	if *only != "" {
		c.kinds = slices.DeleteFunc(slices.Clone(c.kinds), func(k mountKind) bool { return !slices.Contains(strings.Split(*only, ","), string(k)) })
	}
	t.Logf("-seed %d", *seed)
	rng := rand.New(rand.NewPCG(*seed, uint64(crc32.ChecksumIEEE([]byte(t.Name())))))
	s := newSite(t, c.layout, c.fault.bucket)
	for _, m := range s.clients() {
		if rng.IntN(2) == 0 {
			m.limitUpload()
		}
	}
	var jobs []*job
	for i, when := range c.timings {
		jobs = append(jobs, c.runRound(s, fmt.Sprint(i+1, "-", when), when, rng)...)
		if t.Failed() {
			return
		}
	}
	s.finish(jobs)
}

func (c scenario) runRound(s *site, name string, when timing, rng *rand.Rand) []*job {
	defer s.watchdog(15*time.Minute, "the round has not ended").Stop()
	r := s.newRound(name, rng, c.everything)
	r.startPrograms(when)
	c.fault.strike(r)
	r.heal()
	r.awaitPrograms()
	r.verify()
	for _, j := range r.jobs {
		if c.fault.harmless && j.err != nil {
			s.t.Errorf("%s failed: %v\n%s", j.dir, j.err, &j.stderr)
		}
	}
	return r.jobs
}

// finish unmounts the clients and checks all files again, since a late replay must not undo or duplicate what has arrived.
func (s *site) finish(jobs []*job) {
	defer s.watchdog(harness.Timeout, "the clients have not unmounted").Stop()
	for _, m := range s.clients() {
		mayReportLoss := slices.ContainsFunc(jobs, func(j *job) bool { return j.mount == m && (j.err != nil || j.crashed) })
		if err := m.unmount(); err != nil && mayReportLoss {
			s.t.Log(err)
		} else if err != nil {
			s.t.Errorf("all files have arrived, but: %v", err)
		}
	}
	if err := forAll(jobs, func(j *job) error { return j.await(s.observer, 0) }); err != nil {
		s.t.Errorf("after the unmount: %v", err)
	}
}
