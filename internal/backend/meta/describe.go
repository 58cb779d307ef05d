package meta

import (
	"encoding/binary"
	"fmt"
	"strings"
)

// IsCounter reports whether a key holds a counter (kv.Tx.Add) rather than a plain value. A scan cannot tell them apart.
func IsCounter(key []byte) bool {
	if len(key) == 0 {
		return false
	}
	switch key[0] {
	case tabUsage, tabRefs, tabLiveBytes, tabJournalBytes, tabSnapBytes:
		return true
	}
	return false
}

// tables lists every table that this release knows, with the layout of its keys in the notation of describeKey.
// CheckAllTablesKnown trusts this list: before adding a table that holds sealed frames, make key rotation reseal them.
var tables = [256]struct{ name, keyLayout string }{
	tabFormat:       {"format", ""},
	tabVolume:       {"volume", "v"},
	tabVolName:      {"volume-name", "n"},
	tabNumber:       {"number", "v"},
	tabDrive:        {"drive", "i"},
	tabSetting:      {"setting", "n"},
	tabDentry:       {"dentry", "vin"},
	tabInode:        {"inode", "vi"},
	tabLink:         {"link", "viin"},
	tabSubdir:       {"subdir", "vii"},
	tabExtent:       {"extent", "vii"},
	tabXattr:        {"xattr", "vin"},
	tabPolicy:       {"policy", "vi"},
	tabQuota:        {"quota", "vi"},
	tabUsage:        {"usage", "vix"},
	tabOrphan:       {"orphan", "vi"},
	tabTrash:        {"trash", "vii"},
	tabRemovedLink:  {"unlinked", "viiin"},
	tabReclaim:      {"reclaim", "vi"},
	tabChunk:        {"chunk", "vx"},
	tabRefs:         {"refs", "vx"},
	tabSweep:        {"sweep", "vx"},
	tabSegment:      {"segment", "x"},
	tabLiveBytes:    {"live", "x"},
	tabPending:      {"pending", "x"},
	tabRecheck:      {"recheck", "vx"},
	tabHeat:         {"heat", "x"},
	tabJournal:      {"journal", "vx"},
	tabJournalBytes: {"journal-bytes", "v"},
	tabRetention:    {"retention", "vii"},
	tabAutoCommit:   {"commit", "vii"},
	tabSnapshot:     {"snapshot", "vs"},
	tabSnapName:     {"snapshot-name", "vn"},
	tabHistory:      {"history", "vsx"},
	tabSnapBytes:    {"held", "vs"},
	tabChanges:      {"changes", ""},
}

// DescribeRecord formats a raw record for debugging: the table's name, the key's fields, and the value in hexadecimal. It
// accepts damaged records.
func DescribeRecord(key, value []byte) (table, k, v string) {
	if len(key) == 0 {
		return "unknown", "", fmt.Sprintf("%x", value)
	}
	t := tables[key[0]]
	if t.name == "" {
		return "unknown", fmt.Sprintf("%x", key), fmt.Sprintf("%x", value)
	}
	return t.name, describeKey(t.keyLayout, key[1:]), describeValue(key, value)
}

// describeKey prints v as a 32-bit volume, s as a 32-bit snapshot, i as a 64-bit number, n as a name
// and x as hexadecimal to the end.
func describeKey(parts string, rest []byte) string {
	var out []string
	for _, p := range parts {
		switch {
		case p == 's' && len(rest) >= 4:
			out = append(out, fmt.Sprintf("snapshot=%d", binary.BigEndian.Uint32(rest)))
			rest = rest[4:]
		case p == 'v' && len(rest) >= 4:
			out = append(out, fmt.Sprintf("vol=%d", binary.BigEndian.Uint32(rest)))
			rest = rest[4:]
		case p == 'i' && len(rest) >= 8:
			out = append(out, fmt.Sprint(binary.BigEndian.Uint64(rest)))
			rest = rest[8:]
		case p == 'n':
			out, rest = append(out, fmt.Sprintf("%q", rest)), nil
		default:
			out, rest = append(out, fmt.Sprintf("%x", rest)), nil
		}
	}
	if len(rest) > 0 {
		out = append(out, fmt.Sprintf("%x", rest))
	}
	return strings.Join(out, " ")
}

func describeValue(key, value []byte) string {
	if IsCounter(key) && len(value) == 8 {
		return fmt.Sprintf("counter %x", value)
	}
	if len(value) > 256 {
		return fmt.Sprintf("%x… (%d bytes)", value[:256], len(value))
	}
	return fmt.Sprintf("%x", value)
}
