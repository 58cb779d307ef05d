package agent

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store/datadir"
)

// A voter that stepped aside may be the only one left that can lead. Its backoff must end in time, whatever happens to
// its wall clock.
func TestBackoffIgnoresTheWallClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := &replica{node: &datadir.Node{Clock: clock.Real}, clock: leader.NewClock(clock.Real)}
		if !v.mayLead() {
			t.Error("a new voter may not lead")
		}
		v.backedOff.Store(new(time.Now()))
		v.node.Clock = clocktest.NewSkewed(-time.Hour)
		if time.Sleep(leadBackoff - time.Second); v.mayLead() {
			t.Error("it may lead during its backoff")
		}
		if time.Sleep(time.Second); !v.mayLead() {
			t.Error("it may not lead after its backoff")
		}
	})
}

// A leader whose disk stays full steps aside only once, or voters with full disks would take turns
// for ever. One whose disk had room again steps aside again.
func TestStepAsideOnceForEachFilling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := &replica{node: &datadir.Node{Log: slog.New(slog.DiscardHandler)}}
		for term, c := range []struct{ hadRoom, want bool }{{true, true}, {false, false}, {true, true}} {
			time.Sleep(time.Minute)
			begun := time.Now()
			if got := v.stepAside(syscall.ENOSPC, begun, c.hadRoom); got != c.want {
				t.Errorf("term %d: it steps aside: %v", term, got)
			}
			if time.Sleep(handoverTime); v.stepAside(syscall.ENOSPC, begun, c.hadRoom) {
				t.Errorf("term %d: it accepts writes although nobody took over", term)
			}
		}
	})
}

// statFails is a file system on which Stat of one path returns an I/O error.
type statFails struct {
	osfs.FS
	path string
}

func (s statFails) Stat(name string) (fs.FileInfo, error) {
	if name == s.path {
		return nil, syscall.EIO
	}
	return s.FS.Stat(name)
}

// A log that must be moved aside may have changes that exist nowhere else. An I/O error must not get it deleted.
func TestSettingAsideSurvivesAFailedStat(t *testing.T) {
	dir := datadir.Layout{Path: t.TempDir()}
	if err := errors.Join(os.MkdirAll(dir.Raft(), 0o700), os.MkdirAll(dir.Cluster(), 0o700)); err != nil {
		t.Fatal(err)
	}
	n := &datadir.Node{Dir: dir, FS: statFails{dir.FS(), dir.Raft()}, KeyAgent: new(datadir.KeyAgent)}
	if err := forgetMetadata(n, true); err == nil {
		t.Error("the I/O error was not reported")
	}
	n.FS = dir.FS()
	if err := forgetMetadata(n, true); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(dir.Path, "before", filepath.Base(dir.Raft()))); err != nil {
		t.Errorf("the log was not kept: %v", err)
	}
}

// Each retirement keeps its log and its keyring together, even if it is interrupted between them.
func TestSecondRetirementKeepsTheFirst(t *testing.T) {
	dir := datadir.Layout{Path: t.TempDir()}
	n := &datadir.Node{Dir: dir, Clock: clock.Real, KeyAgent: new(datadir.KeyAgent)}
	for _, era := range []string{"first", "second"} {
		err := errors.Join(os.MkdirAll(filepath.Join(dir.Raft(), era), 0o700), os.MkdirAll(dir.Cluster(), 0o700),
			os.WriteFile(dir.Keyring(), []byte(era), 0o600))
		if err != nil {
			t.Fatal(err)
		}
		n.FS = statFails{dir.FS(), dir.Meta()}
		if forgetMetadata(n, true) == nil {
			t.Fatal("the retirement was not interrupted")
		}
		n.FS = dir.FS()
		if err := forgetMetadata(n, true); err != nil {
			t.Fatal(err)
		}
	}
	for era, pattern := range map[string]string{"first": "before-*", "second": "before"} {
		found, _ := filepath.Glob(filepath.Join(dir.Path, pattern))
		if len(found) != 1 {
			t.Fatalf("%s matches %q, want one directory", pattern, found)
		}
		kept := datadir.Layout{Path: found[0]}
		keys, _ := os.ReadFile(kept.Keyring())
		if _, err := os.Stat(filepath.Join(kept.Raft(), era)); err != nil || string(keys) != era {
			t.Errorf("%s retirement: keyring %q, log: %v", era, keys, err)
		}
	}
}

// A machine that rejoins under a new number must not vote with its former replicas.
func TestGroupsAreSetAsideDespiteAFailedStat(t *testing.T) {
	dir := datadir.Layout{Path: t.TempDir()}
	n := &datadir.Node{Dir: dir, FS: statFails{dir.FS(), dir.Groups()}, Clock: clock.Real}
	if err := errors.Join(os.MkdirAll(dir.Groups(), 0o700), setGroupsAside(n)); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(dir.Groups()); err == nil {
		t.Error("the former groups are still in place")
	}
}
