package survival_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/store/survival"
)

// store makes a store of drives written as "tier/node/disk", with one policy. A drive without a
// node is a bucket, and the disk "?" is unknown.
// Several nodes are voters; a single one has its metadata on its first disk
// and a current copy on every drive.
func store(t *testing.T, copies string, drives ...string) *survival.Store {
	t.Helper()
	p, err := policy.Parse("copies=" + copies)
	if err != nil {
		t.Fatal(err)
	}
	s := &survival.Store{Counted: true, Policies: []survival.Policy{{Volume: "main", Path: "/", Copies: p.Copies}}}
	add := func(kind, key string) bool {
		f := survival.Failure{Kind: kind, Key: key}
		fresh := key != "" && !slices.ContainsFunc(s.Failures, func(o survival.Failure) bool { return o.Kind == kind && o.Key == key })
		if fresh {
			s.Failures = append(s.Failures, f)
		}
		return fresh
	}
	for i, text := range drives {
		part := strings.Split(text, "/")
		at := survival.Place{Domain: part[1] + part[2], Node: part[1], Host: part[1], Unknown: part[2] == "?"}
		s.Drives = append(s.Drives, survival.Drive{Place: at, Name: string(rune('a' + i)), Tier: part[0], Disk: at.Domain, Writable: true})
		s.Metadata = append(s.Metadata, survival.MetadataCopy{Place: at, Primary: i == 0, Current: true})
		add(api.LossDisk, at.Domain)
		if at.Node != "." && add(api.LossNode, at.Node) {
			s.Nodes++
		}
	}
	s.DataDir, s.Voters = s.Drives[0].Place, s.Nodes > 1
	return s
}

func kinds(v api.Survival) string {
	var list []string
	for _, w := range v.Weaknesses {
		list = append(list, w.Kind+"/"+w.Failure)
	}
	return strings.Join(list, " ")
}

// An empty store is judged by what its policy would write.
func TestPolicies(t *testing.T) {
	for _, c := range []struct {
		copies, drives, want string
		disk, node           bool
	}{
		{"hot:1", "hot/./1", "metadata_alone/disk one_copy/disk", false, false},
		{"hot:1", "hot/./1 hot/./2", "one_copy/disk", false, false},
		{"hot:2", "hot/./1 hot/./2", "", true, false},
		{"hot:2", "hot/./1 hot/./1 warm/./2", "shared_disk/disk", false, false},
		{"hot:2", "hot/./1 hot/./1 hot/./2", "", true, false},
		{"hot:2", "hot/./1 hot/./?", "disks_unknown/disk", false, false},
		{"hot:1,cold:1", "hot/./? cold//s3", "", true, false},
		{"hot:2", "hot/./1 warm/./2", "copies_apart/disk", false, false},
		{"hot:1,cold:1", "hot/./1 cold//s3", "", true, false},
		{"hot:1,cold:1", "hot/./1 cold/./1 warm/./2", "copies_apart/disk", false, false},
		{"hot:1:evictable,cold:1", "hot/./1 cold//s3", "one_copy/disk", false, false},
		{"hot:4+2", "hot/./1 hot/./2 hot/./3 hot/./4", "", true, false}, // written as two replicas
		{"hot:4+2:min=5", "hot/./1 hot/./2 hot/./3 hot/./4", "copies_apart/disk", false, false},
		{"hot:2+1", "hot/./1 hot/./1 warm/./2", "shared_disk/disk", false, false},
		{"hot:1", "hot/n1/1 hot/n2/1 hot/n3/1", "one_copy/node", false, false},
		{"hot:2", "hot/n1/1 hot/n2/1 hot/n3/1", "", true, true},
		{"warm:2", "hot/n1/1 warm/n2/1 warm/n2/2 hot/n3/1", "copies_apart/node", false, false},
		{"hot:4+2", "hot/n1/1 hot/n1/2 hot/n2/1 hot/n2/2 hot/n3/1 hot/n3/2", "", true, true},
		{"hot:4+2", "hot/n1/1 hot/n1/2 hot/n1/3 hot/n1/4 hot/n2/1 hot/n3/1", "copies_apart/node", false, false},
		{"hot:1:evictable,cold:1", "hot/n1/1 hot/n2/1 hot/n3/1 cold//s3", "one_copy/disk", false, true},
	} {
		v := survival.Judge(store(t, c.copies, strings.Fields(c.drives)...))
		if got := kinds(v); got != c.want || v.AnyDisk != c.disk || v.AnyNode != c.node {
			t.Errorf("copies=%s on %s: %q, any disk %v, any node %v; want %q, %v, %v", c.copies, c.drives, got, v.AnyDisk, v.AnyNode, c.want, c.disk, c.node)
		}
		if text, err := json.Marshal(v); err != nil || !strings.Contains(string(text), `"weaknesses":[`) {
			t.Errorf("copies=%s on %s: the weaknesses are no list: %s, %v", c.copies, c.drives, text, err)
		}
	}
}

