//go:build linux

package model

import (
	"cmp"
	"iter"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
)

// generator draws steps that are likely to apply to the model as it is now.
type generator struct {
	*rand.Rand
	w     *world
	doors []string
	dirs  []string // that new files go to; some are there several times
}

// storeOf is the kind of store that a seed has. Clusters take ten times as long as the others.
func storeOf(seed int) string {
	switch {
	case seed%16 == 0:
		return cluster
	case seed%8 == 4:
		return small
	case seed%4 == 2:
		return cloud
	case seed%16 == 8:
		return bucket
	}
	return single
}

// policies are the copies that a kind of store can have. The first is its default.
func policies(kind string) []string {
	switch kind {
	case cluster:
		return []string{"hot:2", "hot:3", "hot:1", "hot:2+1"}
	case bucket:
		return []string{"hot:1"}
	}
	return []string{"hot:2", "hot:1", "hot:3", "hot:2+1", "hot:1,cold:1", "hot:1:evictable,cold:1", "hot:2,cold:1"}
}

// generate yields the story of a seed. Each step is drawn after the one before has run. A story
// leaves out some features and doors, so that the others meet more often.
func generate(w *world, r request) iter.Seq[step] {
	return func(yield func(step) bool) {
		g := &generator{Rand: rand.New(rand.NewPCG(uint64(r.Seed), 0)), w: w}
		kind := cmp.Or(r.Store, storeOf(r.Seed))
		if r.Features == sharing {
			g.playScene(kind, r.Steps, yield)
			return
		}
		features := map[string]bool{"": true, sharing: false, faults: false, "space": r.Features == "", "disasters": r.Features == ""}
		for name := range strings.SplitSeq(r.Features, ",") {
			features[name] = true
		}
		var weighted []operation
		for _, op := range operations {
			if _, decided := features[op.feature]; !decided {
				features[op.feature] = r.Features == "" && g.IntN(3) > 0
			}
			if features[op.feature] {
				weighted = append(weighted, slices.Repeat([]operation{op}, op.weight)...)
			}
		}
		g.doors = slices.DeleteFunc(sorted(w.doors), func(name string) bool { return name != "mount1" && name != "nbd" && g.IntN(4) == 0 })
		if r.Doors != "" {
			g.doors = strings.Split(r.Doors, ",")
		}
		g.dirs = slices.Concat(plainDirs, subdirs(), []string{"/one/d/deep"})
		if features["versions"] {
			g.dirs = append(g.dirs, versionsDir, versionsDir, versionsDir)
		}
		if features["quotas"] {
			g.dirs = append(g.dirs, quotaDir, quotaDir)
		}

		format, upgraded := formatOf(r.Seed)
		if w.inGroup() || kind == cluster && !upgraded { // a new group needs the newest format
			format, upgraded = 0, false
		}
		first := step{op: "store", name: kind, format: format}
		if kind != cluster {
			first.how = pick(g, policies(kind))
		}
		if g.IntN(4) > 0 { // a chosen password makes each start slow
			first.keys = "file"
		}
		if !yield(first) {
			return
		}
		play := func(plot []string) bool {
			for _, name := range plot {
				op, fixed := operationNamed(name)
				if !fixed {
					op = pick(g, weighted)
				}
				if (features[op.feature] || name == "complete") && !yield(g.draw(op, pick(g, []string{"", "", g.furtherVolume()}))) {
					return false
				}
			}
			return true
		}
		var tour []string
		if r.Features == "" && r.Doors == "" {
			tour = tourOf(r.Seed, kind)
		}
		n := max(r.Steps-len(tour), 0)
		guide := &generator{Rand: g.Rand, w: w, doors: sorted(w.doors), dirs: append(subdirs(), plainDirs...)}
		if play(make([]string, n/3)) && (!upgraded || yield(step{op: "upgrade"})) && guide.playTour(tour, yield) {
			play(g.plot(n - n/3))
		}
	}
}

// tourOf returns operations that a seed's story runs in this order, whatever its features and doors. Chance alone
// would rarely bring them together.
func tourOf(seed int, kind string) []string {
	const fillVolume = "volume-create put create put chmod setxattr symlink snapshot sync remove "
	if kind == cluster && seed%32 == 16 {
		return strings.Fields(fillVolume + "group-add volume-move trash-restore dirty-rename race-writes bucket-create group-remove")
	}
	if kind == cluster && seed%64 == 32 {
		return strings.Fields("put create slow-node put full-nodes read-all")
	}
	badDay := map[string]string{small: " record", cloud: " bucket-outage bucket-cap", bucket: " bucket-outage bucket-cap"}[kind]
	if seed > 16 && slices.Contains(withBucket, kind) { // it waits too long for the seeds of CI
		badDay += " crash-in-outage"
	}
	if kind == single || kind == cluster {
		badDay += " pull-disk"
	}
	return strings.Fields([]string{
		fillVolume + "restart trash-restore",
		fillVolume + "evacuate replace-drive volume-delete",
		"dirty-rename dirty-link dirty-copy dirty-put dirty-truncate dirty-chmod dirty-remove dirty-snapshot dirty-over-quota dirty-chown",
		"create race-writes race-names race-writes race-names",
		"create chmod setxattr setxattr symlink symlink snapshot symlink-rename removexattr chmod symlink-remove",
	}[seed%5] + badDay)
}

