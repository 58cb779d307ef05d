package api

import "time"

// OfflineStatus describes the unsent changes and offline folders that a mount keeps on its local disk.
type OfflineStatus struct {
	// Away means that the running mount has lost the server, so only offline folders can be read.
	Away bool `json:"away,omitempty"`

	UnsentFiles int    `json:"unsent_files"`
	UnsentBytes int64  `json:"unsent_bytes"`
	UnsentError string `json:"unsent_error,omitempty"` // why the last attempt to send them failed
	DiskError   string `json:"disk_error,omitempty"`   // why some unsent changes are only in memory
	// UnsentPaths are the paths, in the volume, of the first 100 unsent files.
	UnsentPaths []string `json:"unsent_paths,omitempty"`
	// Conflicts are the paths, in the volume, of the conflict copies that the running mount has made.
	Conflicts []string `json:"conflicts,omitempty"`
	// Refused are the local paths of unsent files that the server would not take.
	Refused []string `json:"refused,omitempty"`
	// Lost are the local paths of reports about changes that may have been lost. Each counts until the user deletes it.
	Lost []string `json:"lost,omitempty"`
	// LostFiles are the paths, in the volume, of the first 100 files whose changes could not be applied.
	LostFiles []string `json:"lost_files,omitempty"`

	Folders   []OfflineFolder `json:"folders,omitempty"`
	Limit     int64           `json:"limit"`              // of the folders' files in the cache, in bytes
	Refreshed time.Time       `json:"refreshed,omitzero"` // when the cache last agreed with the server
}

// OfflineFolder is the state of a folder that is marked for offline use.
type OfflineFolder struct {
	Path    string `json:"path"`  // in the volume
	Files   int    `json:"files"` // in the cache
	Bytes   int64  `json:"bytes"`
	Missing int    `json:"missing"`           // files and directories that are not cached
	Problem string `json:"problem,omitempty"` // why the first of them is not cached
}
