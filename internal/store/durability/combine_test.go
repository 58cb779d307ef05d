package durability

import (
	"math"
	"math/rand/v2"
	"testing"
)

// folder is a share of a store, with its data shards and parts on six disks, on three more, and in a bucket.
type folder struct {
	share    float64
	k, parts [3]int
}

func lossOfStore(t *testing.T, bytes int64, folders []folder) float64 {
	var all []Risk
	for _, f := range folders {
		s := System{Bytes: bytes, Segment: min(bytes>>12, 64<<20)}
		for tier, disks := range [][]string{{"a", "b", "c", "d", "e", "f"}, {"x", "y", "z"}} {
			if f.parts[tier] > 0 {
				s.Copies = append(s.Copies, Copy{Site: "here", Disks: disks, Drives: &Drives{K: f.k[tier], M: f.parts[tier] - f.k[tier], Count: len(disks)}})
			}
		}
		if f.parts[2] > 0 {
			s.Copies = append(s.Copies, Copy{Disks: []string{"bucket"}, Bucket: &Bucket{ObjectLoss: Figure{1e-11, Stated}}})
		}
		risks, err := Risks(s, f.share)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, risks...)
	}
	loss, _ := Combine(all)
	return loss
}

func TestMoreCopiesNeverRaiseTheChance(t *testing.T) {
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		bytes, folders := int64(1)<<(20+r.IntN(26)), make([]folder, 1+r.IntN(3))
		for i := range folders {
			f, tier := folder{share: 1 / float64(len(folders)), k: [3]int{1 + r.IntN(4), 1 + r.IntN(2), 1}}, r.IntN(3)
			f.parts[tier] = f.k[tier]
			folders[i] = f
		}
		before := lossOfStore(t, bytes, folders)
		for range 16 {
			i, tier := r.IntN(len(folders)), r.IntN(3)
			if r.IntN(4) == 0 { // for half of it only
				folders[i].share /= 2
				folders = append(folders, folders[i])
			}
			f := &folders[i]
			f.parts[tier] = min(max(f.parts[tier]+1, f.k[tier]), [3]int{6, 3, 1}[tier])
			after := lossOfStore(t, bytes, folders)
			if after > before*(1+1e-9) {
				t.Errorf("seed %d: from %g to %g with more on tier %d for folder %d of %v", seed, before, after, tier, i, folders)
			}
			before = after
		}
	}
}

func TestIndependentRisksAddUpAndAFireCountsOnce(t *testing.T) {
	k := [3]int{1, 1, 1}
	got := lossOfStore(t, 1<<20, []folder{{0.5, k, [3]int{1}}, {0.5, k, [3]int{0, 1}}})
	if want := 1 - math.Pow(1-AssumedAFR, 9)*(1-AssumedDomain); math.Abs(got-want) > 1e-6 {
		t.Errorf("%g, want %g", got, want)
	}
	r, err := Evaluate(System{Bytes: 1 << 30, Segment: 1 << 20, Ingest: Figure{100, Given}, Copies: []Copy{
		{Site: "here", Drives: &Drives{K: 1, M: 2, Count: 3}}, {Site: "here", Pending: Figure{0.01, Given}, Drives: &Drives{K: 1, Count: 1}},
	}})
	if err != nil || math.Abs(r.Loss-AssumedDomain) > 1e-6 {
		t.Errorf("new and old data at one site: %g, %v", r.Loss, err)
	}
}

func TestOdds(t *testing.T) {
	for p, want := range map[float64]string{1: "1 in 1", 0.4: "1 in 2.5", 0.016: "1 in 63", 0.001001: "1 in 1,000", 1.23e-5: "1 in 81,000", 1e-9: "less than 1 in 1,000,000", 0: "less than 1 in 1,000,000"} {
		if got := Odds(p); got != want {
			t.Errorf("%g: %s", p, got)
		}
	}
}
