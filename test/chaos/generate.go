package chaos

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func newRand(seed uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, 4)) }

func pick[T any](r *rand.Rand, list ...T) T { return list[r.IntN(len(list))] }

// generator draws a script. It never sees a store, so a change to the product cannot change the script of a seed.
type generator struct {
	rng      *rand.Rand
	drives   []string
	policies []string
	files    int      // how many were written
	faulty   []string // drives with a fault that no step has cleared
	marks    []string
	missing  string // the drive that the last recovery left out
}

// generate returns the script of a seed. A third of the stores keep their metadata in a bucket. For half of each
// kind, the last two fifths of the steps are an operator's mistakes.
func generate(seed uint64, steps int) script {
	r := newRand(seed)
	warm := pick(r, 4, 4, 4, 4, 8, 8, 8, 16)
	g := &generator{rng: r, drives: driveNames(warm), policies: policiesFor(warm)}
	s := script{store: args{
		"seed": fmt.Sprint(seed), "engine": "pebble", "warm": strconv.Itoa(warm), "copies": pick(r, g.policies...),
		"cipher": pick(r, fsapi.CipherNone, fsapi.CipherAES256GCM, fsapi.CipherXChaCha20).String(),
	}}
	firstMistake, restore := steps, "rollback"
	if seed%3 == 0 {
		s.store["engine"], restore = "bucket", "accept-loss"
	}
	if seed%3 == 1 || seed%6 == 3 {
		firstMistake = steps * 3 / 5
	}
	var ordinary, mistakes []operation
	for _, o := range operations() {
		if o.suits(s.store) {
			ordinary = append(ordinary, slices.Repeat([]operation{o}, o.weight)...)
			mistakes = append(mistakes, slices.Repeat([]operation{o}, o.mistakeWeight)...)
		}
	}
	var planned []string // the next operations
	for i := range steps {
		from := ordinary
		if i >= firstMistake {
			from = mistakes
		}
		o := pick(r, from...)
		if i == firstMistake { // so that there is something to go back to, and something to lose
			planned = []string{"write", "pack", "mark", "write"}
			if r.IntN(2) == 0 { // no other mistake has weakened the checks yet
				planned = append(planned, restore)
			}
		}
		if len(planned) > 0 {
			o, _ = operationNamed(planned[0])
			planned = planned[1:]
		}
		if o.name == restore && r.IntN(3) > 0 {
			planned = g.lateUndo(o)
		}
		s.steps = append(s.steps, g.step(o))
	}
	return s
}

// lateUndo returns operations that endanger the undo of a restore, and then that undo. Chance alone seldom orders them so.
func (g *generator) lateUndo(restore operation) []string {
	names := []string{pick(g.rng, "write", "delete", "delete-all", "delete-all"), "gc", pick(g.rng, "swap-drive", "swap-drive", "prune-keys", "upkeep"), "gc"}
	if restore.name == "accept-loss" {
		names = append(names, "return-object")
	}
	return append(names, "undo")
}

func (g *generator) step(o operation) step {
	a := args{}
	if o.draw != nil {
		a = o.draw(g)
	}
	a["seed"] = strconv.Itoa(g.rng.IntN(1_000_000))
	if o.flags&killable != 0 && g.rng.IntN(16) == 0 {
		a["kill"] = strconv.Itoa(1 + g.rng.IntN(5<<g.rng.IntN(8)))
	}
	if o.flags&runsTool != 0 && g.rng.IntN(3) == 0 {
		a["kill"] = strconv.Itoa(1 + g.rng.IntN(1000)) // a restore of four drives makes about 750 calls
		if (o.name == "rollback" || o.name == "undo") && g.rng.IntN(2) == 0 {
			a["then"] = "start"
		}
	}
	return step{o.name, a}
}

func (g *generator) newFile() args {
	g.files++
	size := 64 + g.rng.IntN(pick(g.rng, 2000, 40_000, 300_000, 300_000))
	return args{"file": fmt.Sprint("f", g.files), "size": strconv.Itoa(size)}
}

func (g *generator) oldFile() args {
	return args{"file": fmt.Sprint("f", 1+g.rng.IntN(max(g.files, 1)))}
}

// victim names a written file, a client's directory, or the whole volume.
func (g *generator) victim() args {
	return args{"file": pick(g.rng, g.oldFile()["file"], fmt.Sprint("c", g.rng.IntN(clientCount)), "/")}
}

func (g *generator) fileAndCopies() args {
	return args{"file": g.victim()["file"], "copies": pick(g.rng, g.policies...)}
}

func (g *generator) name() args { return args{"name": pick(g.rng, "a", "b", "c")} }

func (g *generator) driveFault() args {
	name := pick(g.rng, g.drives...)
	g.faulty = append(g.faulty, name)
	return args{"drive": name, "kind": string(pick(g.rng, faultKinds...))}
}

func (g *generator) faultyDrive() args {
	if len(g.faulty) == 0 {
		return args{"drive": pick(g.rng, g.drives...)}
	}
	name := pick(g.rng, g.faulty...)
	g.faulty = slices.DeleteFunc(g.faulty, func(other string) bool { return other == name })
	return args{"drive": name}
}

func (g *generator) rot() args {
	return args{"file": g.victim()["file"], "drive": pick(g.rng, g.drives...), "kind": pick(g.rng, "flip", "flip", "remove")}
}

func (g *generator) wipe() args {
	return args{"drive": pick(g.rng, g.drives...), "kind": pick(g.rng, "replace", "retire")}
}

func (g *generator) swap() args {
	return args{"drive": pick(g.rng, g.drives...), "kind": pick(g.rng, "replace", "evacuate")}
}

func (g *generator) driveState() args {
	state := pick(g.rng, drive.Online, drive.Online, drive.Draining, drive.Draining, drive.Retired, drive.ReadOnly)
	return args{"drive": pick(g.rng, g.drives...), "state": state.String()}
}

func (g *generator) duration() args {
	return args{"seconds": strconv.Itoa(1 + g.rng.IntN(pick(g.rng, 100, 1200, 3600)))}
}

func (g *generator) job() args {
	return args{"kind": pick(g.rng, upkeep.JobRebalance, upkeep.JobRebalance, "scrub:deep", "scrub:deep", "scrub:shallow",
		upkeep.JobGC, upkeep.JobOrphans, upkeep.JobCompact, upkeep.JobDefrag, upkeep.JobDefrag, upkeep.JobRescue)}
}

func (g *generator) urgency() args { return args{"kind": pick(g.rng, "now", "now", "delayed")} }

func (g *generator) newMark() args {
	name := fmt.Sprint("m", len(g.marks)+1)
	g.marks = append(g.marks, name)
	return args{"name": name}
}

func (g *generator) oldMark() args {
	return args{"name": pick(g.rng, g.marks[len(g.marks)-1], pick(g.rng, g.marks...))}
}

func (g *generator) bucketImage() args {
	return args{"name": g.oldMark()["name"], "kind": pick(g.rng, "take-over", "take-over", "wait")}
}

func (g *generator) fileAndDrive() args {
	a := g.newFile()
	g.missing = pick(g.rng, g.drives[:8]...)
	a["drive"], a["kind"] = g.missing, pick(g.rng, "current", "newest")
	return a
}

func (g *generator) lastDrive() args { return args{"drive": cmp.Or(g.missing, g.drives[0])} }
