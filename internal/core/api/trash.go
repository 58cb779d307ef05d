package api

import "time"

// TrashList lists the trash: every entry, oldest first, or with Trees one entry per deleted tree, newest first. Path or
// Ino implies Trees and selects the entries deleted from that directory, which may itself be deleted.
type TrashList struct {
	Volume string `json:"volume,omitempty"`
	Limit  int    `json:"limit,omitempty"`
	Trees  bool   `json:"thrown,omitempty"`
	Path   string `json:"path,omitempty"`
	Ino    uint64 `json:"ino,omitempty"`
}

// TrashEntry is a deleted file or directory. User and Door identify the deleter, if known. With TrashList.Trees,
// Entries and Bytes count what a restore would bring back. Link means that only one of several hard links was deleted.
type TrashEntry struct {
	Ino      uint64    `json:"ino"`
	Path     string    `json:"path"`
	Type     string    `json:"type"`
	Size     int64     `json:"size"`
	Deleted  time.Time `json:"deleted"`
	Expires  time.Time `json:"expires"`
	User     *uint32   `json:"user,omitempty"`
	UserName string    `json:"user_name,omitempty"` // if the deleter is a Strake user who still exists; User is a uid
	Door     string    `json:"door,omitempty"`
	Entries  int64     `json:"entries,omitempty"`
	Bytes    int64     `json:"bytes,omitempty"`
	Link     bool      `json:"link,omitempty"`
}

// Trash is a page of trash entries.
type Trash struct {
	Entries []TrashEntry `json:"entries"`
	More    bool         `json:"more"`
}

// TrashRestore restores the entry Ino, or the last one deleted from Path (before Before, if set), to To or its original
// path. A directory returns with the entries deleted along with it; All adds those deleted earlier. If Path is an
// existing directory, the entries deleted from it are restored.
type TrashRestore struct {
	Volume string    `json:"volume,omitempty"`
	Ino    uint64    `json:"ino"`
	Path   string    `json:"path,omitempty"`
	Before time.Time `json:"before,omitzero"`
	To     string    `json:"to,omitempty"`
	All    bool      `json:"all,omitempty"`
}

// TrashRestored is the result of a restore. Skipped counts entries that stay in the trash because their names are taken.
type TrashRestored struct {
	Volume  string `json:"volume,omitempty"`
	Path    string `json:"path"`
	Entries int64  `json:"entries"`
	Skipped int64  `json:"left"`
}

// TrashEmpty purges the entries deleted before Before (zero: all), or only the tree Ino, or the last one deleted from Path.
type TrashEmpty struct {
	Volume string    `json:"volume,omitempty"`
	Ino    uint64    `json:"ino,omitempty"`
	Path   string    `json:"path,omitempty"`
	Before time.Time `json:"before,omitzero"`
}