// Data that survives a disk is of no use without current metadata, and nothing is promised
// that is not known.
func TestFirstDisk(t *testing.T) {
	some := api.Amount{Segments: 1, Bytes: 100}
	for _, c := range []struct {
		name     string
		change   func(*survival.Store)
		survives bool
		want     string
	}{
		{"whole", func(*survival.Store) {}, true, ""},
		{"the metadata copy is behind", func(s *survival.Store) { s.Metadata[1].Current = false }, false, ""},
		{"a copy is not on durable record", func(s *survival.Store) { s.Unsynced = true }, false, ""},
		{"no metadata copy", func(s *survival.Store) { s.Metadata = s.Metadata[:1] }, false, "metadata_alone/disk"},
		{"not counted", func(s *survival.Store) { s.Counted = false }, false, ""},
		{"lost already", func(s *survival.Store) { s.Lost = some }, false, ""},
		{"unverified", func(s *survival.Store) { s.Unverified = some }, false, ""},
		{"old data has one copy", func(s *survival.Store) { s.Failures[0].Unreadable = some }, false, "data_alone/disk"},
		{"new data has one copy", func(s *survival.Store) { s.Failures[0].Unreadable, s.Failures[0].Writing = some, some }, false, ""},
	} {
		s := store(t, "hot:2", "hot/./1", "hot/./2")
		c.change(s)
		v := survival.Judge(s)
		if f := v.Failures[0]; f.Survives != c.survives || v.AnyDisk != c.survives || !f.CausesOutage || !f.LosesDataDir || f.Why == "" || kinds(v) != c.want {
			t.Errorf("%s: %+v", c.name, v)
		}
	}
}

// A node may fail only if every metadata group survives it.
func TestGroups(t *testing.T) {
	judge := func(change func(*survival.Store)) *api.Survival {
		s := store(t, "hot:2", "hot/n1/1", "hot/n2/1", "hot/n3/1")
		change(s)
		v := survival.Judge(s)
		return &v
	}
	whole := func(*survival.Store) {}
	for name, c := range map[string]struct {
		group *api.Survival
		want  bool
	}{
		"whole":     {judge(whole), true},
		"silent":    {nil, false},
		"no quorum": {judge(func(s *survival.Store) { s.Failures[1].NoQuorum = true }), false},
	} {
		v := judge(whole)
		survival.Merge(v, c.group, 1, verbatim, verbatim)
		if n1 := v.Failures[1]; v.AnyNode != c.want || n1.Survives != c.want || !c.want && !strings.HasPrefix(n1.Why, "group 1: ") {
			t.Errorf("%s: %+v", name, v)
		}
	}
}

// The guide plans with WouldSurvive, and status judges with verdicts: once all copies are written, they agree.
func TestVerdictsAgreeWithThePlan(t *testing.T) {
	const safe, loss = api.OutcomeSafe, api.OutcomeLoss
	one := api.Amount{Segments: 1, Bytes: 1 << 20}
	for _, c := range []struct {
		name, copies string
		drives       []string
		change       func(*survival.Store)
		want         [3]api.Outcome // of a disk, the machine and the house
	}{
		{"one disk", "hot:1", []string{"hot/./a"}, nil, [3]api.Outcome{loss, loss, loss}},
		{"two disks", "hot:2", []string{"hot/./a", "hot/./b"}, nil, [3]api.Outcome{safe, loss, loss}},
		{"a NAS", "hot:1,warm:1", []string{"hot/./a", "warm//nas"}, nil, [3]api.Outcome{safe, safe, loss}},
		{"an unused bucket", "hot:2", []string{"hot/./a", "hot/./b", "cold//far"}, nil, [3]api.Outcome{safe, loss, loss}},
		{"a bucket", "hot:1,cold:1", []string{"hot/./a", "cold//far"}, nil, [3]api.Outcome{safe, safe, safe}},
		{"no kit", "hot:1,cold:1", []string{"hot/./a", "cold//far"}, func(s *survival.Store) { s.NoKit = true }, [3]api.Outcome{api.OutcomeNeedsKit, api.OutcomeNeedsKit, api.OutcomeNeedsKit}},
		{"copies pending", "hot:2,cold:1", []string{"hot/./a", "hot/./b", "cold//far"}, func(s *survival.Store) {
			s.Failures[3].Unreadable, s.Failures[3].Writing, s.Failures[4].Unreadable, s.Failures[4].Writing = one, one, one, one
		}, [3]api.Outcome{safe, api.OutcomePending, api.OutcomePending}},
	} {
		s := store(t, c.copies, c.drives...)
		for i := range s.Drives {
			if s.Drives[i].Domain != "far" {
				s.Drives[i].Site, s.Metadata[i].Site = ".", "."
			}
		}
		s.DataDir.Site = "."
		s.Failures = append(s.Failures, survival.Failure{Kind: api.LossMachine, Key: "."}, survival.Failure{Kind: api.LossSite, Key: "."})
		if c.change != nil {
			c.change(s)
		}
		v := survival.Judge(s)
		if got := [3]api.Outcome{v.Verdicts[0].Outcome, v.Verdicts[1].Outcome, v.Verdicts[2].Outcome}; got != c.want {
			t.Errorf("%s: %+v, want %v", c.name, v.Verdicts, c.want)
		}
		for i, f := range v.Failures {
			if planned := s.WouldSurvive(s.Policies[0].Copies, s.Failures[i]); planned == (f.Verdict.Outcome == loss) {
				t.Errorf("%s: the plan says %v of %s, and status %+v", c.name, planned, f.Name, f.Verdict)
			}
		}
	}
}

