//go:build linux

package model

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"syscall"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
)

// scratchDir holds what fills a small store. It is on the one cold drive, and empty between steps.
const scratchDir = "/scratch"

func makeScratch(w *world) (*mount, error) {
	if err := w.mkdirAll(scratchDir); err != nil {
		return nil, err
	}
	return w.doors["mount1"].(*mount), post(w.front, "/v1/admin/policy", api.PolicySet{Path: scratchDir, Policy: "copies=cold:1 trash=off"})
}

// churn rewrites a small database with fsync, until as much as a drive holds has gone through
// the journal. What the store keeps of that must give way to new files.
func churn(w *world, _ step) error {
	m, err := makeScratch(w)
	if err != nil {
		return err
	}
	const db, page = scratchDir + "/db", 256 << 10
	w.forgetTrash()
	err = m.create(db, nil, false)
	for i := 0; err == nil && i < smallDisk/page; i++ {
		err = m.patch(db, i%4*page, content(10_000+i, page), true)
	}
	if err != nil && !isFull(err) { // overwritten data waits for gc
		return err
	}
	if err := m.remove(db); err != nil {
		return violated("full", "a file cannot be deleted: %v", err)
	}
	return awaitRoom(w, m)
}

// fill writes until the store is full. It must then still restart, and delete.
func fill(w *world, _ step) error {
	m, err := makeScratch(w)
	if err = errors.Join(err, syncAll(w)); err != nil {
		return err
	}
	w.forgetTrash()
	var files []string
	for err == nil {
		files = append(files, fmt.Sprint(scratchDir, "/", len(files)))
		err = m.create(files[len(files)-1], content(20_000+len(files), 2<<20), true)
	}
	if !isFull(err) {
		return err
	}
	w.front.stop(syscall.SIGKILL)
	if err := start(w, w.front); err != nil {
		return err
	}
	for _, p := range files {
		if err := m.remove(p); err != nil && !isMissing(err) {
			return violated("full", "a full store cannot delete: %v", err)
		}
	}
	return awaitRoom(w, m)
}

// awaitRoom waits until a quarter of the cold drive can be written. The story's files take less than half of it.
func awaitRoom(w *world, m *mount) error {
	const probe = scratchDir + "/probe"
	data := content(30_000, smallDisk/4)
	w.await("there is room again", func() error {
		return errors.Join(collect(w, step{}), m.create(probe, data, true), m.remove(probe))
	})
	return errors.Join(collect(w, step{}), readAll(w, step{}))
}

// forgetTrash is for steps that run out of space: the trash may have given way.
func (w *world) forgetTrash() {
	w.ranShort = true
	for _, v := range w.volumes {
		clear(v.trash)
	}
}

// record acts as a camera recorder, with the trash set to s.how: it writes twice what df offers, and deletes its oldest
// file whenever df shows no room for three more. Each deletion must show in df, unless it fills the floor of the
// trash, and no write may fail.
func record(w *world, s step) error {
	m, err := makeScratch(w)
	if err = errors.Join(err, complete(w, s), post(w.front, "/v1/admin/policy", api.PolicySet{Path: scratchDir, Policy: "trash=" + s.how})); err != nil {
		return err
	}
	const size = 2 << 20
	w.forgetTrash()
	name := func(i int) string { return fmt.Sprint(scratchDir, "/", i) }
	offered, err := m.available(scratchDir)
	oldest, inFloor := 0, 0
	if s.how != "off" {
		inFloor = smallDisk/10/size + 1
	}
	for i := 0; err == nil && i < 2*offered/size; i++ {
		var before int
		before, err = m.available(scratchDir)
		for shown := false; err == nil && before < 3*size && oldest < i && !shown; oldest++ {
			err = m.remove(name(oldest))
			isShown := func() error {
				after, err := m.available(scratchDir)
				if err == nil && after < before+size/2 {
					err = fmt.Errorf("it showed %d bytes, and shows %d", before, after)
				}
				return err
			}
			if shown = inFloor == 0 || isShown() == nil; shown {
				w.await("df shows the deletion", isShown)
			} else {
				inFloor--
			}
		}
		w.fresh++
		if err := m.create(name(i), content(40_000+w.fresh, size), true); err != nil {
			return violated("df", "it showed %d bytes, but recording %d failed: %v", before, i, err)
		}
	}
	if err := errors.Join(err, removeTree(w, scratchDir), emptyTrash(w, s)); err != nil {
		return err
	}
	// A recovery in a later step would quarantine what is left, and leave no room for the story.
	w.await("the complete point lets go of the recordings", func() error {
		r, err := client.Call[api.GCReport](context.Background(), w.front.api, http.MethodPost, "/v1/admin/gc", api.GC{SkipDelay: true, Surplus: true})
		if err == nil && slices.ContainsFunc(r.SkipReasons, func(why string) bool { return strings.Contains(why, "complete state") }) {
			err = fmt.Errorf("gc says %q", r.SkipReasons)
		}
		return err
	})
	return readBack(w)
}

// available returns the free bytes that df shows for a directory.
func (m *mount) available(dir string) (int, error) {
	var st syscall.Statfs_t
	err := m.at(dir, func(local string) error { return syscall.Statfs(local, &st) })
	return int(st.Bavail) * int(st.Bsize), err
}
