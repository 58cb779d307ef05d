package recovery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/kit"
)

// Once the first group and its keyring are in the data directory, the rest of a kit recovery needs no kit. The marker of the recovery
// then says what is left, and the next start does it.

// resumeRecord is the content of that marker, as JSON.
type resumeRecord struct {
	Drives     []foundDrive `json:"drives"`
	Missing    []string     `json:"missing,omitempty"` // places of the drives that the user has agreed to go on without
	AcceptLoss bool         `json:"accept_loss,omitempty"`
	ServerGone bool         `json:"server_gone,omitempty"`
	FirstOnly  bool         `json:"first_only,omitempty"`
}

// allowResume lets the owner's server finish the recovery, as soon as the first group is committed.
func (r *kitRebuild) allowResume() error {
	if r.run.Config.Group != 0 {
		return nil
	}
	if r.owner != nil {
		if r.owner.chown(true, r.usablePlaces()) != nil { // Finish tries again, and reports it
			return nil
		}
		r.run.Dir.CreateForOwner()
	}
	var missing []string
	for _, rec := range r.missing {
		missing = append(missing, rec.Where)
	}
	rest, err := json.Marshal(&resumeRecord{
		Missing: missing,
		Drives:  r.run.foundDrives(r.run.Keys.StoreKey()), AcceptLoss: r.req.AcceptLoss, ServerGone: r.req.ServerGone, FirstOnly: r.req.FirstOnly,
	})
	if err != nil {
		return fsapi.Wrap(fsapi.Invalid, err, "note what is left of the recovery")
	}
	return r.run.Dir.MarkRecovery(r.run.FS, rest)
}

// covers refuses a further group's risks unless the user has accepted them for the first: a start cannot ask.
func (rec *resumeRecord) covers(p *Plan, missing []meta.DriveRecord) error {
	if rec.AcceptLoss {
		return nil
	}
	if p.gap != nil {
		return fsapi.Errorf(fsapi.Corrupt, "%v", p.gap)
	}
	for _, d := range missing {
		contains := func(where string) bool {
			root, _, _ := strings.Cut(where, "?")
			return strings.HasPrefix(d.Where, strings.TrimSuffix(root, "/")+"/")
		}
		if !slices.ContainsFunc(rec.Missing, contains) {
			return fsapi.Errorf(fsapi.NotExist, "its drive %s was not found at %s", d.Name, d.Where)
		}
	}
	return nil
}

// Resumed is a kit recovery that was interrupted after it had restored the first group. Call First, then Group for each further group
// that the data directory lacks, then End, and in any case Close. Not safe for concurrent use.
type Resumed struct {
	k    *KitRecovery
	rest resumeRecord
}

// Resume continues the kit recovery in the data directory of cfg. found is false if there is none, or if it still needs the kit. It
// returns fsapi.Busy while that recovery runs. notify receives its messages, and the risks that it accepts.
func Resume(cfg config.Config, vet Vet, notify func(text string)) (_ *Resumed, found bool, err error) {
	n := datadir.New(cfg, nil)
	if !osfs.Exists(n.FS, n.Dir.Recovering()) {
		return nil, false, nil
	}
	r := &Resumed{k: &KitRecovery{cfg: cfg, kit: &kit.Kit{}, finder: newFinder(osfs.OS{})}}
	if r.k.lock, err = n.Dir.LockRecovery(n.FS); err != nil {
		return nil, false, err
	}
	if err := n.Dir.FinishCommit(n.FS); err != nil {
		return nil, false, errors.Join(err, r.Close())
	}
	committed := cfg.Engine.Shared() || osfs.Exists(n.FS, n.Dir.Meta())
	rest, err := osfs.ReadFile(n.FS, n.Dir.Recovering())
	if err != nil || json.Unmarshal(rest, &r.rest) != nil || !committed { // the server says what to do
		return nil, false, r.Close()
	}
	r.k.req = KitRequest{AcceptLoss: r.rest.AcceptLoss, ServerGone: r.rest.ServerGone, Vet: vet, Notify: notify, Confirm: func(risks []string) error {
		notify(strings.Join(risks, " ")) // resumeRecord.covers has allowed them
		return nil
	}}
	r.k.req.Undoable = func(group uint32) {
		notify(fmt.Sprintf("to undo this within 30 days, stop the server and run 'strake meta restore --undo --group %d' with its --data and --config", group))
	}
	r.k.resumed = &r.rest
	return r, true, nil
}

// FirstOnly returns KitRequest.FirstOnly.
func (r *Resumed) FirstOnly() bool { return r.rest.FirstOnly }

// Places returns the paths and URLs of the drives that the recovery had found.
func (r *Resumed) Places() (places []string) {
	for _, d := range r.rest.Drives {
		places = append(places, d.Where)
	}
	return places
}

// First completes the first group, without a check, and shows it to the Vet.
func (r *Resumed) First(ctx context.Context, open Opener) error {
	k := r.k
	run := &rebuild{Node: datadir.New(k.cfg, slog.New(slog.DiscardHandler)), emit: r.emit, notify: k.req.Notify}
	run.pending = pendingRecord{Current: true, Spares: true}
	if k.cfg.Engine.Shared() { // its metadata has no record of the recovery
		run.pending.Drives = r.rest.Drives
	}
	return run.finish(ctx, open, func(ctx context.Context, n *store.Store) error {
		key := n.Keys.StoreKey()
		k.master, k.finder.store = n.Keys.Master(), datadir.StoreID(key)
		for _, d := range r.rest.Drives {
			k.finder.learnKeys(meta.DriveRecord{Kind: d.Kind, Where: d.Where, Keys: string(d.Keys)}, key)
		}
		if k.cfg.Engine.Shared() {
			return nil
		}
		return k.req.Vet(ctx, n.Meta, key)
	})
}

// FindDrives fails unless all Places can be read. Call it before Group, which would go on without a disk that is merely not mounted yet.
func (r *Resumed) FindDrives(ctx context.Context) error {
	r.k.places = r.Places()
	r.k.finder.scan(ctx, r.k.places, nil)
	for _, where := range r.k.places {
		if err := r.k.finder.absent[where]; err != nil {
			return fsapi.Errorf(fsapi.KindOf(err), "drive %s cannot be read: %w", where, err)
		}
	}
	return ctx.Err()
}

// Group is KitRecovery.Restore of a further group.
func (r *Resumed) Group(ctx context.Context, open Opener, cfg config.Config, from []string) error {
	return r.k.Restore(ctx, open, cfg, from, r.emit)
}

func (r *Resumed) emit(e api.FsckEvent) error {
	if e.Problem != "" {
		r.k.req.Notify("problem: " + e.Problem)
	}
	return nil
}

// End lets servers start on the data directory.
func (r *Resumed) End() error {
	dir := datadir.Layout{Path: r.k.cfg.Data.Dir}
	return dir.EndRecovery(dir.FS())
}

// Close releases the drives and the lock of the recovery.
func (r *Resumed) Close() error { return r.k.close() }
