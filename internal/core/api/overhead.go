package api

import "time"

// Overhead is space that Strake uses for purposes other than file data.
type Overhead struct {
	Kind  string `json:"kind"`            // one of the Overhead constants
	Drive string `json:"drive,omitempty"` // the drive that holds it or that it belongs to; empty: the data directory
	Bytes int64  `json:"bytes"`
	Limit int64  `json:"limit,omitempty"` // bytes; 0: there is no fixed one
	// Since is set for OverheadOldCopies: the earliest time to which the drive can restore the metadata.
	Since *time.Time `json:"since,omitempty"`
	// CutBy names the limit that keeps OverheadOldCopies from reaching back as far as backup.keep: one of the CutBy
	// constants, or empty.
	CutBy string `json:"cut_by,omitempty"`
}

// Limits of the history of the metadata.
const (
	CutByKeepBytes = "backup.keep_bytes" // the setting
	CutBySpace     = "space"             // the drive's size or free space
)

// Kinds of Overhead.
const (
	OverheadLogs      = "metadata_logs"     // write-ahead and Raft logs
	OverheadJournal   = "journal"           // data of small fsyncs in the metadata
	OverheadReserve   = "reserve"           // released when the disk is full
	OverheadAudit     = "audit_log"         // all its files
	OverheadHistory   = "history"           // of metrics
	OverheadNotices   = "notices"           // their log
	OverheadReplaced  = "replaced_metadata" // moved aside by a restore
	OverheadCache     = "disk_cache"        // of a drive
	OverheadCopy      = "metadata_copy"     // the current one on a drive
	OverheadOldCopies = "past_metadata"     // older ones on a drive
)
