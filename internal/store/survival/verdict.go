package survival

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	notKnown      = "the outcome is not known now"
	needsPassword = "the files come back only with the password"
	newestFiles   = "only the newest files are lost"
	olderFiles    = "older files are lost, once they are only there"
	lastMoments   = "only the last moments are lost"

	maxMoments = 45 * time.Second // the longest lag of the metadata that lastMoments stands for
)

// verdict evaluates one failure for the stored data, the metadata and every policy, so that an empty store gets
// the same verdict as it will with files. cost is the result of assess for f.
func (s *Store) verdict(f *Failure, cost *api.SurvivalFailure) *api.Verdict {
	v := &api.Verdict{Failure: f.Kind, If: s.condition(f.Kind)}
	set := func(outcome api.Outcome, answer, why string) *api.Verdict {
		v.Outcome, v.Answer, v.Why = outcome, answer, why
		return v
	}
	left, _ := s.metadataWithout(f)
	exposed := slices.DeleteFunc(slices.Clone(s.Policies), func(p Policy) bool { return !s.exposed(p.Copies, f) })
	switch {
	case !s.Counted:
		return set(api.OutcomeUnknown, notKnown, cost.Why)
	case !left && s.Voters, f.Obstacle != nil && len(exposed) == 0:
		return set(api.OutcomeLoss, "files may be out of reach", s.reasonPrefix(f)+cost.Why)
	case !left:
		return set(api.OutcomeLoss, s.allLost(f), s.reasonPrefix(f)+cmp.Or(s.remedy(f), "no copy of the metadata would be left"))
	case len(exposed) > 0:
		if cache := s.lastCache(exposed, f); cache != "" {
			if f.Unreadable.Segments > 0 {
				return set(api.OutcomeLoss, size(f.Unreadable)+" are lost",
					"only the bucket has them, because files stay on "+cache+" only while there is room")
			}
			if cost.Survives {
				v.SafeUntil = cache + " fills up"
			}
			return set(api.OutcomeLoss, olderFiles, "when "+cache+" fills up, the least used files stay only in the bucket")
		}
		why := exposed[0].name() + " would have no copy left"
		answer := "new files are lost"
		if f.Unreadable.Segments > 0 {
			answer = size(f.Unreadable) + " are lost"
		} else if s.sparesEvictable(exposed[0].Copies, f) {
			answer, why = olderFiles, "the least used files of "+exposed[0].name()+" would have no copy left"
		}
		return set(api.OutcomeLoss, answer, s.reasonPrefix(f)+cmp.Or(s.remedy(f), why))
	case s.Lost.Segments > 0:
		return set(api.OutcomeLoss, size(s.Lost)+" cannot be read even now", "none of their copies is both reachable and intact")
	case f.Unreadable.Segments > f.Writing.Segments:
		return set(api.OutcomeLoss, size(f.Unreadable)+" are lost",
			s.reasonPrefix(f)+"they lack copies that their policy asks for: 'strake pending' shows those that are being made")
	case s.failedInDrill(f) && s.FailedDrill.LosesFiles:
		return set(api.OutcomeLoss, "files are lost", s.reasonPrefix(f)+s.FailedDrill.reason())
	case s.failedInDrill(f):
		return set(api.OutcomeUnknown, notKnown, s.reasonPrefix(f)+s.FailedDrill.reason())
	case s.Unverified.Segments > 0, s.dependsOnUnknownDisks(f):
		return set(api.OutcomeUnknown, notKnown, cost.Why)
	case f.Unreadable.Segments > 0:
		set(api.OutcomePending, newestFiles, size(f.Unreadable)+" are still being copied"+s.describePoint(f))
	case s.losesSynced(f):
		set(api.OutcomePending, lastMoments, s.reasonPrefix(f)+"the newest names and small writes would be missing: "+s.Unmirrored)
	case !cost.Survives && s.metadataLag(f) > maxMoments:
		set(api.OutcomePending, newestFiles, "the metadata has been behind since "+shortTime(s.Now.Add(-s.metadataLag(f)), s.Now)+s.describePoint(f))
	case !cost.Survives:
		set(api.OutcomePending, lastMoments, "the newest changes are still being copied"+s.describePoint(f))
	case cost.LosesDataDir && !s.Voters && f.Kind != api.LossDisk:
		set(api.OutcomeSafe, "nothing is lost", "the recovery kit brings the files back")
	default:
		set(api.OutcomeSafe, "nothing is lost", "")
	}
	v.CompleteAt = s.completeAt(f)
	if withKit := *v; s.NoKit && cost.LosesDataDir && !s.Voters {
		with := s.reasonPrefix(f)
		if with != "" {
			with += "the store must be recovered, and "
		}
		set(api.OutcomeNeedsKit, needsPassword, with+"no up-to-date recovery kit is saved: run 'strake kit'")
		addPendingLoss(v, &withKit)
	}
	return v
}

