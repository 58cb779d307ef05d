package recovery

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"path/filepath"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob/adopt"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// kitRebuild is the rebuild of one metadata group with a kit.
type kitRebuild struct {
	*KitRecovery
	run     *rebuild
	missing []meta.DriveRecord
	lost    int64 // bytes that are not known to be readable without them
	newer   bool  // the other drives have segments or shards that are not recorded, and may hold those bytes
	// emptied lists missing drives that had been evacuated, so their absence is no risk. 'strake setup'
	// evacuates the drive in the data directory, for example.
	emptied []fsapi.DriveID
}

// Restore rebuilds the metadata group of cfg as Rebuild does, with the kit's key. from lists the drive
// locations of a further group. Nothing in the data directory or on the drives is changed before the user has
// confirmed the risks. The final check does not count a missing drive as a problem, but does count data that is
// only there.
func (k *KitRecovery) Restore(ctx context.Context, open Opener, cfg config.Config, from []string, emit func(api.FsckEvent) error) (err error) {
	if cfg.Group == 0 {
		cfg = k.cfg
	}
	r := &kitRebuild{KitRecovery: k, run: k.newRun(cfg, emit)}
	err = r.install(ctx, from)
	if err := errors.Join(err, r.run.CloseLayers()); err != nil {
		return err
	}
	if r.run.undoable && k.req.Undoable != nil {
		k.req.Undoable(cfg.Group)
	}
	return r.run.finish(ctx, open, func(ctx context.Context, n *store.Store) error {
		if err := r.report(ctx, n); err != nil {
			return err
		}
		k.restored = k.restored || cfg.Group == 0
		check := checkerOf(n)
		check.SkipDrives = true
		return check.Fsck(ctx, api.Fsck{Repair: true}, r.run.emitCheck)
	})
}

// install puts the keyring and the restored metadata into the data directory.
func (r *kitRebuild) install(ctx context.Context, from []string) error {
	if _, err := r.run.GivenPassword(); err != nil {
		return fsapi.Errorf(fsapi.KindOf(err), "%w. With the kit, a new password will do", err)
	}
	lock, err := r.run.Dir.Take(r.run.FS)
	if errors.Is(err, fsapi.Busy) {
		return fsapi.Errorf(fsapi.Busy, "a server runs on %s: stop it (with 'systemctl stop strake', if it is the service), "+
			"and run this command again. A new, empty store is then moved aside; any other is left alone", r.run.Dir.Path)
	}
	if err != nil {
		return err
	}
	r.run.OnClose(lock.Close)
	if err := r.refuseStore(ctx); err != nil {
		return err
	}
	if r.run.Config.Engine.Shared() {
		return r.installShared(ctx)
	}
	if r.run.Config.Group != 0 {
		r.run.finder.scan(ctx, nil, from)
		if err := r.reportFailed(from); err != nil {
			return err
		}
	}
	if _, _, err := r.verifyMetadata(ctx, r.run); err != nil {
		return err
	}
	if err := r.takeDrives(ctx); err != nil {
		return err
	}
	accepted := consent{gap: true, acceptLoss: r.req.AcceptLoss, ask: r.ask}
	_, err = r.run.replace(ctx, procedure{load: r.run.loadNewest, adjust: r.adjust, consent: accepted, install: r.installKeys, probed: true})
	return err
}

// adjust implements procedure.adjust.
func (r *kitRebuild) adjust(ctx context.Context, s *staged) error {
	if err := r.run.adjustNewest(ctx, s); err != nil {
		return err
	}
	if err := r.survey(ctx, s.meta); err != nil {
		return err
	}
	s.pending.Emptied, s.pending.Spares = r.emptied, true
	if len(r.missing)+len(s.Unfinished) == 0 && s.end.Whole() { // an emptied drive has no other history
		s.undo = nil
	}
	if r.lost == 0 {
		return nil
	}
	return r.run.surveyContent(ctx, s, r.run.finder.drives())
}

// installKeys implements procedure.install.
func (r *kitRebuild) installKeys(ctx context.Context) error {
	if err := r.clear(); err != nil {
		return err
	}
	if err := r.run.putKeyring(r.run.Keys.Bytes()); err != nil {
		return err
	}
	if err := r.letServerOpen(ctx); err != nil {
		return err
	}
	return r.allowResume()
}

