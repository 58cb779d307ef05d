package bucket

import (
	"bytes"
	"errors"
	"maps"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/mem"
	"github.com/strakefs/strake/internal/backend/object/twin"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// image is the content of a bucket.
type image map[string][]byte

func imageOf(t *testing.T, s object.Store) image {
	im := image{}
	must(t, s.List(t.Context(), "", "", func(o object.Object) (err error) {
		im[o.Key], _, err = object.ReadAll(t.Context(), s, o.Key, o.Size, maxPlaintextBytes)
		return err
	}))
	return im
}

// without returns a new bucket with the image, except for the keys that have one of the prefixes.
func (im image) without(t *testing.T, prefixes ...string) object.Store {
	s := opened(t, mem.New(mem.Options{}))
	for key, body := range im {
		if !slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(key, p) }) {
			overwrite(t, s, key, body)
		}
	}
	return s
}

// overwrite removes the object if body is nil.
func overwrite(t *testing.T, s object.Store, key string, body []byte) {
	if must(t, s.Delete(t.Context(), key)); body != nil {
		_, err := object.PutBytes(t.Context(), s, key, body, object.Condition{})
		must(t, err)
	}
}

// manual returns the options of a new machine that does nothing in the background.
func manual(s object.Store) Options {
	o := small(s, osfstest.NewMem(osfstest.MemOptions{}))
	o.CheckpointBytes, o.CheckpointObjects, o.disableCompactions = math.MaxInt64, math.MaxInt64, true
	o.PollMin, o.PollMax = 1<<60, 1<<60
	return o
}

func writer(t *testing.T, o Options) *Engine {
	t.Helper()
	e, err := Open(t.Context(), o)
	must(t, err)
	t.Cleanup(func() { _ = e.Close() }) // it may have been fenced
	return e
}

func follower(t *testing.T, o Options) *Follower {
	t.Helper()
	f, err := Follow(t.Context(), o)
	must(t, err)
	t.Cleanup(func() { must(t, f.Close()) })
	return f
}

func wantKeys(t *testing.T, e kv.Engine, want int) {
	t.Helper()
	if n := len(contents(t, e)); n != want {
		t.Fatalf("%d keys, want %d", n, want)
	}
}

func scrub(t *testing.T, e *Engine, deep, repair bool) []twin.Damage {
	t.Helper()
	found, err := e.CheckObjects(t.Context(), deep, repair)
	must(t, err)
	return found
}

// killed returns what a start needs after a kill, and an older head. Of five keys, one is in a table, and the others are in the
// journal objects 10 and 19 to 21. Object 11 is a fence.
func killed(t *testing.T) (im image, oldHead []byte) {
	s := image{}.without(t)
	e := writer(t, manual(s))
	fill(t, e, 0, 1)
	oldHead = imageOf(t, s)[keyHead]
	must(t, e.Checkpoint(t.Context()))
	fill(t, e, 1, 1)
	e = writer(t, manual(s))
	for i := range 3 {
		fill(t, e, 2+i, 1)
	}
	im = imageOf(t, s)
	maps.DeleteFunc(im, func(key string, _ []byte) bool {
		n, ok := parseJournalKey(strings.TrimPrefix(key, twin.Prefix))
		return ok && n < 10
	})
	return im, oldHead
}

// TestSingleFault damages each object in turn, first before a start and then under the running writer.
func TestSingleFault(t *testing.T) {
	im, oldHead := killed(t)
	for key, body := range im {
		faults := map[string][]byte{"removed": nil, "truncated": body[:len(body)/2], "flipped": bytes.Clone(body)}
		faults["flipped"][len(body)-1] ^= 1
		if strings.HasSuffix(key, keyHead) {
			faults["older"] = oldHead
		}
		for name, damaged := range faults {
			t.Run(key+"/"+name, func(t *testing.T) {
				s := im.without(t)
				overwrite(t, s, key, damaged)
				wantKeys(t, follower(t, manual(s)), 5)
				e := writer(t, manual(s))
				wantKeys(t, e, 5)
				scrub(t, e, true, true)
				healed := imageOf(t, s)
				if primary := strings.TrimPrefix(key, twin.Prefix); !bytes.Equal(healed[primary], healed[twin.Key(primary)]) {
					t.Fatal("the copies differ")
				}

				overwrite(t, s, key, damaged)
				for _, repair := range []bool{false, true} {
					found := scrub(t, e, name == "flipped", repair)
					if len(found) != 1 || found[0].Repaired != repair || !strings.Contains(found[0].Err.Error(), key) {
						t.Fatalf("repair=%v found %v", repair, found)
					}
				}
				if !maps.EqualFunc(healed, imageOf(t, s), bytes.Equal) {
					t.Fatal("the scrub has not restored the object")
				}
				overwrite(t, s, key, damaged)
				fill(t, e, 5, 1)
				must(t, e.Checkpoint(t.Context()))
			})
		}
	}
}

