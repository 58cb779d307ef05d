package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/kit"
)

// This file finds and opens the drives of a Source.

// locate opens the drives that can be found without the metadata.
func (s *Source) locate(ctx context.Context, likely []string) error {
	f, named := s.finder, s.req.Drives
	f.onlyReads = true
	switch engine := s.engine; {
	case strings.HasPrefix(engine.Where, "tikv:") && s.req.History == "":
		s.engineErr = fsapi.Errorf(fsapi.NotSupported, "the metadata of this store is in TiKV, which only a server can read")
	case engine.Where != "" && !strings.HasPrefix(engine.Where, "tikv:"):
		first, err := datadir.Below(engine.Where, datadir.BucketData)
		if err != nil {
			return err
		}
		f.hints, likely = append(f.hints, kit.Place{Where: first, Keys: engine.Keys}), append(likely, first)
	}
	if where := s.req.History; where != "" {
		seen := f.probe(ctx, where, openMode{backup: true, sought: f.sought()}, f.keysToTry(where, true)...)
		if seen.err == nil {
			s.history = seen.drive
			f.opened = append(f.opened, seen.drive)
			seen.err = s.setStore(seen.store)
		}
		if seen.err != nil {
			return fsapi.Errorf(fsapi.KindOf(seen.err), "--history %s: %w%s", where, seen.err, placeAdvice(where, seen.err))
		}
		named = append([]string{where}, named...) // of two images of a drive, take the one that matches the metadata
	} else if s.inBucket() { // its first drive may have been removed, so the keyring identifies the store
		err := s.load(ctx)
		if unreadable := isLost(err) || fsapi.FailureOf(err) == fsapi.FailureUnavailable || errors.Is(err, fsapi.Access); unreadable {
			s.Meta = nil
			s.engineErr = err // nothing is written, so an outage is reason enough
		} else if err != nil {
			return err
		}
	}
	var hinted []string
	if !s.req.NoSearch {
		hinted = f.hinted()
	}
	if f.scan(ctx, named, append(likely, hinted...)); len(f.found) > 0 {
		f.setStore(cmp.Or(f.store, f.found[0].store))
	}
	if former := slices.DeleteFunc(hinted, drives.IsURL); len(former) > 0 {
		f.searchMounts(ctx, former)
	}
	s.Store = f.store
	absent, advice := "", ". Mount its disks, or name them with --drive. Give the keys of a bucket with --access-key"
	for _, where := range slices.Sorted(maps.Keys(f.absent)) {
		switch err := f.absenceError(where); {
		case err == nil:
		case !slices.Contains(s.req.Drives, where):
			if errors.Is(err, fs.ErrPermission) && !drives.IsURL(where) {
				advice = placeAdvice(where, err)
			}
			absent += fmt.Sprintf("; %s: %s", where, problem.OneLine(err))
		case errors.Is(err, fsapi.Corrupt) || fsapi.IsMediaError(err): // the others may suffice
			s.req.Notify("the drive at " + where + " is damaged, and is left out: " + problem.OneLine(err))
		default:
			return fsapi.Errorf(fsapi.KindOf(err), "--drive %s: %w%s", where, err, placeAdvice(where, err))
		}
	}
	if f.announce(s.req.Notify); len(f.found) == 0 && s.history == nil && s.engine.Where == "" {
		return fsapi.Errorf(fsapi.NotExist, "no drive of the store was found%s%s", absent, advice)
	}
	return nil
}

// placeAdvice is the next step for a place that the user named, and that does not open.
func placeAdvice(where string, err error) string {
	refused := errors.Is(err, fsapi.Access) || errors.Is(err, fsapi.Unauthorized)
	switch {
	case errors.Is(err, fs.ErrPermission) && (!drives.IsURL(where) || strings.HasPrefix(where, "file:")):
		return ". Run the command as a user who may read it"
	case refused && !errors.Is(err, fsapi.CodeBucketKeys):
		return ". Give keys that may read and list the bucket with --access-key"
	case errors.Is(err, fsapi.NotExist) && drives.IsURL(where):
		return ". Name a bucket drive with --drive, and a store that was served with --bucket with --bucket"
	case errors.Is(err, fsapi.NotExist):
		return ". Name the directory that contains .strake; in a data directory, that is drives/main"
	}
	return ""
}

func (s *Source) setStore(id identity.StoreID) error {
	if s.finder.store = cmp.Or(s.finder.store, id); s.finder.store != id {
		return fsapi.Errorf(fsapi.Invalid, "it belongs to another store than the kit")
	}
	return nil
}
