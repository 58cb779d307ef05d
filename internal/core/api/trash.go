package api

import "time"

// TrashList lists the trash: every entry, oldest first, or with Trees one entry per deleted tree, newest first. Path or
// Ino implies Trees and selects the entries deleted from that directory, which may itself be deleted.
//
// Deletions lists one entry per deletion instead, with its ID, newest first and in pages: After is the Next of the page
// before. ID implies it, and lists what an entry has: the items of a selection, or the contents of a directory.
type TrashList struct {
	Volume string `json:"volume,omitempty"`
	Limit  int    `json:"limit,omitempty"`
	Trees  bool   `json:"thrown,omitempty"`
	Path   string `json:"path,omitempty"`
	Ino    uint64 `json:"ino,omitempty"`

	Deletions bool   `json:"deletions,omitempty"`
	ID        string `json:"id,omitempty"`
	After     string `json:"after,omitempty"`
}

// TypeSelection is the TrashEntry.Type of several files or directories that were deleted together.
const TypeSelection = "selection"

// TrashEntry is a deleted file or directory. User and Door identify the deleter, if known. With TrashList.Trees,
// Entries and Bytes count what a restore would bring back. Link means that only one of several hard links was deleted.
// A selection has no Ino, and its Path is the directory that had all of its items.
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
	Replaced bool      `json:"replaced,omitempty"` // it is the old content of a file that was replaced or rewritten
	ID       string    `json:"id,omitempty"`       // with TrashList.Deletions
	Items    int64     `json:"items,omitempty"`    // of a selection
	Names    []string  `json:"names,omitempty"`    // of a few of those, from Path
}

// Trash is a page of trash entries.
type Trash struct {
	Entries []TrashEntry `json:"entries"`
	More    bool         `json:"more"`
	Next    string       `json:"next,omitempty"` // with TrashList.Deletions, if there is more
}

// TrashRestore restores the entry Ino, or the last one deleted from Path (before Before, if set), to To or its original
// path. A directory returns with the entries deleted along with it; All adds those deleted earlier. If Path is an
// existing directory, the entries deleted from it are restored.
//
// IDs restores exactly those entries of a list by deletion, or what a request to delete has named as its deletion. With
// KeepBoth, an item whose path is taken gets a name such as "letter (restored).txt".
type TrashRestore struct {
	Volume string    `json:"volume,omitempty"`
	Ino    uint64    `json:"ino"`
	Path   string    `json:"path,omitempty"`
	Before time.Time `json:"before,omitzero"`
	To     string    `json:"to,omitempty"`
	All    bool      `json:"all,omitempty"`

	IDs      []string `json:"ids,omitempty"`
	KeepBoth bool     `json:"keep_both,omitempty"`
}

// TrashRestored is the result of a restore. Skipped counts entries that stay in the trash because their names are taken,
// or for the reasons in Failed. Missing counts those of the deletion that had left the trash before. Both lists end at 100.
type TrashRestored struct {
	Volume  string `json:"volume,omitempty"`
	Path    string `json:"path"`
	Entries int64  `json:"entries"`
	Skipped int64  `json:"left"`

	Failed        []TrashFailure `json:"failed,omitempty"`
	Missing       int64          `json:"missing,omitempty"`
	MissingPaths  []string       `json:"missing_paths,omitempty"`
	MissingReason string         `json:"missing_reason,omitempty"` // space, quota, expired or emptied
}

// TrashFailure is an item of a deletion that could not be restored.
type TrashFailure struct {
	Path    string `json:"path"`
	Kind    string `json:"kind"` // as in Error
	Message string `json:"message"`
}

// TrashPurge permanently deletes exactly the entries IDs of a list by deletion.
type TrashPurge struct {
	Volume string   `json:"volume,omitempty"`
	IDs    []string `json:"ids"`
}

// TrashEmpty purges the entries deleted before Before (zero: all), or only the tree Ino, or the last one deleted from Path.
type TrashEmpty struct {
	Volume string    `json:"volume,omitempty"`
	Ino    uint64    `json:"ino,omitempty"`
	Path   string    `json:"path,omitempty"`
	Before time.Time `json:"before,omitzero"`
}
