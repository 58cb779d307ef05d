package guards

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// guard is a condition that keeps data from being deleted.
type guard struct {
	name string
	// code occurs once in its file. Within it, « and » enclose the condition.
	code string
	off  bool   // the value of the condition that removes the guard
	test string // must then fail; see testsOf
}

const backend = "../../internal/backend"

var guards = map[string][]guard{
	"blob/delete.go": {
		{"part is listed", "return «p.IsRecordedIn(&seg)»", false, "TestDeleterNeedsProof"},
		{"tombstone", "if «!dead» {", false, "TestDeleterNeedsProof"},
		{"proof is durable", "if «why == DeadUnsynced» {", true, "TestDeleterNeedsProof"},
		{"others need it", "«d.OthersNeed(ctx, p)»", false, "TestDeleterNeedsProof"},
		{"own id", "«!own» {", false, "TestDeleterNeedsProof"},
		{"abandoned but recorded", "case «err == nil»:\n", false, "TestDeleterNeedsProof"},
	},
	"blob/upkeep/collect.go": {
		{"delay", "«gc.o.Ages().Since(s.Condemned) >= gc.o.DeleteDelay»", true, "TestGCGivesBackEverything"},
		{"superseded", "err != nil || «!superseded» {", false, "TestOldSegmentStaysUntilSuperseded"},
		{"unreadable but referenced", "referrers[s.ID]; «ok»", false, "TestUnreadableIsKept"},
		{"other history", "return «gc.o.MustKeep(s)»", false, "TestOtherHistoryKeepsDeadSegments"},
		{"lagging copy", "«gc.lag.holdsDropped(ctx, s.ID, p.Drive)»", false, "TestLaggingCopyKeepsItsSegments"},
	},
	"blob/upkeep/collectpoint.go": {
		{"complete point", "c.Readable() && «gc.points.needs(c.Tier, meta.Seq(gc.lag.deathOf(s.ID)))»", false, "TestVolumeGoesBackAsAWhole"},
		{"next complete point", "if «!urgent» && slices", false, "TestRewrittenFileDoesNotStopThePoint"},
	},
	"blob/upkeep/copies.go": {
		{"moved part is read back", "if err == nil && «deletesOld» {", false, "TestMoveReadsBackFirst"},
		{"rebuild deletes nothing", "case err == nil && «deletesOld»:", true, "TestRebuildDeletesNothing"},
	},
	"blob/upkeep/redundancy.go": {
		{"rewrite is read back", "if «need.readBack» {", false, "TestCompactionReadsBackFirst"},
	},
	"blob/upkeep/stray.go": {
		{"young stray", "«!s.strayOldEnough(p, s.request.SkipDelay)»", false, "TestStrays"},
		{"stray's segment is whole", "proveStrayUnneeded(ctx, p, &seg); «err != nil»", false, "TestStraysAreKept"},
	},
	"blob/upkeep/orphan.go": {
		{"tombstone is confirmed", "«len(s.unlisted) > 0»", false, "TestTombstoneWaitsForEveryDrive"},
	},
	"blob/upkeep/orphanfate.go": {
		{"in flight", "«s.o.Clock.Now().Sub(issued) < orphanDelay»", false, "TestOrphans"},
		{"unknown is not dead", "case «o.dead» && !takenOver", true, "TestUnknownSegmentIsQuarantined"},
		{"seen before its release", "ended := «!o.discovered»", true, "TestReleaseSparesWhatItDiscovers"},
		{"dead here, live elsewhere", "«!takenOver»:\n", true, "TestTakeOverRevivesDeadSegments"},
		{"another store's is seen before its release", "ReleaseForeign && «!o.discovered»", true, "TestReleaseSparesUnreadableDiscoveries"},
		{"damaged is seen before its release", "«!o.discovered» && action.releases()", true, "TestReleaseSparesUnreadableDiscoveries"},
		{"intact copy elsewhere", "o.quarantined && «len(s.unlisted) > 0»", false, "TestDamagedOrphanWaitsForEveryDrive"},
		{"young by its id", "«!at.After(cutoff)»", true, "TestYoungOrphanOnASlowDrive"},
		{"young on its drive", "«p.Blob.Created.After(cutoff)»", false, "TestYoungOrphanOfASlowClock"},
		{"files lack its chunks", "case «c.IsNeeded()»", false, "TestLackedChunksAreAdopted"},
		{"their drive may return", "«c.AwaitsDrive()»", false, "TestOrphanWaitsForTheOtherCopyOfItsChunks"},
		{"adopted in part", "wasDead || «left == 0»", true, "TestRollbackQuarantinesNewerContent"},
		{"disk image", "case «s.fromImage[restart.Number]»", false, "TestDiskImageIsToldFromCrash"},
		{"another store's", "if «o.isForeign(why)»", false, "TestForeignSegmentsStay"},
		{"another store's shard", "case «inherited»", false, "TestSingleShardsStay"},
		{"more shards elsewhere", "«len(s.unlisted) == 0»", true, "TestOrphanShardsAreKept"},
		{"salvage first", "if «!q.Salvaged»", false, "TestUnreadableUnknownSegmentIsSalvaged"},
		{"unreadable orphan is referenced", "referrers[parts.ID()]; «ok»", false, "TestUnreadableIsKept"},
	},
	"blob/upkeep/quarantine.go": {
		{"30 days", "«s.o.Ages().Since(quarantineStart(q, s.timeline.Hold)) >= QuarantineTime»", true, "TestUnknownSegmentIsQuarantined"},
		{"newer files stay", "«q.Cause != meta.CauseNewer»", true, "TestInterruptedAdoptionIsCompleted"},
		{"undo hold", "«!t.Hold.Covers(s.ID)»", true, "TestUndoHold"},
		{"only crashes give way", "if «q.Cause == meta.CauseCrash»", true, "TestRepeatedCrashesDoNotFillADrive"},
		{"space is short", "«n > c.Avail»", true, "TestRepeatedCrashesDoNotFillADrive"},
		{"latest crash", "«l.quarantine.Restart == latest»", false, "TestRepeatedCrashesDoNotFillADrive"},
	},
	"kv/bucket/garbage.go": {
		{"replaced history stays", "if «s.chain.keepCurrent» {", false, "TestReplacedHistoryStays"},
		{"its tables stay", "case «t.ref.epoch <= keptEpoch»:", false, "TestReplacedHistoryStays"},
	},
	"checkpoint/abandoned.go": {
		{"pinned history stays", "if «!j.s.pinExpired(pin)» {", false, "TestAbandonedEpochIsKeptForItsTime"},
		{"unwritten pin counts", "if «s.o.UnwrittenPins == nil» {", true, "TestAbandonedEpochIsKeptForItsTime"},
	},
	"meta/segment.go": {
		{"no tombstone in quarantine", "if «!quarantined»", true, "TestDeleterNeedsProof"},
	},
}

