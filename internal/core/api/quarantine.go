package api

import "time"

// Quarantine describes the data that no file uses, and that is kept because it is not known to be dead.
type Quarantine struct {
	Bytes int64             `json:"bytes"` // on all drives together
	Items []QuarantinedData `json:"items"`
	// UndoUntil is set after a rollback or recovery. Until then, data from before it is quarantined instead of deleted.
	UndoUntil time.Time `json:"undo_until,omitzero"`
}

// QuarantinedData sums up the segments that are quarantined for one cause.
type QuarantinedData struct {
	Cause    string   `json:"cause"` // crash, rollback, newer, foreign or unknown
	Segments int64    `json:"segments"`
	Bytes    int64    `json:"bytes"`
	Drives   []string `json:"drives"`
	// Until is when the first of them may be deleted. Without it, they stay until they are released.
	Until time.Time `json:"until,omitzero"`
	Group uint32    `json:"group,omitempty"`
}

// QuarantineRelease asks to delete the quarantined data.
type QuarantineRelease struct {
	Foreign bool `json:"foreign,omitempty"` // also that of other stores
}

// QuarantineReport is the result of restoring or releasing quarantined data.
type QuarantineReport struct {
	Warned
	Restored   int64    `json:"restored"` // segments whose content is in lost+found now
	FreedBytes int64    `json:"freed_bytes"`
	LeftBytes  int64    `json:"left_bytes"` // still in quarantine
	Kept       []string `json:"kept"`       // why some data was left as it is
}
