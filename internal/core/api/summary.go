package api

import "slices"

// AllWell begins the summary of a store that has no problem, and survives the failure of any one disk.
const AllWell = "all is well"

// Summarize describes the store's health in a few words. plain is one of the fixed phrases that scripts match.
// precise is for display, and may add a condition, such as the need for a recovery kit.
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

// isSurvivable reports whether the files survive a failure. It is false for a disk that holds only the data
// directory, since surviving its loss says nothing about the redundancy of file data.
func isSurvivable(f SurvivalFailure) bool {
	if f.Kind == LossDisk && len(f.Drives) == 0 {
		return false
	}
	if f.Verdict == nil {
		return f.Survives
	}
	return f.Survives && len(f.Drives) > 0 || f.Verdict.Outcome != OutcomeLoss && f.Verdict.Outcome != OutcomeUnknown
}
