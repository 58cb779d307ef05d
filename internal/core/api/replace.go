package api

// DriveReplace replaces the drive Name with the disk or bucket at Path. Unset settings are inherited.
type DriveReplace struct {
	Name string `json:"name"`
	Path string `json:"path"` // absolute path, which may be the old one, or URL of a bucket
	DriveSettings
	// Keys are the new bucket's credentials. Without them, stored keys are kept if the bucket is the same.
	Keys *BucketKeys `json:"keys,omitempty"`
	// TakeOver claims a location that belongs to another store, or to a copy of this one.
	TakeOver bool `json:"take_over,omitempty"`
	// SameDisk allows Path to be on the same disk as the old drive.
	SameDisk bool `json:"same_disk,omitempty"`
}

// DriveReplaced describes a replacement in progress. Drive is the new drive, which has taken the name. Old exists until
// Job ends.
type DriveReplaced struct {
	Drive Drive `json:"drive"`
	Old   Drive `json:"old"`
	Job   Job   `json:"job"`
	Warned
}