// D16: that recovery needs the password must not hide that the newest data would be lost.
func TestMissingKitHidesNoLoss(t *testing.T) {
	some := api.Amount{Segments: 1, Bytes: 1 << 20}
	judge := func(noKit bool, change func(*survival.Store)) *api.Survival {
		s := store(t, "hot:1,cold:1", "hot/./a", "hot/./b", "cold//far")
		s.NoKit = noKit
		change(s)
		v := survival.Judge(s)
		return &v
	}
	whole := func(*survival.Store) {}
	waitsOn := func(failure int) func(*survival.Store) {
		return func(s *survival.Store) { s.Failures[failure].Writing, s.Failures[failure].Unreadable = some, some }
	}
	merged := func(v, group *api.Survival) *api.Survival {
		survival.Merge(v, group, 1, verbatim, verbatim)
		return v
	}
	for name, c := range map[string]struct {
		v    *api.Survival
		lost bool
	}{
		"all is copied":             {judge(true, whole), false},
		"data awaits its upload":    {judge(true, waitsOn(0)), true},
		"on another disk":           {judge(true, waitsOn(2)), true},
		"the metadata is behind":    {judge(true, func(s *survival.Store) { s.Unsynced = true }), true},
		"in a further group":        {merged(judge(true, whole), judge(true, waitsOn(0))), true},
		"only that group lacks one": {merged(judge(false, waitsOn(0)), judge(true, whole)), true},
	} {
		v := c.v.Verdicts[0]
		if v.Outcome != api.OutcomeNeedsKit || !strings.Contains(v.Why, "strake kit") || strings.Contains(v.Answer, "lost") != c.lost {
			t.Errorf("%s: %+v", name, v)
		}
	}
}

// "The last moments" must not stand for minutes.
func TestLaggingMetadata(t *testing.T) {
	for lacks, want := range map[time.Duration]string{
		10 * time.Second: "only the last moments are lost (the newest changes are still being copied)",
		5 * time.Minute:  "only the newest files are lost (the metadata has been behind since 13:55)",
	} {
		s := store(t, "cold:1", "hot/./1", "cold//s3")
		s.Now, s.Metadata[1].Current, s.Metadata[1].Lacks = time.Date(2027, 1, 31, 14, 0, 0, 0, time.UTC), false, lacks
		if v := survival.Judge(s).Failures[0].Verdict; v.Answer+" ("+v.Why+")" != want {
			t.Errorf("%v behind: %+v", lacks, v)
		}
	}
}

// A failed drill refutes each failure that takes at least as much, and no other.
func TestFailedDrill(t *testing.T) {
	for loses, want := range map[bool]api.Outcome{true: api.OutcomeLoss, false: api.OutcomeUnknown} {
		s := store(t, "hot:1,cold:1", "hot/./1", "cold//s3")
		s.Failures = append(s.Failures, survival.Failure{Kind: api.LossMachine, Key: "."})
		s.FailedDrill = &survival.FailedDrill{Drives: []string{"a"}, DataDir: true, LosesFiles: loses}
		v := survival.Judge(s)
		for i, want := range []api.Outcome{want, api.OutcomeSafe, want} {
			if f := v.Failures[i]; f.Verdict.Outcome != want || f.Survives != (want == api.OutcomeSafe) || v.AnyDisk {
				t.Errorf("without %s: %+v, survives: %v; want %s", f.Name, f.Verdict, f.Survives, want)
			}
		}
	}
}