// metadataLag returns how far the newest copy of the metadata that a failure leaves is behind.
func (s *Store) metadataLag(f *Failure) time.Duration {
	var lags []time.Duration
	for _, c := range s.Metadata {
		switch {
		case f.takes(c.Place):
		case c.Current:
			return 0
		default:
			lags = append(lags, c.Lacks)
		}
	}
	if len(lags) == 0 {
		return 0
	}
	return slices.Min(lags)
}

// losesSynced reports whether a disk failure would lose the next fsync, although the first copy of its data survives one (D34).
func (s *Store) losesSynced(f *Failure) bool {
	return s.Unmirrored != "" && f.Kind == api.LossDisk && f.takes(s.DataDir) &&
		slices.ContainsFunc(s.Policies, func(p Policy) bool { return len(p.Copies) > 0 && p.Copies[0].FaultTolerance() > 0 })
}

// sparesEvictable reports whether a disk failure leaves a tier with evictable copies, which new files have.
func (s *Store) sparesEvictable(copies []fsapi.CopySpec, f *Failure) bool {
	return f.Kind == api.LossDisk && slices.ContainsFunc(copies, func(c fsapi.CopySpec) bool {
		on := s.writable(c.Tier)
		return c.Evictable && len(on) > 0 && !slices.ContainsFunc(on, func(d *Drive) bool { return f.takes(d.Place) })
	})
}

// lastCache names the drives that data leaves last before only the bucket of f has it, as in "drive nas". It is empty
// unless that is the design of all these policies, and every drive is reachable.
func (s *Store) lastCache(policies []Policy, f *Failure) string {
	if !s.isBucket(f) || s.Unreachable > 0 {
		return ""
	}
	var names []string
	for _, p := range policies {
		if !s.sparesEvictable(p.Copies, f) {
			return ""
		}
		var last []*Drive
		for _, c := range p.Copies {
			if on := s.writable(c.Tier); c.Evictable && len(on) > 0 {
				last = on
			}
		}
		for _, d := range last {
			names = append(names, d.Name)
		}
	}
	slices.Sort(names)
	if names = slices.Compact(names); len(names) > maxNamed {
		names = append(names[:maxNamed], "another")
	}
	return "drive " + strings.Join(names, " or ")
}

// addPendingLoss extends a verdict v that only asks for the password, if the milder verdict other loses data
// that is still being copied. v would otherwise hide that loss (D16).
func addPendingLoss(v, other *api.Verdict) {
	pending := other.Outcome == api.OutcomePending
	if v.Answer != needsPassword || !pending && (other.Outcome != api.OutcomeNeedsKit || other.Answer == needsPassword) {
		return
	}
	if v.Answer += ", and the newest changes are lost"; pending {
		v.Why = other.Why + "; " + v.Why
	}
}

// condition returns the text of api.Verdict.If for a kind of failure.
func (s *Store) condition(kind string) string {
	switch {
	case kind == api.LossDisk:
		return "a drive fails"
	case kind == api.LossMachine:
		return "this machine is lost"
	case kind == api.LossSite && s.Nodes == 0:
		return "there is a fire or burglary"
	}
	return "a " + kind + " is lost"
}

// reasonPrefix returns a prefix for a reason, such as "without drive a, ". It is empty if f is the only failure of its
// kind.
func (s *Store) reasonPrefix(f *Failure) string {
	if s.Nodes == 0 && f.Kind != api.LossDisk {
		return ""
	}
	return "without " + s.describeFailures(f.Kind, func(o *Failure) bool { return o == f }) + ", "
}

func (s *Store) allLost(f *Failure) string {
	if f.Kind == api.LossSite {
		return "no copy is left"
	}
	return "everything is lost"
}

