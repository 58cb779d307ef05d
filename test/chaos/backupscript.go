package chaos

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// layouts has the copies that 'strake setup' offers: hot is for disks, warm for a NAS, and cold for a bucket. It leaves out
// only a lone drive, which leaves no copy to recover from.
var layouts = []string{
	"hot:1,cold:1", "hot:2", "hot:1:evictable,cold:1", "hot:1,warm:1", "hot:2,cold:1", "hot:1:evictable,warm:1,cold:1",
	"hot:2+1,cold:1", "hot:1,warm:1,cold:1", "hot:2+1", "hot:1:evictable,warm:1:evictable,cold:1", "hot:2,warm:1",
	"hot:1:evictable,warm:1", "hot:4+1,warm:1", "warm:1,cold:1", "warm:1:evictable,cold:1", "cold:1", "warm:1",
}

func hasBucket(copies string) bool { return strings.Contains(copies, "cold") }

// A backupOperation is a kind of step in the script of a backupSim. Clients work during each; the arguments seconds and
// clients say for how long, and which.
type backupOperation struct {
	name   string
	weight int
	// killable says that the server may be killed during the step.
	killable bool
	run      func(*backupSim) error
	draw     func(*rand.Rand) args // nil: it has no arguments of its own
}

func backupOperationNamed(name string) (backupOperation, bool) {
	list := backupOperations()
	if i := slices.IndexFunc(list, func(o backupOperation) bool { return o.name == name }); i >= 0 {
		return list[i], true
	}
	return backupOperation{}, false
}

// backupOperations is the vocabulary of those scripts.
func backupOperations() []backupOperation {
	type b = backupSim
	anyOf := func(key string, values ...string) func(*rand.Rand) args {
		return func(r *rand.Rand) args { return args{key: pick(r, values...)} }
	}
	tier := anyOf("drive", fsapi.Tiers()...)
	return []backupOperation{
		{"work", 6, true, func(*b) error { return nil }, nil},
		{"snapshot", 3, false, (*b).snapshot, anyOf("name", "a", "b")},
		{"flush", 2, false, (*b).flushCopies, nil},
		{"line", 2, true, (*b).setLine, anyOf("rate", "2048", "4096", "8192", "65536")},
		{"outage", 2, false, (*b).outage, anyOf("drive", "warm", "cold")},
		{"restart", 2, false, (*b).restartServer, nil},
		{"gc", 6, true, (*b).collect, anyOf("kind", "now", "now", "delayed")},
		{"job", 5, true, (*b).runJob, anyOf("kind", upkeep.JobCompact, upkeep.JobDefrag, upkeep.JobDefrag, upkeep.JobOrphans, upkeep.JobRebalance)},
		{"pack", 2, true, (*b).pack, nil},
		{"evict", 3, true, (*b).evictAll, nil},
		{"checkpoint", 2, true, (*b).newCheckpoint, nil},
		{"prune-keys", 3, true, (*b).pruneKeys, nil},
		{"relayout", 3, false, (*b).relayout, anyOf("copies", layouts...)},
		{"replace-drive", 2, false, (*b).replaceFirstDrive, tier},
		{"replace-in-outage", 0, false, (*b).replaceInOutage, nil},
		{"remove-drive", 2, false, (*b).removeFirstDrive, tier},
	}
}

// generateBackup returns the script of a seed. Consecutive seeds go through the layouts. A quarter of those with a
// bucket have ack=remote, and another quarter have it in one folder.
func generateBackup(seed uint64, steps int) script {
	r := newRand(seed)
	s := script{store: args{
		"kind": "backup", "seed": fmt.Sprint(seed), "copies": layouts[(seed-1)%uint64(len(layouts))],
		"cipher": pick(r, fsapi.CipherNone, fsapi.CipherAES256GCM, fsapi.CipherAES256GCM, fsapi.CipherXChaCha20).String(),
	}}
	if ack := map[uint64]string{1: ackInFolder, 3: "remote"}[seed%4]; ack != "" && hasBucket(s.store["copies"]) {
		s.store["ack"] = ack
	}
	var weighted []backupOperation
	for _, o := range backupOperations() {
		weighted = append(weighted, slices.Repeat([]backupOperation{o}, o.weight)...)
	}
	for i := range steps {
		o, a := pick(r, weighted...), args{}
		flushes := i == 1 && r.IntN(4) > 0 // so that most stores have something to lose
		if flushes {
			o, _ = backupOperationNamed("flush")
		}
		if o.draw != nil {
			a = o.draw(r)
		}
		a["seed"], a["seconds"] = strconv.Itoa(r.IntN(1_000_000)), strconv.Itoa(5+r.IntN(pick(r, 30, 60, 120)))
		a["clients"] = pick(r, "all", "all", "all", "all", "new", "db", "none")
		if i == 0 {
			a["clients"] = "all"
		}
		if o.killable && r.IntN(8) == 0 {
			a["kill"] = strconv.Itoa(1 + r.IntN(10<<r.IntN(8)))
		}
		s.steps = append(s.steps, step{o.name, a})
	}
	return s
}
