package bucket

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"strings"
	"sync"
	"testing"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/twin"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// beforeManifest calls a function before each read of a manifest.
type beforeManifest struct {
	object.Store
	call func()
}

func (s beforeManifest) Get(ctx context.Context, key string, off int64, p []byte) (int, object.Object, error) {
	if strings.Contains(key, prefixManifest) {
		s.call()
	}
	return s.Store.Get(ctx, key, off, p)
}

func TestReplacedHistoryStays(t *testing.T) {
	im, _ := killed(t)
	ctx, lost := t.Context(), journalKey(20)
	options := func(s object.Store, acceptLoss bool, former *History) Options {
		o := manual(s)
		o.AcceptLoss, o.Former, o.GarbageAge = acceptLoss, former, 1
		return o
	}

	// An interrupted attempt leaves nothing that would be applied once the object is back.
	s := im.without(t, lost, twin.Key(lost))
	e := writer(t, options(s, true, nil))
	for i := range 5 {
		fill(t, e, 100+i, 1)
	}
	must(t, e.Close())
	overwrite(t, s, lost, im[lost])
	wantKeys(t, follower(t, manual(s)), 5)

	overwrite(t, s, lost, nil)
	e = writer(t, options(s, true, nil))
	former, err := e.Replaced(ctx)
	must(t, err)
	must(t, e.Replace(ctx))
	e = writer(t, options(s, false, nil))
	for _, g := range e.s.garbageFor(&manifest{}) { // as after a compaction of all tables
		if im[g.key] != nil && g.sinceUnixMilli != keptSince {
			t.Errorf("%s would expire", g.key)
		}
	}
	overwrite(t, s, lost, im[lost])
	for i := range 3 {
		fill(t, e, 200+i, 1)
		must(t, e.Checkpoint(ctx))
	}
	wantKeys(t, e, 6)
	wantKeys(t, follower(t, options(s, false, &former)), 5)
	overtaken := beforeManifest{s, sync.OnceFunc(func() {
		manifest := e.s.chain.current.manifestKey()
		must(t, e.Checkpoint(ctx))
		must(t, s.Delete(ctx, manifest, twin.Key(manifest)))
	})}
	wantKeys(t, follower(t, options(overtaken, false, &former)), 5)

	must(t, e.ReleaseFormer(ctx))
	if _, err := Follow(ctx, options(s, false, &former)); !errors.Is(err, fsapi.NotExist) {
		t.Errorf("a released history: %v", err)
	}
	wantKeys(t, writer(t, manual(s)), 6)
}

func TestFollowerRepairsBesideWriter(t *testing.T) {
	im, _ := killed(t)
	for key, body := range im {
		s := im.without(t)
		e := writer(t, manual(s))
		whole := imageOf(t, s)
		overwrite(t, s, key, body[:len(body)/2])
		found, err := follower(t, manual(s)).CheckObjects(t.Context(), false, true)
		if err != nil || len(found) != 1 || !found[0].Repaired || !maps.EqualFunc(whole, imageOf(t, s), bytes.Equal) {
			t.Fatalf("%s: found %v, %v", key, found, err)
		}
		fill(t, e, 5, 1)
		must(t, e.Checkpoint(t.Context()))
	}
}