// playTour draws each operation until a step applies. A tour that creates a volume continues there. It reports whether
// to go on.
func (g *generator) playTour(tour []string, yield func(step) bool) bool {
	const maxDraws = 50
	volume := ""
	for _, name := range tour {
		op, _ := operationNamed(name)
		for before, draws := g.w.played, 0; g.w.played == before && draws < maxDraws; draws++ {
			s := g.draw(op, volume)
			if name == "volume-create" {
				volume = s.name
			}
			if !yield(s) {
				return false
			}
		}
	}
	return true
}

// plot is the rest of a story, with "" for each of the n operations that are drawn by weight. A quarter of these come
// before the first disaster. The others mix with what operators do after it, and after the second.
func (g *generator) plot(n int) []string {
	plot := make([]string, n/4)
	for _, steps := range []int{n / 2, n - n/2 - n/4} {
		after := make([]string, steps)
		for _, name := range []string{"add-drive", "add-node", "rotate-key", "old-disk", "old-node"} {
			if g.IntN(3) == 0 {
				after = slices.Insert(after, g.IntN(len(after)+1), name)
			}
		}
		disasters := []string{"recover", "recover", "wreck", "wreck", "newer-disk"}
		plot = append(plot, pick(g, slices.DeleteFunc(disasters, func(name string) bool {
			op, _ := operationNamed(name)
			return !op.appliesTo(g.w.kind)
		})))
		plot = append(plot, after...)
	}
	return append(plot, "complete", "destroy", "read-all", "fsck", "extract")
}

func (g *generator) draw(op operation, volume string) step {
	s := step{op: op.name}
	if v := g.w.volumes[volume]; v != nil && op.anyVolume {
		defer g.w.use(v)()
		s.volume = volume
	}
	if op.draw != nil {
		op.draw(g, &s)
	}
	s.door = g.door(op.door, s)
	s.via = g.door(op.via, s)
	return s
}

// door picks a door with an ability that the step does not have yet; "" if there is none.
func (g *generator) door(able func(door) bool, s step) string {
	if able == nil {
		return ""
	}
	return pick(g, slices.DeleteFunc(slices.Clone(g.doors), func(name string) bool {
		return name == s.door || !fits(g.w.doors[name], able, s) || name == "cli" && g.IntN(3) > 0 // a process costs more
	}))
}

// pick returns the zero value for an empty list.
func pick[T any](g *generator, list []T) (choice T) {
	if len(list) > 0 {
		choice = list[g.IntN(len(list))]
	}
	return choice
}

// subdirs are the directories that steps rename and clone.
func subdirs() (dirs []string) {
	for _, top := range plainDirs {
		dirs = append(dirs, top+"/d", top+"/e")
	}
	return dirs
}

func (g *generator) anyPath() string { return pick(g, g.dirs) + pick(g, []string{"/f", "/g"}) }
func (g *generator) oldPath() string { return pick(g, sorted(g.w.files)) }

// target is a path for new content, which is often in use.
func (g *generator) target() string {
	if p := g.oldPath(); p != "" && p != diskPath && g.IntN(4) == 0 {
		return p
	}
	return g.anyPath()
}

// size is that of an empty file, one in the metadata, one in the journal, or one in a segment.
func (g *generator) size() int {
	sizes := []int{0, 100, 5_000, 70_000, 300_000, 600_000, 700_000}
	if g.w.kind == small {
		sizes = sizes[:5]
	}
	return pick(g, sizes)
}

// salt repeats often, so that files share chunks.
func (g *generator) salt() int { return 1 + g.IntN(pick(g, []int{3, 1000})) }

func drawHow(variants ...string) func(*generator, *step) {
	return func(g *generator, s *step) { s.how = pick(g, variants) }
}

func drawPut(g *generator, s *step) {
	s.path, s.size, s.salt, s.how = g.target(), g.size(), g.salt(), pick(g, []string{"", "", inParts})
}

