package s3migrate

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
)

// withoutTiers returns a lifecycle without its transitions to tiers that have a name of the source's own, and
// without the rules that have nothing else; nil if none is left. The rest deletes the same versions as before.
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

// portableLifecycle returns a lifecycle as Strake takes it and gives it back, and reports what that leaves out.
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
