package api

import "slices"

// AllWell begins the summary of a store that has no problem, and survives the failure of any one disk.
const AllWell = "all is well"

// Summarize says in a few words whether all is well. plain is one of the fixed phrases that scripts match. precise, which
// is for people, also names a condition that it rests on.
func (s *Status) Summarize() (plain, precise string) {
	both := func(text string) (string, string) { return text, text }
	v := s.Survival
	switch {
	case s.Health == HealthAttention:
		return both("something needs attention")
	case s.Health == HealthLost && s.StorageNode != nil && s.Redundancy.State == "":
		return both("the leader cannot be reached")
	case s.Health == HealthLost && s.Ready:
		return both("some data cannot be read now")
	case s.Health == HealthLost:
		return both("the server is not ready")
	case s.Redundancy.State == RedundancyCounting:
		return both("no problem is known yet: the copies are still being counted")
	case v == nil || !v.Known:
		return both("no problem is known, but what the store would survive is not known either")
	case len(v.Weaknesses) > 0 && !slices.ContainsFunc(v.Failures, isSurvivable):
		return both("nothing is damaged, but the store survives no failure")
	}
	plain, precise = AllWell, AllWell
	if len(v.Weaknesses) > 0 {
		plain, precise = "nothing is damaged, but one failure can lose data or stop the store", AllWell+" as long as the bucket is safe"
	}
	if slices.ContainsFunc(v.Weaknesses, func(w Weakness) bool { return !w.Bucket }) {
		return both(plain)
	}
	if slices.ContainsFunc(v.Scenarios, func(k Verdict) bool { return k.Outcome == OutcomeNeedsKit }) {
		precise = "nothing is damaged, but you need a recovery kit"
	}
	return plain, precise
}

// isSurvivable reports whether the files outlast a failure. The disk of the data directory alone does not count.
func isSurvivable(f SurvivalFailure) bool {
	if f.Kind == LossDisk && len(f.Drives) == 0 {
		return false
	}
	if f.Verdict == nil {
		return f.Survives
	}
	return f.Survives && len(f.Drives) > 0 || f.Verdict.Outcome != OutcomeLoss && f.Verdict.Outcome != OutcomeUnknown
}
