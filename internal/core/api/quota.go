package api

// OwnerQuotaReq selects either a user or a user group in a volume, by name or by numeric id.
type OwnerQuotaReq struct {
	Volume string `json:"volume,omitempty"`
	User   string `json:"user,omitempty"`
	Group  string `json:"group,omitempty"`
}

// OwnerQuotaSet changes the quota of a user or group. Nil fields are unchanged; 0 means no limit.
type OwnerQuotaSet struct {
	Volume string `json:"volume,omitempty"`
	User   string `json:"user,omitempty"`
	Group  string `json:"group,omitempty"`
	Bytes  *int64 `json:"bytes,omitempty" unit:"bytes"`
	Inodes *int64 `json:"inodes,omitempty"`
}

// OwnerQuota is the quota and use of a user or a group in a volume. Use is counted only while some
// user or group of the volume has a quota.
type OwnerQuota struct {
	Kind       string `json:"kind"`           // "user" or "group"
	ID         uint32 `json:"id"`             // uid or gid
	Name       string `json:"name,omitempty"` // of a user or group that has the number
	Bytes      int64  `json:"bytes"`
	Inodes     int64  `json:"inodes"`
	UsedBytes  int64  `json:"used_bytes"`
	UsedInodes int64  `json:"used_inodes"`
	Counting   bool   `json:"counting,omitempty"` // use is still being counted, and may be too low
}

// QuotasReq asks for the quotas of a volume.
type QuotasReq struct {
	Volume string `json:"volume,omitempty"`
}

// Quotas lists all quotas of a volume. The entry for the path / is the volume's own quota.
type Quotas struct {
	Directories []Quota      `json:"directories"`
	Owners      []OwnerQuota `json:"owners"`
	Counting    bool         `json:"counting,omitempty"` // use is still being counted, and may be too low
}
