package api

// DriveReplace puts the new disk or bucket at Path in the place of the drive Name.
// What is not given stays as it was of that drive.
type DriveReplace struct {
	Name string `json:"name"`
	Path string `json:"path"` // absolute path, which may be the old one, or URL of a bucket
	DriveSettings
	// Keys are those of the new bucket. Without them, stored keys are kept if the bucket is the same.
	Keys *BucketKeys `json:"keys,omitempty"`
	// TakeOver claims a place that belongs to another store, or to a copy of this one.
	TakeOver bool `json:"take_over,omitempty"`
	// SameDisk allows that the place is on the disk that the drive is on.
	SameDisk bool `json:"same_disk,omitempty"`
}

// DriveReplaced is what a replacement has begun: Drive is the new one, with the name of
// the old, which is Old until Job has ended.
type DriveReplaced struct {
	Drive Drive `json:"drive"`
	Old   Drive `json:"old"`
	Job   Job   `json:"job"`
}
