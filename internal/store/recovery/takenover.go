package recovery

import (
	"context"
	"encoding/hex"
	"fmt"
	"regexp"
	"slices"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
)

// This file lets a finder read the drives that another store has taken over, and a recovery take them back.

var errTakenOver = fsapi.Errorf(fsapi.Busy, "another store has taken it over: to take it back, name it with --drive")

// soughtStore identifies the store whose metadata a probe shows. The zero value stands for the drive's owner.
type soughtStore struct {
	id identity.StoreID
	// wrappings are those of the first group's keyring. They identify a further group, whose id no kit has.
	wrappings []keyring.Wrapping
}

func (f *finder) sought() soughtStore {
	s := soughtStore{id: f.store}
	if f.parent != nil {
		for _, first := range f.parent.found {
			s.wrappings = append(s.wrappings, first.wrappings...)
		}
	}
	return s
}

var formerInPlace = regexp.MustCompile("/" + checkpoint.FormerPrefix + "([0-9a-f]{32})")

// cutFormer splits DRIVE/former/STORE, by which a user without a kit names a former owner. id is zero for any other place.
func cutFormer(where string) (root string, id identity.StoreID) {
	at := formerInPlace.FindStringSubmatchIndex(where)
	if at == nil {
		return where, id
	}
	return where[:at[0]] + where[at[1]:], parseStoreID(where[at[2]:at[3]])
}

// parseStoreID returns zero for a malformed id.
func parseStoreID(text string) (id identity.StoreID) {
	if b, err := hex.DecodeString(text); err == nil && len(b) == len(id) {
		return identity.StoreID(b)
	}
	return id
}

// viewFor returns d with the metadata of the sought store if that is a former owner, and then updates s. Otherwise it
// returns d with that of its owner. marked is the store that last wrote the drive's mark.
func (s *probeResult) viewFor(ctx context.Context, d drive.Drive, sought soughtStore, marked string) drive.Drive {
	formers, err := checkpoint.ListFormers(ctx, d)
	if err != nil { // the restore reports a drive that cannot be listed
		return d
	}
	owner, id := s.store.String(), sought.id.String()
	if s.store == (identity.StoreID{}) && marked != "" && formers[marked] == nil { // it was removed, or its owner record is lost
		owner = marked
	}
	for former := range formers {
		isShared := func(w keyring.Wrapping) bool {
			return slices.ContainsFunc(sought.wrappings, func(first keyring.Wrapping) bool { return first.ID == w.ID })
		}
		if len(sought.wrappings) > 0 && slices.ContainsFunc(wrappingsOn(ctx, formers.View(d, former, owner)), isShared) {
			id = former
		}
	}
	switch {
	case id == owner, formers[id] == nil && marked != id:
		return formers.View(d, owner, owner)
	case formers[id] == nil: // the take-over was interrupted before it had moved anything
	default:
		d = formers.View(d, id, owner)
	}
	s.store, s.taken, s.wrappings = parseStoreID(id), true, wrappingsOn(ctx, d)
	return d
}

// wrappingsOn returns the wrappings of a drive's keyring, or nil if that cannot be read.
func wrappingsOn(ctx context.Context, d drive.Drive) []keyring.Wrapping {
	data, _ := newestKeyring(ctx, []drive.Drive{d})
	list, _ := keyring.Wrappings(data)
	return list
}

// refuseTaken fails the probes of drives that a recovery should leave to their new store: the user has not named them,
// and the store has others.
func (f *finder) refuseTaken(probes []probeResult) {
	isOwn := func(s probeResult) bool { return s.err == nil && !s.taken && !f.foreign(s.store) }
	hasOthers := slices.ContainsFunc(f.found, isOwn) || slices.ContainsFunc(probes, isOwn)
	if !hasOthers || f.onlyReads || f.parent != nil { // a further group follows the choice of the first
		return
	}
	for i := range probes {
		if s := &probes[i]; s.err == nil && s.taken && !s.named {
			f.opened = append(f.opened, s.drive)
			s.err = errTakenOver
		}
	}
}

// findTakenAgain returns a closed finder with the drives that an interrupted recovery has yet to take back. It leaves out those that the
// other store has used since: the user's decision was about a store that had stopped.
func (r *rebuild) findTakenAgain(ctx context.Context, n *store.Store) (*finder, error) {
	f := newFinder(n.FS)
	defer func() { _ = f.close() }() // nothing was written
	f.store, f.machine = datadir.StoreID(n.Keys.StoreKey()), n.Machine
	for _, d := range r.pending.Drives {
		rec, recorded := n.Drives.Record(d.ID)
		if !d.Taken || !recorded && !d.Named {
			continue
		}
		f.learnKeys(meta.DriveRecord{Kind: d.Kind, Where: d.Where, Keys: string(d.Keys)}, n.Keys.StoreKey())
		f.scan(ctx, []string{d.Where}, nil)
		switch now := f.byID(d.ID); {
		case now == nil && recorded:
			r.unreached = append(r.unreached, d)
		case now == nil:
		case !now.taken: // it was claimed before the interruption, but perhaps not recorded
			now.taken = !recorded
		case now.generation != d.Generation:
			f.drop(d.Where, errTakenOver)
			command := shell.Inline("strake drive set %s --path %s --take-over", rec.Name, d.Where)
			if !recorded {
				command = shell.Inline("strake drive add NAME %s --take-over", d.Where)
			}
			if err := r.problem("another store has used " + d.Where + " since the recovery, and keeps it: " + command + " takes it back"); err != nil {
				return nil, err
			}
		}
	}
	f.found = slices.DeleteFunc(f.found, func(s probeResult) bool { // another disk may be mounted there now
		return !slices.ContainsFunc(r.pending.Drives, func(d foundDrive) bool { return d.ID == s.drive.Info().ID && d.Where == s.where })
	})
	return f, ctx.Err()
}

// takeBack gives the restored store n the drives that another store had taken over. That store's metadata is set aside
// in turn. A drive that fails is passed to problem, and the recovery goes on without it.
func (f *finder) takeBack(ctx context.Context, n *store.Store, problem func(text string) error) error {
	for _, s := range slices.Clone(f.found) {
		if !s.taken {
			continue
		}
		rec, recorded := n.Drives.Record(s.drive.Info().ID)
		if !recorded && !s.named { // this store had given it up
			f.drop(s.where, errTakenOver)
			continue
		}
		if !recorded {
			rec = unknownDrive(s.drive.Info().ID)
		}
		err := n.DriveManager.TakeBack(ctx, s.placed(rec, n.Keys.StoreKey()))
		if err == nil {
			continue
		}
		f.drop(s.where, err)
		text := fmt.Sprintf("the drive at %s cannot be taken back: %v. When the server runs, %s tries again",
			s.where, err, shell.Inline("strake drive set %s --path %s --take-over", rec.Name, s.where))
		if err := problem(text); err != nil {
			return err
		}
	}
	return ctx.Err()
}