func drawCreate(g *generator, s *step) {
	s.path, s.size, s.salt, s.how = g.target(), g.size(), g.salt(), pick(g, []string{"", synced})
}

func drawPatch(g *generator, s *step) {
	s.path, s.size, s.salt, s.how = g.oldPath(), max(1, g.size()/pick(g, []int{1, 7})), g.salt(), pick(g, []string{"", synced, keepTime})
	if f := g.w.files[s.path]; s.path == diskPath {
		s.off = g.IntN(diskSize - s.size)
	} else if f != nil {
		s.off = pick(g, []int{0, g.IntN(len(f.data) + 1), len(f.data), len(f.data) + 5000})
	}
}

func drawSplice(g *generator, s *step) {
	drawPatch(g, s)
	s.to, s.size, s.salt, s.how = g.oldPath(), 0, 0, ""
}

func drawLocked(g *generator, s *step) {
	drawNode("kill", "stop")(g, s)
	s.path = g.oldPath()
}

func drawTruncate(g *generator, s *step) { s.path, s.size = g.oldPath(), g.size() }
func drawRemove(g *generator, s *step)   { s.path, s.how = g.oldPath(), pick(g, []string{"", held}) }
func drawTwoPaths(g *generator, s *step) { s.path, s.to = g.oldPath(), g.anyPath() }

func drawRename(g *generator, s *step) {
	s.path, s.to, s.how = g.oldPath(), g.target(), pick(g, []string{"", held})
}

func drawDirs(g *generator, s *step) {
	s.path = pick(g, slices.DeleteFunc(subdirs(), func(dir string) bool { return len(g.w.under(dir)) == 0 }))
	s.to = pick(g, slices.DeleteFunc(subdirs(), func(dir string) bool { return len(g.w.under(dir)) > 0 }))
}

func drawPolicy(g *generator, s *step) {
	s.path, s.name = pick(g, slices.Concat([]string{"/"}, topDirs, plainDirs, subdirs())), pick(g, policies(g.w.kind))
}

func drawSnapshot(g *generator, s *step) { s.name = pick(g, []string{"monday", "tuesday"}) }

func drawFromSnapshot(g *generator, s *step) {
	s.name = pick(g, sorted(g.w.snapshots))
	s.path, s.to = pick(g, sorted(g.w.snapshots[s.name].files)), g.anyPath()
}

func drawFromTrash(g *generator, s *step) {
	s.path = pick(g, sorted(g.w.trash))
	s.to = pick(g, []string{s.path, g.anyPath()})
}

func drawVersioned(g *generator, s *step) { s.path = versionsDir + "/" + path.Base(g.anyPath()) }

func drawVersionPut(g *generator, s *step) {
	drawVersioned(g, s)
	s.size, s.salt, s.how = g.size(), g.salt(), pick(g, []string{"", "", inParts})
}

func drawOld(g *generator, s *step)   { s.path = g.oldPath() }
func drawGrant(g *generator, s *step) { s.path = pick(g, topDirs) }

func drawRetained(g *generator, s *step) {
	s.path = pick(g, slices.DeleteFunc(sorted(g.w.files), func(p string) bool { return !g.w.retained(p) }))
}

// drawForUser draws a few times, so that the user is not refused nearly always.
func drawForUser(draw func(*generator, *step)) func(*generator, *step) {
	return func(g *generator, s *step) {
		for range 5 {
			if draw(g, s); g.w.user.may(s.path, s.to) {
				return
			}
		}
	}
}

func drawQuota(g *generator, s *step) { s.size = pick(g, []int{0, 50_000, 500_000, 2_000_000}) }

func drawContent(g *generator, s *step) { s.size, s.salt = max(g.size(), 70_000), g.salt() }

func drawDirty(g *generator, s *step) {
	s.path, s.size, s.salt = g.target(), max(g.size(), 100), g.salt()
}

func drawDirtyTo(g *generator, s *step) {
	drawDirty(g, s)
	s.to = g.anyPath()
}

func drawDirtySnapshot(g *generator, s *step) {
	drawDirty(g, s)
	s.name = pick(g, []string{"monday", "friday"})
}

func drawOverQuota(g *generator, s *step) {
	drawContent(g, s)
	s.path, s.to = pick(g, plainDirs)+"/new", quotaDir+"/new"
}

func drawChmod(g *generator, s *step) { s.path, s.n = g.oldPath(), g.IntN(len(modes)) }

func drawSetXattr(g *generator, s *step) {
	s.path, s.name, s.salt = g.oldPath(), pick(g, xattrNames), g.salt()
}