func TestUnreachableDriveNeedsNoFurtherOne(t *testing.T) {
	got := survival.Judge(&survival.Store{Unreachable: 1, Failures: []survival.Failure{{Kind: api.LossDisk, Key: "a"}}})
	if remedy := got.Weaknesses[0].Remedy; !strings.HasPrefix(remedy, "Bring back") {
		t.Error(remedy)
	}
}

// Other copies do not help while the metadata is on its way to a bucket.
func TestMissingMetadataDoesNotBlameThePolicy(t *testing.T) {
	s := store(t, "hot:1,cold:1", "hot/./1", "cold//s3")
	s.Nodes, s.Metadata, s.Failures = 0, nil, []survival.Failure{{Kind: api.LossMachine, Key: "."}}
	if why := survival.Judge(s).Verdicts[0].Why; !strings.Contains(why, "metadata is confirmed on drive b") {
		t.Error(why)
	}
}

func verbatim(_ uint32, words string) string { return words }

// Replicas stand in only for new data: shards that have lost their parity are still at risk.
func TestStoredShardsWithoutParity(t *testing.T) {
	s := store(t, "hot:2+1", "hot/./1", "hot/./2")
	s.Failures[1].Unreadable = api.Amount{Segments: 1, Bytes: 100}
	if v := survival.Judge(s); v.AnyDisk || kinds(v) != "data_alone/disk" {
		t.Errorf("%+v", v)
	}
}

func TestRemedyMentionsUnreachableDrives(t *testing.T) {
	for unreachable, want := range []string{"Add a drive", "Bring back the unreachable drives, or add a drive"} {
		s := store(t, "hot:2", "hot/./1", "warm/./2")
		s.Unreachable = unreachable
		if got := survival.Judge(s).Weaknesses[0].Remedy; !strings.HasPrefix(got, want) {
			t.Errorf("with %d unreachable drives: %q", unreachable, got)
		}
	}
}

// New data that a failure spares must not excuse old data that it takes.
func TestOldDataIsNotAmongTheNewest(t *testing.T) {
	s, one := store(t, "hot:2,cold:1", "hot/./a", "hot/./b", "cold//far"), api.Amount{Segments: 1, Bytes: 1 << 20}
	s.Failures[0].Unreadable, s.Failures[0].Writing, s.Failures[2].Unreadable = one, one, one
	if v := survival.Judge(s); v.Failures[0].Verdict.Outcome != api.OutcomePending || v.Failures[2].Verdict.Outcome != api.OutcomeLoss {
		t.Errorf("%+v, and %+v", v.Failures[0].Verdict, v.Failures[2].Verdict)
	}
}

// The layout that the guide recommends is not faulted before anything is only in the bucket, and is described without
// the syntax of policies. The verdict of the failure itself still covers future writes.
func TestEvictionToBucket(t *testing.T) {
	s := store(t, "hot:1:evictable,warm:1:evictable,cold:1", "hot/./1", "warm//nas", "cold//s3")
	s.Drives[2].Bucket = true
	check := func(summary string, outcome api.Outcome, answer, weakness string) {
		t.Helper()
		v := survival.Judge(s)
		status := api.Status{Health: api.HealthOK, Survival: &v}
		bucket := v.Scenarios[len(v.Scenarios)-1]
		if status.Summarize() != summary || bucket.Failure != api.LossBucket || bucket.Outcome != outcome || bucket.Answer != answer {
			t.Errorf("%s: %+v", status.Summarize(), bucket)
		}
		if v.AnyDisk || v.Verdicts[0].Outcome != api.OutcomeLoss || len(v.Weaknesses) != 1 || v.Weaknesses[0].Text != weakness {
			t.Errorf("%+v", v)
		}
	}
	check(api.AllWell, api.OutcomeSafe, "nothing is lost until drive b fills up",
		"when drive b fills up, the least used files of volume main will be only in the bucket")
	s.Failures[2].Unreadable = api.Amount{Segments: 1, Bytes: 5 << 30}
	check(api.AllWell+" as long as the bucket is safe", api.OutcomeLoss, "5.0 GiB are lost",
		"the least used files of volume main have left drive b, and are only in the bucket")
}

// While the NAS of the recommended layout is off, the advice is not a second bucket.
func TestEvictionToBucketWithoutTheNAS(t *testing.T) {
	s := store(t, "hot:1:evictable,warm:1:evictable,cold:1", "hot/./1", "cold//s3")
	s.Drives[1].Bucket, s.Unreachable = true, 1
	got := survival.Judge(s).Weaknesses
	if len(got) != 1 || got[0].Text != "the least used files of volume main may be only in the bucket" || !strings.HasPrefix(got[0].Remedy, "Bring back") {
		t.Errorf("%+v", got)
	}
}
