package api

// LostFilesLimit is how many files a LostFiles lists unless the request says otherwise.
const LostFilesLimit = 1000

// LostReq asks for the files that cannot be read now.
type LostReq struct {
	Limit int `json:"limit,omitempty"` // files; 0: LostFilesLimit
}

// DriveOnlyReq asks for the files that cannot be read without a drive.
type DriveOnlyReq struct {
	Name  string `json:"name"`
	Limit int    `json:"limit,omitempty"` // files; 0: LostFilesLimit
}

// LostFiles lists the segments that are or would be unreadable, and the files with data in them.
type LostFiles struct {
	OnlyHere
	Files []LostFile `json:"files"`          // files in snapshots come last
	More  bool       `json:"more,omitempty"` // there are more files than the limit
}

// LostFile is one path of a file that has data in an unreadable segment.
type LostFile struct {
	Volume string `json:"volume"`
	// Path is below /.strake/snapshots for a file in a snapshot. For one in the trash, it is
	// the path that the file was deleted from.
	Path     string `json:"path"`
	Snapshot string `json:"snapshot,omitempty"`
	Trashed  bool   `json:"trashed,omitempty"`
	Retained bool   `json:"retained,omitempty"` // under retention, or in a snapshot that must be kept
	Bytes    int64  `json:"bytes"`              // of the file that are affected
}

// String names the file for people.
func (f LostFile) String() string {
	if f.Retained {
		return f.Path + " (volume " + f.Volume + ", under retention)"
	}
	if f.Trashed {
		return f.Path + " (volume " + f.Volume + ", in the trash)"
	}
	return f.Path + " (volume " + f.Volume + ")"
}