func drawRemoveXattr(g *generator, s *step) {
	s.name = pick(g, xattrNames)
	s.path = pick(g, slices.DeleteFunc(sorted(g.w.files), func(p string) bool { return g.w.files[p].xattrs[s.name] == "" }))
}

// symlinkPath prefers a directory that has files.
func (g *generator) symlinkPath() string {
	dirs := append(subdirs(), plainDirs...)
	if dir := path.Dir(g.oldPath()); slices.Contains(dirs, dir) {
		return dir + "/" + symlinkName
	}
	return pick(g, dirs) + "/" + symlinkName
}

func drawSymlink(g *generator, s *step) {
	s.path, s.name = g.symlinkPath(), pick(g, []string{"f", "g", "../f", "d/g"})
}

func drawOldSymlink(g *generator, s *step) { s.path = pick(g, sorted(g.w.symlinks)) }

func drawSymlinkRename(g *generator, s *step) {
	drawOldSymlink(g, s)
	s.to = g.symlinkPath()
}

func drawRaceWrites(g *generator, s *step) {
	drawPatch(g, s)
	s.size, s.n, s.how = pick(g, []int{100, 4096, 10_000}), 20, ""
}

func drawRaceNames(g *generator, s *step) { s.salt, s.n = g.IntN(1000), 10 }
func drawNewVolume(g *generator, s *step) { s.name = pick(g, []string{"photos", "videos"}) }
func drawOldVolume(g *generator, s *step) { s.name = g.furtherVolume() }
func drawHotDrive(g *generator, s *step)  { s.name = pick(g, []string{"a", "b", "c"}) }

// furtherVolume picks a volume other than the default one; "" if there is none.
func (g *generator) furtherVolume() string {
	return pick(g, except(sorted(g.w.volumes), mainVolume, g.w.primary))
}

func drawRetention(g *generator, s *step) {
	s.path, s.how = g.oldPath(), "governance"
	if g.w.retained(s.path) {
		s.how = "none"
	}
}

func drawRepeated(g *generator, s *step) { s.path, s.n = pick(g, plainDirs)+"/shared", 100 }

// drawNode prefers a node of which there is a backup.
func drawNode(variants ...string) func(*generator, *step) {
	return func(g *generator, s *step) {
		s.how, s.n = pick(g, variants), g.IntN(12)
		if i := slices.IndexFunc(g.w.nodes, func(m *machine) bool { return g.w.images[m.disk] != "" }); i >= 0 && s.op == "rollback" {
			s.n = i
		}
	}
}

func drawLoss(g *generator, s *step) {
	drawNode("running", "off", "complete")(g, s)
	if g.w.kind != cluster {
		s.name = pick(g, []string{"a", "b", "c", "d", "data", "machine", "machine"})
	}
}

// someDrives names drives of a single server, often more than its policies survive. It spares a hot one, and those that fail the test.
func (g *generator) someDrives(test func(drive) bool) string {
	spared := pick(g, []string{"a", "b", "c"})
	return loss{drives: slices.DeleteFunc(g.w.drives(), func(d drive) bool { return d.name == spared || !test(d) || g.IntN(4) == 0 })}.name()
}

func drawOutage(g *generator, s *step) {
	if g.w.kind == cluster {
		s.n = g.IntN(12)
	} else {
		s.name = g.someDrives(func(d drive) bool { return !d.bucket })
	}
}

func drawWreck(g *generator, s *step) {
	if s.how = pick(g, []string{"", giveUp}); g.w.kind == cluster {
		s.n = g.IntN(12)
	} else {
		s.name = cmp.Or(g.someDrives(func(drive) bool { return true }), "a")
	}
}

func drawRecovery(g *generator, s *step) {
	drawWreck(g, s)
	switch s.how = pick(g, []string{byKit, byRebuild}); {
	case g.w.kind == bucket || g.IntN(4) == 0:
		s.name = "none"
	case g.w.kind == cluster && g.IntN(3) == 0:
		s.how = alone
	}
}

func drawFullDisk(g *generator, s *step) {
	s.how, s.n = pick(g, []string{"hot:2+1", "hot:2+1", "hot:2", "hot:3"}), g.IntN(12)
}

func drawOverwrite(g *generator, s *step) {
	s.size, s.salt, s.n = pick(g, []int{300, 70_000, 300_000}), g.salt(), 20
	if s.how = pick(g, []string{"", "range", "copy", "archive", "link"}); s.how == "range" {
		s.off = g.IntN(s.size / 2)
	}
}

func drawExtract(g *generator, s *step) {
	s.how, s.name = pick(g, []string{"", byKit}), pick(g, append(sorted(g.w.snapshots), ""))
}

func drawDrive(g *generator, s *step) { s.name = pick(g, []string{"a", "a", "d"}) }
