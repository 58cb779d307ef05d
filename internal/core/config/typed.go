package config

import (
	"fmt"
	"reflect"
	"strings"

	"github.com/strakefs/strake/internal/core/units"
)

// canonical returns the value of a string key in the spelling that validation expects, and that older nodes read.
func canonical(key, text string) string {
	switch key {
	case "drive.tier", "engine.kind", "export.squash", "kms.provider", "log.format", "log.level", "nfs.portmap", "notify.email.level", "notify.level",
		"notify.webhook.format", "notify.webhook.level", "s3.new_buckets", "tls.mode", "users.audit", "volume.cipher", "volume.hash":
		return units.Keyword(text)
	case "kms.address", "notify.webhook.url", "oidc.issuer", "tls.directory", "webhook.url":
		return units.Endpoint(text)
	case "notify.email.server":
		return units.MailServer(text)
	case "backup.to", "drive.path", "engine.url":
		return units.BucketURL(text)
	case "drive.rate_schedule":
		return units.CanonicalTimetable(text)
	}
	if word := units.Keyword(text); strings.HasSuffix(key, ".listen") && (word == "off" || word == "auto") {
		return word
	}
	return text
}

// warningFor explains why a valid value is probably a mistake, or returns "".
func warningFor(key string, t reflect.Type, raw any) string {
	switch {
	case key == "drive.rate_schedule":
		return units.TimetableDoubt(fmt.Sprint(raw))
	case t != reflect.TypeFor[Size](), key == "write.inline", key == "journal.max", key == "disk_cache.page": // these are small
		return ""
	case isRate(key):
		return units.RateDoubt(fmt.Sprint(raw))
	}
	return units.SizeDoubt(fmt.Sprint(raw))
}

func isRate(key string) bool { return strings.HasSuffix(key, "rate") }
