package api

import "time"

// States of a store's recovery kits. A kit is a text to keep elsewhere, with a key and the locations needed to recover
// the store after the loss of its machine.
const (
	KitNone     = "none"     // no kit opens the keyring
	KitUnsaved  = "unsaved"  // a kit exists, but has not been confirmed as saved
	KitOutdated = "outdated" // every saved kit lacks information that a recovery now needs
	KitSaved    = "saved"
)

// KitReminder says whether a recovery kit is saved. It does not affect Status.Health.
type KitReminder struct {
	State    string `json:"state"`
	Reminder string `json:"reminder,omitempty"` // a sentence; empty with KitSaved, and in a Status once RemindKit is declined
}

// Kits are the recovery kits that open the keyring, without their secrets.
type Kits struct {
	State    string `json:"state"`
	Reminder string `json:"reminder,omitempty"`
	// Outlook describes what a kit would recover if the machine and its disks were lost now. Complete means everything
	// but the latest changes.
	Outlook  string    `json:"outlook"`
	Complete bool      `json:"whole"`
	Kits     []KitInfo `json:"kits"` // the oldest first
}

// KitInfo describes one recovery kit.
type KitInfo struct {
	ID      string     `json:"id"`
	Created time.Time  `json:"created"`
	Saved   *time.Time `json:"saved,omitempty"`
	Lacks   string     `json:"lacks,omitempty"` // what has changed since it was made
}

// Kit is a new recovery kit. Text is secret and is returned only once.
type Kit struct {
	ID       string `json:"id"`
	Text     string `json:"text"`
	FileName string `json:"file_name"`
	Outlook  string `json:"outlook"`
	Complete bool   `json:"whole"`
	// Notes describe gaps in the kit, and name an older kit that was revoked to make room.
	Notes []string `json:"notes,omitempty"`
	Warned
}

// KitID names a recovery kit.
type KitID struct {
	ID string `json:"id"`
}

// KitKey sends a kit's recovery key to a further metadata group. Without Key, it revokes the kit there.
type KitKey struct {
	ID  string `json:"id"`
	Key []byte `json:"key,omitempty"`
}
