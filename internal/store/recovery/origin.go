package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// A backup, dump or drive of a store in a bucket is restored to another prefix, or to a data directory. The metadata in the old prefix is
// then the one that is replaced, although it stays as it is.

// homeSetting holds, as JSON, the URL of the bucket to which the last restore has written the metadata; "" for any other engine.
const homeSetting = "restore.home"

// origin is the bucket that held the metadata when a backup or dump was made.
type origin struct {
	url        string // "": there is none, or it has nothing newer
	keyring    []byte // wrapped; nil unless rebuild.present was read from there
	generation uint64 // of keyring
}

func (r *rebuild) recordHome(ctx context.Context, s *staged) error {
	home := ""
	if r.Config.Engine.Bucket() {
		home = r.Config.Engine.URL
	}
	return s.meta.PutSettingJSON(ctx, homeSetting, home)
}

// homeOf returns the URL of the bucket that m was in, or "". A store that was created in a bucket has its first drive there.
func homeOf(ctx context.Context, m *meta.Store) (home string, err error) {
	if found, err := m.SettingJSON(ctx, homeSetting, "the location of the metadata", &home); err != nil || found {
		return home, err
	}
	recs, err := m.Drives(ctx)
	for _, rec := range recs {
		path, _, _ := strings.Cut(rec.Where, "?")
		if rec.Name == drives.MainDrive && rec.Kind == drives.KindBucket && strings.HasSuffix(path, "/"+datadir.BucketData) {
			return datadir.Below(rec.Where, "..")
		}
	}
	return "", err
}

// openOrigin sets r.origin, and makes its metadata r.present if it is the newest. An origin that cannot be read is the usual
// reason for a restore, and only a warning.
func (r *rebuild) openOrigin(ctx context.Context, s *staged) error {
	url, err := homeOf(ctx, s.meta)
	if err != nil || url == "" {
		return err
	}
	if r.present != nil && r.present.local {
		// The data directory's own metadata is the one that is replaced.
		return nil
	}
	found, there, err := r.readOrigin(ctx, url)
	if err != nil {
		r.origin.url = url // an undo leads there if it is repaired
		s.Warnings = append(s.Warnings, fmt.Sprintf("the metadata in %s cannot be read (%s), and may have later changes: "+
			"if you revoked anybody's access lately, do so again", url, problem.OneLine(err)))
		return ctx.Err()
	}
	continues, err := there.continues(ctx, s)
	if err != nil {
		return errors.Join(err, there.close())
	}
	laterThanRestored := there.stamp > s.end.Stamp
	behindPresent := r.present != nil && there.stamp < r.present.stamp
	if !continues || !laterThanRestored || behindPresent {
		// It knows nothing that this restore would take back.
		return there.close()
	}
	err = r.closePresent()
	r.present, r.image, r.origin = there, nil, found
	return err
}

// readOrigin opens the metadata in a bucket, provided that its keyring opens. The caller closes it.
func (r *rebuild) readOrigin(ctx context.Context, url string) (origin, *state, error) {
	o := origin{url: url}
	objects, err := r.Part(ctx, url, datadir.BucketKeys)
	if err != nil {
		return o, nil, err
	}
	r.OnClose(objects.Close)
	if o.keyring, err = r.KeyringIn(ctx, objects).Load(); err != nil {
		return o, nil, err
	}
	if o.generation, err = keyring.Generation(o.keyring); err != nil {
		return o, nil, err
	}
	if o.generation > r.Keys.Generation() { // its data may need the later keys
		keys, err := datadir.UnlockCopy(ctx, &r.Node, o.keyring)
		if err != nil {
			return o, nil, err
		}
		r.OnClose(keys.Close)
	}
	there, err := r.openBucket(ctx, "origin", url)
	return o, there, err
}

// continues reports whether s can be a later state of restored, and not one that the store has left behind when it moved.
func (s *state) continues(ctx context.Context, restored *staged) (bool, error) {
	then, err := restored.meta.Timeline(ctx)
	if err != nil {
		return false, err
	}
	now, err := s.meta.Timeline(ctx)
	if err != nil {
		return false, err
	}
	if len(then.Starts) == 0 { // releases up to 0.24.0 recorded none; then only a backup has a position to compare
		return len(now.Starts) > 0 || restored.end.Stamp != 0, nil
	}
	last := then.Starts[len(then.Starts)-1]
	forgotten := now.Version > then.Version || len(now.Starts) > 0 && now.Starts[0].Number > last.Number
	return forgotten || slices.ContainsFunc(now.Starts, func(o meta.Start) bool { return o.Number == last.Number && o.Time.Equal(last.Time) }), nil
}