// testsOf returns the package that tests the guards of a file.
func testsOf(file string) string {
	if file == "blob/upkeep/collectpoint.go" { // its tests recover a whole store
		return "../../test/crash"
	}
	if dir := filepath.Dir(file); dir != "blob" && dir != "meta" {
		return dir
	}
	return "blob/upkeep"
}

// switchSource lets one test binary serve for all guards.
const switchSource = `package %s

import "os"

func guarded(name string, value, off bool) bool {
	if os.Getenv("GUARD_OFF") == name {
		return off
	}
	return value
}
`

// instrumented returns the sources with switches, by absolute path.
func instrumented(t *testing.T, guards map[string][]guard) map[string]string {
	sources := map[string]string{}
	for file, list := range guards {
		path, err := filepath.Abs(filepath.Join(backend, file))
		must(t, err)
		data, err := os.ReadFile(path)
		must(t, err)
		text := string(data)
		for _, g := range list {
			plain := strings.NewReplacer("«", "", "»", "").Replace(g.code)
			if n := strings.Count(text, plain); n != 1 {
				t.Errorf("%s has %q %d times: update the guard %q", file, plain, n, g.name)
			}
			switched := strings.NewReplacer("«", fmt.Sprintf("guarded(%q, ", g.name), "»", fmt.Sprintf(", %v)", g.off)).Replace(g.code)
			text = strings.Replace(text, plain, switched, 1)
		}
		dir := filepath.Dir(path)
		sources[path], sources[filepath.Join(dir, "guardswitch.go")] = text, fmt.Sprintf(switchSource, filepath.Base(dir))
	}
	return sources
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestListIsCurrent(t *testing.T) {
	instrumented(t, guards)
	instrumented(t, pointGuards)
}

// writeOverlay returns a file for the flag -overlay, which gives these guards their switches.
func writeOverlay(t *testing.T, guards map[string][]guard) string {
	temp := t.TempDir()
	overlay := struct{ Replace map[string]string }{map[string]string{}}
	for path, text := range instrumented(t, guards) {
		overlay.Replace[path] = filepath.Join(temp, fmt.Sprint(len(overlay.Replace), ".go"))
		must(t, os.WriteFile(overlay.Replace[path], []byte(text), 0o600))
	}
	data, err := json.Marshal(overlay)
	must(t, err)
	overlayFile := filepath.Join(temp, "overlay.json")
	must(t, os.WriteFile(overlayFile, data, 0o600))
	return overlayFile
}

func TestEachGuardHasATest(t *testing.T) {
	harness.NightlyOnly(t)
	temp, overlayFile := t.TempDir(), writeOverlay(t, guards)
	run := func(binary, test, off string) string {
		cmd := exec.Command(binary, "-test.v", "-test.timeout", "2m", "-test.run", "^"+test+"$")
		cmd.Env = append(os.Environ(), "GUARD_OFF="+off)
		out, _ := cmd.CombinedOutput() // the verdict is in the output
		return string(out)
	}
	for file, list := range guards {
		binary := filepath.Join(temp, filepath.Base(testsOf(file))+".test")
		if out, err := exec.Command("go", "test", "-c", "-vet=off", "-overlay", overlayFile, "-o", binary, backend+"/"+testsOf(file)).CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		for _, g := range list {
			if out := run(binary, g.test, ""); !strings.Contains(out, "--- PASS: "+g.test+" ") {
				t.Errorf("%s does not pass with all guards:\n%s", g.test, out)
			}
			if !strings.Contains(run(binary, g.test, g.name), "--- FAIL: "+g.test+" ") {
				t.Errorf("%s does not fail without the guard %q", g.test, g.name)
			}
		}
	}
}