// remedy says why a single server does not survive the loss of its machine or house, and what to do. It is empty for
// other failures, which have a Weakness.
func (s *Store) remedy(f *Failure) string {
	if s.Nodes > 0 || f.Kind == api.LossDisk {
		return ""
	}
	var spared []string
	for i := range s.Drives {
		if d := &s.Drives[i]; d.Writable && !f.takes(d.Place) {
			spared = append(spared, d.Name)
		}
	}
	switch {
	case len(spared) > 0 && !slices.ContainsFunc(s.Policies, func(p Policy) bool { return s.exposed(p.Copies, f) }):
		return "no copy of the metadata is confirmed on drive " + joinAnd(spared) + " now"
	case len(spared) > 0:
		return "not everything has a lasting copy on drive " + joinAnd(spared) + ": choose other copies with 'strake setup'"
	case s.Unreachable > 0:
		return "no drive that can be reached now would be left"
	case f.Kind == api.LossSite:
		return "all drives are in the house, as is any bucket with a local address: add a bucket at a provider with 'strake setup'"
	case slices.ContainsFunc(s.Drives, func(d Drive) bool { return d.Bucket }):
		return "all drives are in this machine, as is any bucket with a loopback address: add a NAS or another bucket with 'strake setup'"
	}
	return "all drives are in this machine: add a NAS or a bucket with 'strake setup'"
}

// severity orders outcomes, the best first.
func severity(o api.Outcome) int {
	return slices.Index([]api.Outcome{api.OutcomeSafe, api.OutcomePending, api.OutcomeNeedsKit, api.OutcomeUnknown, api.OutcomeLoss}, o)
}

// worstVerdicts returns the worst verdict for each kind of failure, for api.Survival.Verdicts.
func worstVerdicts(failures []api.SurvivalFailure) (list []api.Verdict) {
	for _, kind := range []string{api.LossDisk, api.LossMachine, api.LossNode, api.LossSite} {
		of := slices.DeleteFunc(slices.Clone(failures), func(f api.SurvivalFailure) bool { return f.Kind != kind || f.Verdict == nil })
		if len(of) > 0 {
			worst := *slices.MaxFunc(of, func(a, b api.SurvivalFailure) int {
				return cmp.Or(cmp.Compare(severity(a.Verdict.Outcome), severity(b.Verdict.Outcome)), cmp.Compare(a.Unreadable.Bytes, b.Unreadable.Bytes))
			}).Verdict
			for i := range of {
				addPendingLoss(&worst, of[i].Verdict)
				takeEarlierPoint(&worst, of[i].Verdict)
			}
			list = append(list, worst)
		}
	}
	return list
}

// scenarios computes api.Survival.Scenarios. Unlike worstVerdicts, it lists a fatal loss of a bucket apart from
// disk failures, as safe while nothing has been evicted to it, and mentions outages.
func scenarios(failures []api.SurvivalFailure) []api.Verdict {
	var buckets, others []api.SurvivalFailure
	stops := false
	for _, f := range failures {
		stops = stops || f.Kind == api.LossNode && f.CausesOutage
		if f.Bucket && f.Verdict != nil && f.Verdict.Outcome == api.OutcomeLoss {
			buckets = append(buckets, f)
		} else {
			others = append(others, f)
		}
	}
	list := worstVerdicts(others)
	for i := range list {
		switch v := &list[i]; {
		case v.Failure == api.LossDisk && len(buckets) > 0:
			v.If = "a disk fails"
		case v.Failure == api.LossNode && stops && severity(v.Outcome) <= severity(api.OutcomePending):
			v.Answer += ", but the store may stop"
		}
	}
	for _, v := range worstVerdicts(buckets) {
		v.Failure, v.If = api.LossBucket, "the bucket is lost"
		if !slices.ContainsFunc(buckets, func(f api.SurvivalFailure) bool { return !f.Survives || f.Verdict.SafeUntil == "" }) {
			v.Outcome, v.Answer = api.OutcomeSafe, "nothing is lost until "+v.SafeUntil
			v.Why = "today every file has another copy; after that, the least used files will be only in the bucket"
		}
		list = append(list, v)
	}
	return list
}

// mergeVerdict gives a failure the verdict of a further metadata group, if that is worse. A group of an earlier release
// has none.
func mergeVerdict(into *api.SurvivalFailure, group *api.Verdict, prefix string) {
	if group == nil {
		group = &api.Verdict{Outcome: api.OutcomeUnknown, Answer: notKnown, Why: "it runs an earlier release"}
	}
	v := into.Verdict
	if v == nil {
		return
	}
	other := *v
	other.Outcome, other.Answer, other.Why = group.Outcome, group.Answer, prefix+group.Why
	other.CompleteAt, other.SafeUntil = group.CompleteAt, group.SafeUntil
	if other.Outcome == api.OutcomeLoss && other.SafeUntil == "" {
		v.SafeUntil = ""
	}
	if severity(other.Outcome) > severity(v.Outcome) {
		*v, other = other, *v
	}
	addPendingLoss(v, &other)
	takeEarlierPoint(v, &other)
}
