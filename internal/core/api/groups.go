package api

// VolumeHeader names the volume of a mount in its request for a connection. It only decides which node answers.
const VolumeHeader = "Strake-Volume"

// GroupLoad is the work of a metadata group's leader over the last minute.
type GroupLoad struct {
	CallsPerSecond int64 `json:"calls_per_second"` // file system calls on the group's volumes
	CPUPercent     int   `json:"cpu_percent"`      // of all processors that its process may use
	// Saturated means that calls kept its processors busy throughout.
	Saturated bool `json:"saturated,omitempty"`
	// Busiest is the volume with the most calls, by its name in the group. BusiestPercent is its share of the calls.
	Busiest        string `json:"busiest,omitempty"`
	BusiestPercent int    `json:"busiest_percent,omitempty"`
	// Movable is the busiest volume other than the default one.
	Movable string `json:"movable,omitempty"`
}

// GroupChangesReq asks a metadata group for its committed changes.
type GroupChangesReq struct {
	From uint64 `json:"from,omitempty"` // the first batch; 0 asks only for GroupChanges.Last
	// Hooked leaves out the volumes whose S3 bucket has no webhooks.
	Hooked bool `json:"hooked,omitempty"`
}

// GroupChanges are the changes of the batches from GroupChangesReq.From to Last, in order.
type GroupChanges struct {
	Last    uint64        `json:"last"`
	Lost    bool          `json:"lost,omitempty"` // the first batch is no longer retained
	Changes []GroupChange `json:"changes,omitempty"`
}

// GroupChange is one change of a file. Names are bytes, since they need not be UTF-8.
type GroupChange struct {
	Seq     uint64 `json:"seq"`
	Volume  []byte `json:"volume"`
	Kind    uint8  `json:"kind"`
	Type    uint8  `json:"type"`
	Ino     uint64 `json:"ino,string"`
	Dir     uint64 `json:"dir,string"`
	Name    []byte `json:"name,omitempty"`
	FromDir uint64 `json:"from_dir,string"`
	From    []byte `json:"from,omitempty"`
	Door    string `json:"door,omitempty"`
}

// Demotion asks a metadata group to evict a file from the tiers faster than Tier, for a lifecycle rule.
type Demotion struct {
	Volume string `json:"volume"`
	Ino    uint64 `json:"ino,string"`
	Tier   string `json:"tier"`
	// Check only tests that the storage policy of the directory Ino allows it.
	Check bool `json:"check,omitempty"`
}

// Demoted answers a Demotion.
type Demoted struct {
	Complete bool `json:"complete"` // nothing of the file is left on faster tiers
}