func TestShallowScrubRequests(t *testing.T) {
	b := mem.New(mem.Options{})
	e := writer(t, manual(opened(t, b)))
	fill(t, e, 0, 1)
	must(t, e.Checkpoint(t.Context()))
	fill(t, e, 1, 1)
	var lists, downloads atomic.Int64
	b.SetRule(func(r mem.Request) mem.Outcome {
		if r.Op == mem.List {
			lists.Add(1)
		} else if strings.Contains(r.Key, prefixJournal) || strings.Contains(r.Key, prefixTable) {
			downloads.Add(1)
		}
		return mem.Outcome{}
	})
	if found := scrub(t, e, false, true); len(found) != 0 || lists.Load() != 2 || downloads.Load() != 0 {
		t.Fatalf("found %v with %d listings and %d downloads, want only a listing of each copy", found, lists.Load(), downloads.Load())
	}
}

func TestOlderStoreGainsTwins(t *testing.T) {
	im, _ := killed(t)
	if found := scrub(t, writer(t, manual(im.without(t, twin.Prefix))), true, false); len(found) > 0 {
		t.Error(found)
	}
}

func TestHeadIsDerived(t *testing.T) {
	im, _ := killed(t)
	s := im.without(t, twin.Prefix, keyHead)
	wantKeys(t, follower(t, manual(s)), 5)
	e := writer(t, manual(s))
	if found := scrub(t, e, true, false); len(found) != 1 || !found[0].Repaired {
		t.Error(found)
	}
	fill(t, e, 5, 1)
	wantKeys(t, writer(t, manual(s)), 6)
}

func TestRefusedStartWritesNothing(t *testing.T) {
	im, _ := killed(t)
	for _, lost := range []string{prefixManifest, prefixTable, journalKey(10), journalKey(11), journalKey(19), journalKey(20)} {
		s := im.without(t, lost, twin.Key(lost))
		before := s.Requests().Puts
		_, err := Open(t.Context(), manual(s))
		if n := s.Requests().Puts - before; !errors.Is(err, fsapi.Corrupt) || !strings.Contains(err.Error(), lost) || n > 0 {
			t.Errorf("without %s: %d PUTs, %v", lost, n, err)
		}
	}
}

func TestAcceptLoss(t *testing.T) {
	im, _ := killed(t)
	for n, want := range map[uint64]struct{ keys, later int }{10: {1, 3}, 11: {5, 0}, 20: {3, 1}} {
		s := im.without(t, journalKey(n), twin.Key(journalKey(n)))
		accepting := func() Options { o := manual(s); o.AcceptLoss = true; return o }
		wantKeys(t, follower(t, accepting()), want.keys)
		e := writer(t, accepting())
		if want.later > 0 { // an interrupted attempt changes nothing
			fill(t, e, 100, 10)
			must(t, e.Close())
			if _, err := Follow(t.Context(), manual(s)); !errors.Is(err, fsapi.Corrupt) {
				t.Fatalf("the gap at %d is gone: %v", n, err)
			}
			e = writer(t, accepting())
		}
		later := 0
		if loss := e.Loss(); loss != nil {
			must(t, loss.Later(t.Context(), func(kv.Batch) error { later++; return nil }))
		}
		if later != want.later {
			t.Errorf("%d batches after the gap at %d, want %d", later, n, want.later)
		}
		fill(t, e, 200, 1)
		must(t, e.Checkpoint(t.Context()))
		wantKeys(t, writer(t, manual(s)), want.keys+1)
	}
}

func TestRunningWriterClosesGap(t *testing.T) {
	im, _ := killed(t)
	s := im.without(t)
	e := writer(t, manual(s))
	must(t, s.Delete(t.Context(), journalKey(19), twin.Key(journalKey(19))))
	if found := scrub(t, e, false, true); len(found) != 1 || !found[0].Repaired {
		t.Error(found)
	}
	wantKeys(t, writer(t, manual(s)), 5)
}

// TestIdleFollower: a poll is one request, and yet gets past a lost primary.
func TestIdleFollower(t *testing.T) {
	s := image{}.without(t)
	e, f := writer(t, manual(s)), follower(t, manual(s))
	poll := func() {
		for range 4 {
			_, err := f.publishNewObjects(t.Context(), f.pollJournal)
			must(t, err)
		}
	}
	want := s.Requests().Gets + 5
	poll()
	must(t, e.CheckFence(t.Context()))
	if got := s.Requests().Gets; got != want {
		t.Errorf("%d GETs, want %d", got, want)
	}
	fill(t, e, 0, 1)
	must(t, s.Delete(t.Context(), journalKey(f.nextNumber)))
	poll()
	wantKeys(t, f, 1)
}

// TestFenceWithOneCopy: either copy keeps the earlier writer out. Older releases write only the primary.
func TestFenceWithOneCopy(t *testing.T) {
	for _, lost := range twin.Keys(journalKey(1 + epochGap)) {
		s := image{}.without(t)
		old := writer(t, manual(s))
		fill(t, writer(t, manual(s)), 0, 2)
		must(t, s.Delete(t.Context(), lost))
		_, err := old.Update(t.Context(), kv.UpdateOptions{Sync: true}, func(tx kv.Tx) error { tx.Put([]byte("k"), nil); return nil })
		wantFenced(t, err)
		wantKeys(t, writer(t, manual(s)), 2)
	}
}
