package chaos

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/workload"
)

// checkRecoverable checks the invariant for an operator's mistakes: the content of each named file that was acknowledged
// and not deleted can still be had. It tries the remedies in turn, until it has seen every byte. The store must then
// work again, on all its drives.
func (s *sim) checkRecoverable() error {
	search := newContentSearch(s.files)
	for _, remedy := range []struct {
		name  string
		apply func() error
	}{
		{"taking all drives over", s.regainDrives},
		{"restoring the quarantine", s.restoreQuarantine},
		{"returning all objects", s.returnObjects},
		{"an undo", func() error { return inOrder(s.undo, s.regainDrives) }},
		{"restoring the quarantine again", s.restoreQuarantine},
	} {
		if err := inOrder(remedy.apply, s.checkFiles, s.checkMeta); err != nil {
			return fmt.Errorf("%s: %w", remedy.name, err)
		}
		for _, name := range append(s.placedFiles(), "lost+found") {
			err := s.walkFiles(name, func(ino fsapi.Ino) error {
				data, err := workload.ReadAll(s.ctx, s.store.Local, ino)
				search.scan(data)
				return s.unexcused(err) // it may be a file that was deleted
			})
			if err != nil {
				return err
			}
		}
		s.logf("after %s, missing are %v", remedy.name, search.missing())
		if len(search.missing()) == 0 {
			return s.checkWritable()
		}
	}
	return fmt.Errorf("acknowledged content is lost: %s", strings.Join(search.missing(), ", "))
}

// regainDrives returns all drives and takes them over, after which nothing excuses an unreadable file.
func (s *sim) regainDrives() error {
	if err := inOrder(s.returnDrives, s.takeOverAll); err != nil {
		return err
	}
	if s.lacksDrive() {
		return errors.New("the store still lacks a drive")
	}
	return nil
}

// checkWritable writes, syncs and reads a new file, and flushes the metadata to its copies. No error is excused.
func (s *sim) checkWritable() error {
	const name, size = "after-recovery", 600_000 // too large for the journal
	f, data, err := s.createFile(name, size)
	if err != nil {
		return fmt.Errorf("write after the recovery: %w", err)
	}
	err = f.Sync(s.ctx, false)
	if err := errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("sync after the recovery: %w", err)
	}
	s.files[name] = data
	if err := s.store.Backups.Flush(s.ctx); err != nil {
		return fmt.Errorf("flush after the recovery: %w", err)
	}
	if err := inOrder(s.stop, s.start); err != nil { // so that no cache answers
		return err
	}
	if s.lacksDrive() {
		return errors.New("the recovered store lacks a drive after a restart")
	}
	return s.checkFiles()
}

func (s *sim) takeOverAll() error {
	for _, d := range s.liveDrives() {
		if err := s.takeOver(d); err != nil {
			return err
		}
	}
	s.upkeepFor(5 * time.Minute)
	return nil
}

func (s *sim) restoreQuarantine() error {
	_, err := s.store.Upkeep.SweepOrphans(s.ctx, upkeep.GCOptions{Quarantine: upkeep.RestoreQuarantine})
	return err
}

// anchorStride is the distance in bytes between the anchors of a contentSearch. It is less than the smallest chunk.
const anchorStride = 64

// contentSearch finds random content in files that have lost their names, and may hold only pieces of it.
type contentSearch struct {
	files   map[string][]byte
	found   map[string][]byte // 1 for each byte that was seen
	anchors map[[8]byte]anchor
}

type anchor struct {
	file   string
	offset int
}

func newContentSearch(files map[string][]byte) *contentSearch {
	c := &contentSearch{files: maps.Clone(files), found: map[string][]byte{}, anchors: map[[8]byte]anchor{}}
	for name, data := range files {
		c.found[name] = make([]byte, len(data))
		for at := len(data) - 8; at >= 0; at -= anchorStride { // from the end, since the last chunk may be short
			c.anchors[[8]byte(data[at:])] = anchor{name, at}
		}
	}
	return c
}

// scan marks the ranges that occur in data.
func (c *contentSearch) scan(data []byte) {
	for i := 0; i+8 <= len(data); i++ {
		a, ok := c.anchors[[8]byte(data[i:])]
		if !ok {
			continue
		}
		want, at := c.files[a.file], a.offset
		for i > 0 && at > 0 && data[i-1] == want[at-1] {
			i, at = i-1, at-1
		}
		for ; i < len(data) && at < len(want) && data[i] == want[at]; i, at = i+1, at+1 {
			c.found[a.file][at] = 1
		}
		i--
	}
}

// missing describes the files that were not seen completely.
func (c *contentSearch) missing() (list []string) {
	for _, name := range slices.Sorted(maps.Keys(c.found)) {
		if n := bytes.Count(c.found[name], []byte{0}); n > 0 {
			list = append(list, fmt.Sprintf("%d of %d bytes of %s", n, len(c.found[name]), name))
		}
	}
	return list
}
