package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"syscall"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/kit"
	"github.com/strakefs/strake/internal/store/readonly"
)

// This file finds and opens the drives of a Source.

// locate opens the drives that can be found without the metadata.
func (s *Source) locate(ctx context.Context, likely []string) error {
	k, named := s.finder, s.req.Drives
	switch engine := k.kit.Engine; {
	case strings.HasPrefix(engine.Where, "tikv:") && s.req.History == "":
		return fsapi.Errorf(fsapi.NotSupported, "the metadata of this store is in TiKV, which only a server can read: name a metadata backup with --history, or use 'strake recover'")
	case engine.Where != "" && !strings.HasPrefix(engine.Where, "tikv:"):
		first, err := datadir.Below(engine.Where, datadir.BucketData)
		if err != nil {
			return err
		}
		k.kit.Drives, likely = append(k.kit.Drives, kit.Place{Where: first, Keys: engine.Keys}), append(likely, first)
	}
	if where := s.req.History; where != "" {
		var err error
		if s.history, err = s.identify(ctx, where, true); err != nil {
			return fsapi.Errorf(fsapi.KindOf(err), "--history %s: %w", where, err)
		}
	} else if s.inBucket() { // its first drive may have been removed, so the keyring identifies the store
		if err := s.load(ctx); err != nil {
			return err
		}
	}
	places := slices.Concat(named, likely)
	var former []string
	for _, d := range k.kit.Drives {
		if !s.req.NoSearch && !slices.Contains(places, d.Where) {
			places, former = append(places, d.Where), append(former, d.Where)
		}
	}
	if s.history != nil {
		places = append(places, s.req.History)
	}
	for i := 0; i < len(places) && k.kit.Store == (identity.StoreID{}); i++ {
		_, _ = s.identify(ctx, places[i], i < len(named)) // sightAll meets the same error
	}
	s.Store = k.kit.Store
	given := func(i int) bool { return i < len(named) || places[i] == s.req.History }
	var absent []string
	advice := ". Mount its disks, or name them with --drive. Give the keys of a bucket with --access-key"
	for i, seen := range k.sightAll(ctx, places, func(i int) []*api.BucketKeys { return k.keysToTry(places[i], given(i)) }) {
		switch seen.named = given(i); {
		case seen.err == nil && seen.where == s.req.History: // of two images of a drive, the one that matches the metadata
			k.found = append(slices.DeleteFunc(k.found, func(o sighting) bool { return o.id == seen.id }), seen.sighting)
		case seen.err == nil:
			addSighting(&k.found, seen.sighting)
		case i < len(named) && (errors.Is(seen.err, fsapi.Corrupt) || errors.Is(seen.err, syscall.EIO)): // the others may suffice
			s.req.Say("the drive at " + places[i] + " is damaged, and is left out: " + problem.OneLine(seen.err))
		case i < len(named):
			return fsapi.Errorf(fsapi.KindOf(seen.err), "--drive %s: %w%s", places[i], seen.err, placeAdvice(places[i], seen.err))
		default:
			if errors.Is(seen.err, fs.ErrPermission) && !drives.IsURL(places[i]) {
				advice = placeAdvice(places[i], seen.err)
			}
			k.absent[places[i]] = seen.err
			absent = append(absent, fmt.Sprintf("; %s: %s", places[i], problem.OneLine(seen.err)))
		}
	}
	if len(former) > 0 {
		s.searchMounts(ctx, former)
	}
	if s.openFound(ctx); len(s.Drives) == 0 && s.history == nil && !s.inBucket() {
		return fsapi.Errorf(fsapi.NotExist, "no drive of the store was found%s%s", strings.Join(absent, ""), advice)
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

// identify opens a drive or metadata backup. Its owner becomes the store to read, unless that is known.
func (s *Source) identify(ctx context.Context, where string, named bool) (_ drive.Drive, first error) {
	for _, keys := range s.finder.keysToTry(where, named) {
		d, err := openPlace(ctx, where, keys, func(store identity.StoreID, _ identity.Identity) error { return s.setStore(store) })
		if err == nil {
			s.opened = append(s.opened, d)
			return d, nil
		}
		first = cmp.Or(first, err)
	}
	return nil, fsapi.Errorf(fsapi.KindOf(first), "%w%s", first, placeAdvice(where, first))
}

func (s *Source) setStore(id identity.StoreID) error {
	if s.finder.kit.Store = cmp.Or(s.finder.kit.Store, id); s.finder.kit.Store != id {
		return fsapi.Errorf(fsapi.Invalid, "it belongs to another store than the kit")
	}
	return nil
}

// searchMounts looks for directory drives in the mounted file systems. former are places that drives had.
func (s *Source) searchMounts(ctx context.Context, former []string) {
	if former = slices.DeleteFunc(former, drives.IsURL); len(former) == 0 {
		return
	}
	for _, seen := range searchMounts(ctx, s.Store, former) {
		if s.Drives[seen.id] == nil {
			addSighting(&s.finder.found, seen)
		}
	}
}

// openFound opens the drives that were found since the last call.
func (s *Source) openFound(ctx context.Context) {
	for _, seen := range s.finder.found {
		if s.Drives[seen.id] != nil {
			continue
		}
		d, err := peek(ctx, s.Store, seen.where, seen.keys)
		if err != nil {
			s.req.Say("the drive at " + seen.where + " does not open: " + problem.OneLine(err))
			continue
		}
		s.Drives[seen.id], s.opened = readonly.Drive(d, nil), append(s.opened, d)
		s.req.Say("found a drive at " + seen.where)
	}
}

// locateRecorded looks for the other drives that the metadata names, sets Missing, and reports whether it found any.
func (s *Source) locateRecorded(ctx context.Context) (more bool, err error) {
	recs, err := s.Meta.Drives(ctx)
	if err != nil {
		return false, err
	}
	unneeded := func(rec meta.DriveRecord) bool {
		return s.Drives[rec.ID] != nil || drives.WantedState(rec) == drive.Retired
	}
	if s.Missing = slices.DeleteFunc(recs, unneeded); s.req.NoSearch {
		return false, nil
	}
	before := len(s.Drives)
	r := kitRebuild{KitRecovery: s.finder, run: &rebuild{Node: datadir.Node{Keys: s.Keys}}, missing: s.Missing}
	r.findRecorded(ctx)
	s.openFound(ctx)
	var former []string
	for _, rec := range s.Missing {
		if !unneeded(rec) {
			former = append(former, rec.Where) // the search drops the first component, and with it a node's name
		}
	}
	s.searchMounts(ctx, former)
	s.openFound(ctx)
	s.Missing = slices.DeleteFunc(s.Missing, unneeded)
	return len(s.Drives) > before, nil
}
