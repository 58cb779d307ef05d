package bucket

import (
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
)

// Object keys. Manifest and table keys end with the object's random salt, so they are never reused.
const (
	keyHead        = "head"
	keyLease       = "lease"
	keyHeartbeat   = "heartbeat"
	prefixJournal  = "journal/"
	prefixManifest = "manifest/"
	prefixTable    = "table/"
)

// objectRef identifies a manifest or table. Its fields appear in both the object's key and its header.
type objectRef struct {
	epoch  uint64
	number uint64 // the manifest's sequence number; 0 for a table
	salt   salt
}

func (r objectRef) tableKey() string { return fmt.Sprintf("%s%016x-%x", prefixTable, r.epoch, r.salt) }

func (r objectRef) manifestKey() string {
	return fmt.Sprintf("%s%016x-%016x-%x", prefixManifest, r.epoch, r.number, r.salt)
}

func journalKey(n uint64) string { return fmt.Sprintf("%s%016d", prefixJournal, n) }

// parseJournalKey is the inverse of journalKey.
func parseJournalKey(key string) (n uint64, ok bool) {
	rest, ok := strings.CutPrefix(key, prefixJournal)
	n, err := strconv.ParseUint(rest, 10, 64)
	return n, ok && err == nil && journalKey(n) == key
}

// parseRef parses a manifest or table key. It accepts only the canonical form.
func parseRef(key string) (r objectRef, ok bool) {
	kind, rest, _ := strings.Cut(key, "/")
	parts := strings.Split(rest, "-")
	last := len(parts) - 1
	b, err := hex.DecodeString(parts[last])
	if err != nil || len(b) != saltLen {
		return r, false
	}
	copy(r.salt[:], b)
	for i, p := range parts[:last] {
		n, err := strconv.ParseUint(p, 16, 64)
		if err != nil || i > 1 {
			return r, false
		}
		if i == 0 {
			r.epoch = n
		} else {
			r.number = n
		}
	}
	return r, kind+"/" == prefixTable && r.tableKey() == key || kind+"/" == prefixManifest && r.manifestKey() == key
}
