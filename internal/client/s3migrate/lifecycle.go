package s3migrate

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
)

// withoutTiers removes the transitions to custom tiers from a lifecycle configuration, and then the rules that
// have no action left. rest expires the same versions as doc, and is nil if no rule remains. tiers names the
// removed tiers.
func withoutTiers(doc []byte) (rest []byte, tiers []string) {
	const amazon = "STANDARD_IA ONEZONE_IA INTELLIGENT_TIERING GLACIER_IR GLACIER DEEP_ARCHIVE"
	transition := regexp.MustCompile(`(?s)<(NoncurrentVersion)?Transition>.*?</(NoncurrentVersion)?Transition>`)
	rest = transition.ReplaceAllFunc(doc, func(element []byte) []byte {
		class := valueOf(element, "StorageClass")
		if slices.Contains(strings.Fields(amazon), class) {
			return element
		}
		tiers = append(tiers, class)
		return nil
	})
	if tiers == nil {
		return doc, nil
	}
	action := regexp.MustCompile(`<(\w*Expiration|\w*Transition|AbortIncompleteMultipartUpload)>`)
	rest = regexp.MustCompile(`(?s)<Rule>.*?</Rule>`).ReplaceAllFunc(rest, func(rule []byte) []byte {
		if action.Match(rule) {
			return rule
		}
		return nil
	})
	if !bytes.Contains(rest, []byte("<Rule>")) {
		rest = nil
	}
	return rest, slices.Compact(slices.Sorted(slices.Values(tiers)))
}

// portableLifecycle converts a lifecycle configuration to the form that Strake accepts and returns, and notes
// the transitions that it drops.
func (b *bucketCopy) portableLifecycle(doc []byte) []byte {
	doc, tiers := withoutTiers(doc)
	if tiers != nil {
		b.noteOnce("its lifecycle is set without the transitions to " + strings.Join(tiers, ", ") +
			": Strake has no such tier. To move old objects, add transitions to STANDARD_IA or GLACIER_IR after the last run")
	}
	if doc == nil {
		return nil
	}
	doc = regexp.MustCompile(`<ExpiryUpdatedAt>[^<]*</ExpiryUpdatedAt>`).ReplaceAll(doc, nil) // for MinIO's site replication
	return bytes.ReplaceAll(doc, []byte("MaxNoncurrentVersions>"), []byte("NewerNoncurrentVersions>"))
}