// takeDrives opens the drives for writing, once it is known that no server uses them.
func (r *kitRebuild) takeDrives(ctx context.Context) error {
	places := r.run.finder.places()
	if err := r.refuseRunning(ctx, r.run); err != nil {
		return err
	}
	r.run.finder.openForWriting(ctx)
	return cmp.Or(ctx.Err(), r.reportFailed(places))
}

// reportFailed checks the outcome of opening places. It notifies the user of each failed disk, which the
// recovery leaves out, and returns any other error.
func (r *kitRebuild) reportFailed(places []string) error {
	for _, where := range places {
		switch err := r.run.finder.absenceError(where); {
		case err == nil, errors.Is(err, fsapi.NotExist) && r.run.Config.Group != 0: // a group need not use every bucket
		case r.diskFailed(where, err):
			r.req.Notify("the drive at " + where + " cannot be used: " + problem.OneLine(err))
		default:
			return fsapi.Errorf(fsapi.KindOf(err), "open drive %s: %w", where, err)
		}
	}
	return nil
}

// survey compares the restored records with the drives that are there.
func (r *kitRebuild) survey(ctx context.Context, m *meta.Store) error {
	recs, err := m.Drives(ctx)
	if err != nil {
		return err
	}
	f := r.run.finder
	r.missing = f.missing(recs)
	// Ignore the spare drives that an earlier attempt of this recovery has created. No server has used them,
	// and makeWritable adds them again.
	for _, s := range slices.Clone(f.found) {
		recorded := slices.ContainsFunc(recs, func(rec meta.DriveRecord) bool { return rec.ID == s.drive.Info().ID })
		if !recorded && isSpare(r.run.Dir, s.where) {
			f.drop(s.where, nil)
		}
	}
	if err := r.setEmptiedApart(ctx, m); err != nil || len(r.missing) == 0 {
		return err
	}
	return r.measureLoss(ctx, m, func(id fsapi.DriveID) bool { return f.byID(id) == nil })
}

// measureLoss sets r.lost and r.newer. It also lists the drives, because the metadata backup on a drive lags
// behind its segments: the latest copies, and segments merged from small ones for an upload, have no records
// yet.
func (r *kitRebuild) measureLoss(ctx context.Context, m *meta.Store, gone func(fsapi.DriveID) bool) (err error) {
	if r.lost, err = drives.UnreadableWithout(ctx, m, gone); err != nil || r.lost == 0 {
		return err
	}
	unrecorded, _ := adopt.Find(ctx, r.run.finder.drives()) // what cannot be listed counts as lost
	err = m.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		switch parts := unrecorded[s.ID]; {
		case parts == nil || slices.ContainsFunc(fsapi.SurvivingCopies(s.Copies, gone), func(c fsapi.Placement) bool { return c.Readable() }):
		case len(parts.Replicas()) > 0:
			r.lost -= s.LiveBytes
		case slices.ContainsFunc(parts, func(shard adopt.Part) bool { return !isRecordedOn(&s.Segment, shard.Drive) }):
			return true
		}
		delete(unrecorded, s.ID)
		return true
	})
	r.newer = len(unrecorded) > 0
	return err
}

func isRecordedOn(s *fsapi.Segment, id fsapi.DriveID) bool {
	return slices.ContainsFunc(s.Copies, func(c fsapi.Placement) bool { return slices.Contains(c.Drives, id) })
}

// setEmptiedApart moves the drives that are leaving and hold nothing from missing to emptied.
func (r *kitRebuild) setEmptiedApart(ctx context.Context, m *meta.Store) error {
	for _, rec := range r.missing {
		if rec.Kind == drives.KindNode || !drives.WantedState(rec).Leaving() {
			continue
		}
		holds := false
		err := m.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
			holds = isRecordedOn(&s.Segment, rec.ID)
			return !holds
		})
		if err != nil {
			return err
		}
		if !holds {
			r.emptied = append(r.emptied, rec.ID)
		}
	}
	r.missing = slices.DeleteFunc(r.missing, func(rec meta.DriveRecord) bool { return slices.Contains(r.emptied, rec.ID) })
	return nil
}

