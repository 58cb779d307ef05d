package api

import (
	"slices"
	"strings"
)

// AllWell begins the summary of a store that has no problem, and survives the failure of any one disk.
const AllWell = "all is well"

// Summarize describes the store's health in a few words. Every interface shows this one verdict (D16).
func (s *Status) Summarize() string {
	v := s.Survival
	switch {
	case s.Health == HealthAttention:
		return "something needs attention"
	case s.Health == HealthLost && s.StorageNode != nil && s.Redundancy.State == "":
		return "the leader cannot be reached"
	case s.Health == HealthLost && s.Ready:
		return "some data cannot be read now"
	case s.Health == HealthLost:
		return "the server is not ready"
	case s.Redundancy.State == RedundancyCounting:
		return "no problem is known yet: the copies are still being counted"
	case v == nil || !v.Known:
		return "no problem is known, but what the store would survive is not known either"
	case len(v.Weaknesses) > 0 && !slices.ContainsFunc(v.Failures, isSurvivable):
		return "nothing is damaged, but the store survives no failure"
	case slices.ContainsFunc(v.Weaknesses, func(w Weakness) bool { return !w.Bucket }):
		return "nothing is damaged, but one failure can lose data or stop the store"
	}
	var conditions []string
	if slices.ContainsFunc(v.Weaknesses, func(w Weakness) bool { return !w.Future }) {
		conditions = append(conditions, "the bucket is safe")
	}
	if slices.ContainsFunc(v.Scenarios, func(k Verdict) bool { return k.Outcome == OutcomeNeedsKit }) {
		if !slices.Contains(v.Declined, RemindKit) {
			return "nothing is damaged, but you need a recovery kit"
		}
		conditions = append(conditions, "you have the password")
	}
	if len(conditions) > 0 {
		return AllWell + " as long as " + strings.Join(conditions, " and ")
	}
	return AllWell
}

// MissingSafeguards returns the safeguards that the store lacks and its owner has not declined: a second copy, and a recovery
// kit. They do not affect Status.Health. v may be nil.
func (v *Survival) MissingSafeguards() (missing []Reminder) {
	if v == nil {
		return nil
	}
	add := func(kind, text string) {
		if !slices.Contains(v.Declined, kind) {
			missing = append(missing, Reminder{Kind: kind, Text: text + " If you do not want that, run 'strake setup --decline " + kind + "'."})
		}
	}
	if slices.ContainsFunc(v.Weaknesses, Weakness.IsOneCopy) {
		add(RemindCopies, "Some files have only one copy, so one dead disk loses them. Add another with 'strake setup'.")
	}
	if v.NoKit {
		add(RemindKit, "No up-to-date recovery kit is saved, so a recovery needs the password. Make one with 'strake kit'.")
	}
	return missing
}

// IsOneCopy reports whether w is a storage policy with a single copy that is not in a bucket.
func (w Weakness) IsOneCopy() bool { return w.Kind == WeakOneCopy && !w.Bucket }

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
