package datadir

import (
	"math/rand/v2"
	"path/filepath"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// After a crash at any call of a commit, the next start finds the old state or the new one, and the old metadata is kept.
func TestCommitMetaSurvivesCrashes(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	random := rand.New(rand.NewPCG(1, 2))
	for _, votes := range []bool{false, true} {
		disk := osfstest.NewMem(osfstest.MemOptions{})
		watched := osfstest.NewFault(disk, func(osfstest.Call) osfstest.Outcome { return osfstest.Outcome{} })
		l := Layout{Path: "/data", fs: watched}
		old, scratch := []string{l.Meta() + "/old"}, []string{l.StagedMeta() + "/new"}
		if votes {
			old, scratch = []string{l.Raft() + "/old", l.Voter()}, append(scratch, l.VoterMeta()+"/old")
		}
		for _, path := range append(scratch, old...) {
			must(osfs.MkdirSynced(disk, filepath.Dir(path), 0o700))
			must(osfs.ReplaceFile(l.FS(), path, []byte("{}"), 0o600))
		}
		var images []*osfstest.Mem
		watched.SetRule(func(osfstest.Call) osfstest.Outcome {
			images = append(images, disk.CrashClone(random, osfstest.CrashKeep), disk.CrashClone(random, osfstest.CrashRandom))
			return osfstest.Outcome{}
		})
		kept := l.ReplacedMeta(disk, time.Now())
		must(l.CommitMeta(l.FS(), kept))

		images = append(images, disk.CrashClone(random, osfstest.CrashLose))
		for i, image := range images {
			l.fs = image
			must(l.FinishCommit(l.FS()))
			has := func(path string) bool { return osfs.Exists(l.FS(), path) }
			before := has(old[0]) && has(l.Voter()) == votes && !has(l.Meta()+"/new")
			after := has(l.Meta()+"/new") && has(kept+"/old") && !has(old[0]) && !has(l.Voter())
			if returned := i == len(images)-1; !after && (!before || returned) {
				names, _ := image.ReadDir(l.Path)
				t.Fatalf("voter: %v; crash %d of %d leaves %v", votes, i, len(images), names)
			}
		}
	}
}
