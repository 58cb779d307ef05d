package api

import "time"

// States of the recovery kits of a store.
const (
	KitNone     = "none"     // no kit opens the keyring
	KitUnsaved  = "unsaved"  // one does, but nobody has said that it is saved
	KitOutdated = "outdated" // each saved one lacks something that a recovery needs now
	KitSaved    = "saved"
)

// KitReminder says whether a recovery kit is saved. It has no part in Status.Health.
type KitReminder struct {
	State    string `json:"state"`
	Reminder string `json:"reminder,omitempty"` // a sentence; empty with KitSaved
}

// Kits are the recovery kits that open the keyring, without their secrets.
type Kits struct {
	State    string `json:"state"`
	Reminder string `json:"reminder,omitempty"`
	// Outlook says what a kit would bring back now if the machine and its disks were gone. Whole says that this
	// is everything but the last changes.
	Outlook string    `json:"outlook"`
	Whole   bool      `json:"whole"`
	Kits    []KitInfo `json:"kits"` // the oldest first
}

// KitInfo describes one recovery kit.
type KitInfo struct {
	ID      string     `json:"id"`
	Created time.Time  `json:"created"`
	Saved   *time.Time `json:"saved,omitempty"`
	Lacks   string     `json:"lacks,omitempty"` // what has changed since it was made
}

// Kit is a new recovery kit. Text is secret, and cannot be had a second time.
type Kit struct {
	ID       string `json:"id"`
	Text     string `json:"text"`
	FileName string `json:"file_name"`
	Outlook  string `json:"outlook"`
	Whole    bool   `json:"whole"`
	// Notes are sentences on what the kit lacks, and on a kit that was revoked to make room.
	Notes []string `json:"notes,omitempty"`
}

// KitID names a recovery kit.
type KitID struct {
	ID string `json:"id"`
}

// KitKey tells a further metadata group the recovery key of a kit. Without Key, it revokes the kit there.
type KitKey struct {
	ID  string `json:"id"`
	Key []byte `json:"key,omitempty"`
}