// risks returns the sentences that the user must confirm: the missing drives and metadata, and their
// consequences.
func (r *kitRebuild) risks(p *Plan) (list []string) {
	for _, rec := range r.missing {
		list = append(list, "Drive "+r.run.finder.notFound(rec)+".")
	}
	if len(list) > 0 {
		cost := "All files as of that time can be read from the other drives."
		if r.lost > 0 {
			cost = "Up to " + units.Size(r.lost).Short() + " of files cannot be read until a missing drive is back."
		}
		if r.lost > 0 && r.newer {
			cost += " It may be less: the other drives have data that is newer than their metadata. " +
				"Strake searches that next, and names the files that it does not find."
		}
		list = append(list, cost+" A missing drive may have newer metadata, with later changes: "+
			"if you still have it, connect it and run this command again before you start the server. "+
			"If it returns after that, 'strake status' shows how to get its files. "+
			"Once you replace or remove the drive, status no longer notices it: stop the server and run 'strake meta restore --undo --drive PATH' instead.")
	}
	list = append(list, p.ContentLines(drives.MaxFilesInMessage)...)
	if p.gap != nil {
		list = append(list, gapAdvice(p.gap)+".")
	}
	if r.leftEngine != "" {
		list = append(list, r.leftEngine)
	}
	if r.kit.Cluster && r.run.Config.Group == 0 {
		list = append(list, "This store is a cluster, and Strake cannot tell from here whether it still runs. "+
			"All its voters must be off, and must not start again with their old data directories.")
	}
	return list
}

// ask implements consent.ask.
func (r *kitRebuild) ask(p *Plan) error {
	if r.resumed != nil {
		if err := r.resumed.covers(p, r.missing); err != nil {
			return err
		}
	}
	return r.confirm(r.risks(p))
}

func (r *kitRebuild) confirm(risks []string) error {
	if len(risks) == 0 {
		return nil
	}
	return r.req.Confirm(risks)
}

// installShared sets up the data directory as a cache of the bucket or of TiKV. The metadata there needs no
// restore, unless its journal has a gap, or it has late files.
func (r *kitRebuild) installShared(ctx context.Context) error {
	if err := r.unlockShared(ctx, r.run); err != nil {
		return err
	}
	takeOver := "This machine takes the store in " + r.run.Config.Engine.URL + " over. A server that still runs on it stops writing."
	accepted := consent{acceptLoss: r.req.AcceptLoss, ask: func(*Plan) error { return r.confirm(append(r.missingKitDrives(), takeOver)) }}
	if err := accepted.check(&r.gapPlan); err != nil {
		return err
	}
	r.run.pending.Current, r.run.pending.Spares = true, true
	r.finder.found = slices.DeleteFunc(r.finder.found, func(s probeResult) bool { return drives.IsURL(s.where) }) // the engine fences those
	if err := r.takeDrives(ctx); err != nil {
		return err
	}
	if err := r.clear(); err != nil {
		return err
	}
	kept, err := json.Marshal(r.engine())
	if err == nil {
		err = osfs.ReplaceFile(r.run.FS, filepath.Join(r.run.Dir.Path, config.KeptEngineFile), kept, 0o600)
	}
	if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "note where the store is")
	}
	objects, err := r.run.SharedPart(ctx, datadir.BucketKeys)
	if err != nil {
		return err
	}
	r.run.OnClose(objects.Close)
	shared := r.run.KeyringIn(ctx, objects)
	data, err := shared.Load()
	if err == nil {
		err = r.run.putKeyring(data)
	}
	if err != nil {
		return err
	}
	r.run.KeyFS = shared
	if err := r.letServerOpen(ctx); err != nil {
		return err
	}
	if r.late { // before a server may finish the recovery, which it would do without this
		if err := r.run.completeBucket(ctx); err != nil {
			return err
		}
	}
	if err := r.allowResume(); err != nil || r.gapPlan.journalGap == nil {
		return err
	}
	out, err := r.run.closeGap(ctx, &r.gapPlan, r.run.completeInBucket)
	for _, line := range out.Unfinished {
		r.run.notify(line)
	}
	return err
}

