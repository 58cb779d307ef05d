package tolerance_test

import (
	"math/bits"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/tolerance"
)

// On random layouts, every shortcut agrees with trying each set of failed domains.
func TestAgainstEveryFailure(t *testing.T) {
	const domains = 5
	rnd := rand.New(rand.NewPCG(1, 2))
	for range 3000 {
		var copies []fsapi.Placement
		in, stripes := []int{-1}, 0 // by drive
		for range 1 + rnd.IntN(3) {
			c := fsapi.Placement{K: rnd.IntN(2) * (1 + rnd.IntN(3))}
			for range max(1, c.K) + rnd.IntN(3) {
				c.Drives, in = append(c.Drives, fsapi.DriveID(len(in))), append(in, rnd.IntN(domains))
			}
			copies, stripes = append(copies, c), stripes+min(c.K, 1)
		}
		damaged := tolerance.Without(fsapi.DriveID(rnd.IntN(len(in))))
		name := func(id fsapi.DriveID) string { return strconv.Itoa(in[id]) }
		readable := func(failed uint) bool {
			return tolerance.Readable(copies, func(id fsapi.DriveID) bool { return damaged(id) || failed>>in[id]&1 != 0 })
		}
		want := domains
		for failed := range uint(1 << domains) {
			if !readable(failed) {
				want = min(want, bits.OnesCount(failed)-1)
			}
		}
		if got := tolerance.Failures(copies, damaged, name); got < want || got > want && (stripes < 2 || want < 1) {
			t.Fatalf("%+v in %v tolerates %d failures, want %d", copies, in, got, want)
		}
		left := fsapi.SurvivingCopies(copies, damaged)
		if len(left) == 1 {
			counts := make([]int, domains)
			for _, id := range slices.DeleteFunc(slices.Clone(left[0].Drives), damaged) {
				counts[in[id]]++
			}
			if got := tolerance.OfCounts(left[0].K, counts); got != want {
				t.Fatalf("%+v in %v: OfCounts is %d, want %d", left, in, got, want)
			}
		}
		var l tolerance.Layout
		l.Reset(left, func(id fsapi.DriveID) tolerance.Place { return tolerance.Place{name(id)} })
		for i, first := range l.Names(0) {
			ok, critical := l.Without(0, i)
			for k, second := range l.Names(0) {
				if got := ok && !slices.Contains(critical, k); got != readable(1<<(first[0]-'0')|1<<(second[0]-'0')) {
					t.Fatalf("%+v in %v: readable without %s and %s is %v", left, in, first, second, got)
				}
			}
		}
	}
}

func TestLocalCopiesDoNotReplaceABucket(t *testing.T) {
	local := []fsapi.CopySpec{{Tier: "hot", Replicas: 3}}
	offsite := []fsapi.CopySpec{{Tier: "hot", Replicas: 1}, {Tier: "cold", Replicas: 1}}
	if !tolerance.Lowers(offsite, local) || !tolerance.Lowers(local, offsite) || tolerance.Lowers(offsite, fsapi.JoinCopies(local, offsite)) {
		t.Error("only both together replace either")
	}
	fire := []tolerance.Drive{{Tier: "hot", Disk: "a", Fails: true}, {Tier: "hot", Disk: "b", Fails: true}, {Tier: "cold", Disk: "bucket"}}
	got := []tolerance.Outcome{tolerance.AtWorst(local, fire), tolerance.AtWorst(offsite, fire), tolerance.AtWorst(local, fire[2:])}
	if want := []tolerance.Outcome{tolerance.Lost, tolerance.Survives, tolerance.Unplaced}; !slices.Equal(got, want) {
		t.Errorf("the outcomes are %v, want %v", got, want)
	}
}
