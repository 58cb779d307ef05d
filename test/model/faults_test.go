//go:build linux

package model

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/strakefs/strake/internal/core/api"
)

// faults is the feature of wrong dates and damaged files. Only -features turns it on.
const faults = "faults"

// clockFile holds the seconds by which the clocks of all servers are ahead: see cmd/strake/wrongclock.go.
func (w *world) clockFile() string { return w.root + "/clock" }

func setClocks(w *world, days int) error {
	f, err := os.OpenFile(w.clockFile(), os.O_CREATE|os.O_WRONLY, 0o600) // servers have it mapped, so it is never truncated
	if err != nil {
		return err
	}
	return errors.Join(binary.Write(f, binary.NativeEndian, int64(days)*24*3600), f.Close())
}

func drawClockJump(g *generator, s *step) {
	if s.how, s.n = pick(g, []string{"running", "stop", "kill"}), 10; g.w.kind != cluster { // whose certificates must stay valid
		s.n = pick(g, []int{2, 365, -2, -365})
	}
}

// restartWithClocks sets the clocks while all servers are down.
func restartWithClocks(w *world, days int, how string) error {
	err := syncAll(w)
	for _, m := range w.nodes {
		m.stop(map[string]syscall.Signal{"stop": syscall.SIGTERM, "kill": syscall.SIGKILL}[how])
	}
	err = errors.Join(err, setClocks(w, days))
	for _, m := range w.nodes {
		err = errors.Join(err, m.start())
	}
	if err == nil && w.kind == cluster {
		awaitVoters(w)
	}
	return err
}

// clockJump sets the clocks s.n days ahead, and right again: while a single server is "running", or after a "stop" or
// "kill". A cluster changes its leader in between. No grace period may end.
func clockJump(w *world, s step) error {
	set := func(days int) error { return restartWithClocks(w, days, s.how) }
	if s.how == "running" {
		if w.kind == cluster { // its leader would step down at some later step
			return errSkip
		}
		set = func(days int) error { return setClocks(w, days) }
	}
	if err := quiesce(w); err != nil {
		return err
	}
	blamesClock := func(s api.Status) bool {
		return slices.ContainsFunc(s.Problems, func(p string) bool { return strings.Contains(p, "strake clock accept") })
	}
	trustsClock := func(s api.Status) bool { return !blamesClock(s) }
	before := awaitStatus(w, "the date is trusted", trustsClock)
	if err := set(s.n); err != nil {
		return err
	}
	if s.how == "running" || s.n < 0 { // otherwise it looks like downtime
		awaitStatus(w, "the status names the clock", blamesClock)
	}
	if w.kind == cluster {
		old, err := w.leader()
		if err != nil {
			return err
		}
		if err := moveLeader(w, w.successor(old)); err != nil {
			return err
		}
		awaitSuccessor(w, old)
	}
	if err := errors.Join(quiesce(w), post(w.front, "/v1/admin/gc", api.GC{}), set(0)); err != nil {
		return err
	}
	if after := awaitStatus(w, "the date is trusted again", trustsClock); w.kind != small && len(after.Surplus) < len(before.Surplus) {
		return violated("clock", "the copies in a grace period were %+v, and are %+v", before.Surplus, after.Surplus)
	}
	return readBack(w)
}

func drawDamage(g *generator, s *step) {
	if s.name = pick(g, []string{"segment", "segment", "metadata", "small"}); s.name == "segment" {
		drawOld(g, s)
	}
	s.how, s.n = pick(g, []string{"remove", "flip", "truncate", "zero"}), g.IntN(1000)
}

// damageFile spoils one stored file of a drive as s.how says: a "segment" of s.path that has another copy, while the server
// runs, or a copy of the "metadata" or a "small" file in .strake, while it is stopped. Everything must read back, and
// after a scrub fsck must find nothing.
func damageFile(w *world, s step) error {
	if s.name == "segment" && w.files[s.path] == nil {
		return errSkip
	}
	if err := errors.Join(complete(w, s), quiesce(w)); err != nil {
		return err
	}
	before := awaitStatus(w, "the status answers", func(api.Status) bool { return true })
	spoil := damageStopped
	if s.name == "segment" {
		spoil = damageSegment
	}
	if err := spoil(w, s); err != nil {
		return err
	}
	if err := errors.Join(readBack(w), runJob(w, "scrub", "deep"), quiesce(w)); err != nil {
		return err
	}
	awaitStatus(w, "the damage has left no problem", func(s api.Status) bool {
		return !slices.ContainsFunc(s.Problems, func(p string) bool { return !hasProblem(before, p) })
	})
	return fsck(w, s)
}

var figures = regexp.MustCompile(`\b\d[\d.]*( ?([KMGT]i?)?B\b)?`)

// hasProblem reports whether a status has a problem, in which only amounts and times may differ.
func hasProblem(s api.Status, problem string) bool {
	want := figures.ReplaceAllString(problem, "N")
	return slices.ContainsFunc(s.Problems, func(p string) bool { return figures.ReplaceAllString(p, "N") == want })
}

func damageSegment(w *world, s step) error {
	file, err := explain(w, s.path)
	if err != nil {
		return err
	}
	var parts []string
	for _, segment := range file.Segments {
		copies := 0
		for _, n := range strengthOnDisks(w, segment, map[string]string{}) {
			copies += n
		}
		if copies > 1 {
			parts = append(parts, storedFiles(w.drives(), segment.ID)...)
		}
	}
	return spoilOne(parts, s)
}

func damageStopped(w *world, s step) error {
	m := w.node(s)
	m.stop(syscall.SIGTERM)
	spoiled := spoilOne(storedFiles(m.drives, map[string]string{"metadata": "/meta/", "small": "/.strake/"}[s.name]), s)
	if err := start(w, m); err != nil {
		return err
	}
	return spoiled
}

// storedFiles lists the files of drives that have part in their path, and are not empty.
func storedFiles(drives []drive, part string) (list []string) {
	for _, d := range drives {
		_ = filepath.WalkDir(d.disk+"/", func(p string, _ fs.DirEntry, _ error) error { // files come and go meanwhile
			if info, err := os.Stat(p); err == nil && info.Mode().IsRegular() && info.Size() > 0 && strings.Contains(p, part) {
				list = append(list, p)
			}
			return nil
		})
	}
	return list
}

// spoilOne damages the file that s.n chooses.
func spoilOne(files []string, s step) error {
	if len(files) == 0 {
		return errSkip
	}
	name := files[s.n%len(files)]
	data, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	switch s.how {
	case "remove":
		return os.Remove(name)
	case "truncate":
		data = data[:len(data)/2]
	case "zero":
		clear(data)
	default:
		data[len(data)/2] ^= 1
	}
	return os.WriteFile(name, data, 0o600)
}