// letServerOpen ensures that a server on this machine can unlock the keyring without the kit. If no configured
// password or key opens it, the given password or a generated one replaces the store's.
func (r *kitRebuild) letServerOpen(ctx context.Context) error {
	keks, err := r.run.KEKs(func(w keyring.Wrapper) keyring.Wrapper { return w })
	if err != nil {
		return err
	}
	if keys, err := keyring.OpenWith(ctx, r.run.KeyFS, r.run.Dir.Keyring(), keks...); err == nil {
		return keys.Close()
	}
	keys, err := keyring.OpenWith(ctx, r.run.KeyFS, r.run.Dir.Keyring(), r.kit.Key.KEK())
	if err != nil {
		return err
	}
	r.run.OnClose(keys.Close)
	password, err := r.run.FreshKEK(keyring.KindPassword.String(), "")
	if err == nil {
		err = keys.Wrap(ctx, password)
	}
	if err != nil || r.run.Config.Group != 0 {
		return err
	}
	r.announcePassword(&r.run.Node)
	return nil
}

// reviewMissing measures again how much data is only on the missing drives. survey could not count the segments
// that have been adopted since, such as those merged from small ones for an upload.
func (r *kitRebuild) reviewMissing(ctx context.Context, m *meta.Store) error {
	if len(r.missing) == 0 {
		return nil
	}
	missing := func(id fsapi.DriveID) bool {
		return slices.ContainsFunc(r.missing, func(rec meta.DriveRecord) bool { return rec.ID == id })
	}
	if err := dropDeadOnMissing(ctx, m, missing); err != nil || r.lost == 0 {
		return err
	}
	lost, err := drives.UnreadableWithout(ctx, m, missing)
	if err == nil && lost < r.lost {
		r.req.Notify(units.Size(r.lost-lost).Short() + " of files were found in the newer data of the other drives")
	}
	return err
}

// report tells the user how the recovered store differs from the lost one.
func (r *kitRebuild) report(ctx context.Context, n *store.Store) error {
	if r.run.Config.Group == 0 {
		r.mount = recordedMount(ctx, n.Meta)
	}
	if err := r.reviewMissing(ctx, n.Meta); err != nil {
		return err
	}
	if name := drives.MachineName(n.Drives); name != drives.ThisMachine && r.run.Config.Group == 0 {
		r.req.Notify("this machine is now node " + name + ": it takes the name of the cluster's last leader")
	}
	for _, d := range n.Drives.List() {
		if d.Err == nil || drives.WantedState(d.DriveRecord) == drive.Retired {
			continue
		}
		command, err := commandForLost(ctx, n, d.DriveRecord)
		if err != nil {
			return err
		}
		r.req.Notify("drive " + d.Name + " is missing, and is used again if it comes back. If it is gone for good: " + command)
	}
	for _, p := range n.Drives.Guard.PreservedProblems() {
		r.req.Notify(p.Line)
	}
	return n.Meta.Sync(ctx)
}

// commandForLost returns the command that deals with a drive which is gone for good.
func commandForLost(ctx context.Context, n *store.Store, rec meta.DriveRecord) (string, error) {
	node, _, onNode := drives.SplitNodePath(rec.Where)
	if onNode && node != drives.MachineName(n.Drives) { // this machine has the lost leader's name, and cannot remove itself
		return "strake cluster remove " + node, nil
	}
	remove := shell.Command("strake drive remove %s", rec.Name)
	if onNode || drives.WantedState(rec).Leaving() {
		return remove, nil
	}
	if rec.Name != drives.MainDrive || rec.Kind != drives.KindDir {
		return shell.Command("strake drive replace %s NEW", rec.Name), nil
	}
	// The drive that a new store makes for itself needs no successor if it held no files, and its tier has others.
	own := 0
	for _, d := range n.Drives.List() {
		if d.ID != rec.ID && d.Tier == rec.Tier && !drives.WantedState(d.DriveRecord).Leaving() {
			own++
		}
	}
	needed, err := holdsLiveData(ctx, n.Meta, rec.ID)
	if own > 0 && !needed {
		return remove, err
	}
	return shell.Command("strake drive replace %s NEW", rec.Name), err
}
