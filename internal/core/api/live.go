package api

import "time"

// ActivityReq requests the activity of the last Seconds: at most 30, by default 5.
type ActivityReq struct {
	Seconds int `json:"seconds,omitempty"`
	// SkipRelayed leaves out the calls that the leader of group 0 has passed on to this group. That leader sets it.
	SkipRelayed bool `json:"skip_relayed,omitempty"`
}

// Activity holds recent call rates, each list with the busiest first. The server collects them only for a minute after
// each request, so the first request waits a second and covers only that.
type Activity struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
	// Total covers all file system calls.
	Total      Rate            `json:"total"`
	Operations []OperationRate `json:"operations"`
	Doors      []DoorRate      `json:"doors"`
	// Clients are the 100 busiest. Unlisted are the others.
	Clients  []ClientRate `json:"clients"`
	Unlisted Rate         `json:"unlisted_clients"`
	// Files lists the 50 busiest. With thousands of active files the selection is approximate.
	Files   []FileRate   `json:"files"`
	Drives  []DriveRate  `json:"drives"`
	Buckets []BucketRate `json:"buckets"`
	Cache   CacheRate    `json:"cache"`
	Write   WriteState   `json:"write"`
	Jobs    []Job        `json:"jobs"` // those that have not ended
	// GroupErrors says which metadata groups are not included, and why.
	GroupErrors string `json:"missing,omitempty"`
}

// Rate holds per-second values of the calls that reach the server, which excludes hits in client caches.
type Rate struct {
	Calls   float64       `json:"calls"`
	Errors  float64       `json:"errors"`  // a missing name or attribute does not count
	Read    float64       `json:"read"`    // bytes
	Written float64       `json:"written"` // bytes
	Latency time.Duration `json:"latency_ns"`
	// P99 is the 99th percentile of latency, within a factor of two; 0 if unknown.
	P99 time.Duration `json:"p99_ns,omitempty"`
}

// OperationRate is the rate of one operation: lookup, read, …
type OperationRate struct {
	Operation string `json:"operation"`
	Rate
}

// DoorRate is the rate of one door: fuse, nfs, s3, …
type DoorRate struct {
	Door string `json:"door"`
	Rate
}

// ClientRate is the rate of one client, identified as well as its door can.
type ClientRate struct {
	Door    string  `json:"door,omitempty"`    // of fuse with the directory, fuse:DIR
	Address string  `json:"address,omitempty"` // empty: the server's machine
	Uid     *uint32 `json:"uid,omitempty"`
	Program string  `json:"program,omitempty"` // on the server's machine
	Rate
}

// FileRate is the rate of one file or directory.
type FileRate struct {
	Volume string `json:"volume"`
	Path   string `json:"path"` // empty: it was deleted
	Ino    uint64 `json:"ino"`
	Rate
}

// DriveRate is the rate of calls to one drive.
type DriveRate struct {
	Drive string `json:"drive"`
	Tier  string `json:"tier"`
	State string `json:"state"` // as in Drive
	Rate
	// ReadLatency and WriteLatency are the moving averages of calls that read, and of those
	// that make written data durable.
	ReadLatency  time.Duration `json:"read_latency_ns,omitempty"`
	WriteLatency time.Duration `json:"write_latency_ns,omitempty"`
}

// BucketRate counts the billable requests per second to a bucket drive.
type BucketRate struct {
	Drive   string  `json:"drive"`
	Puts    float64 `json:"puts"`
	Gets    float64 `json:"gets"`
	Heads   float64 `json:"heads"`
	Lists   float64 `json:"lists"`
	Deletes float64 `json:"deletes"`
	Retries float64 `json:"retries"`
	Sent    float64 `json:"sent"` // bytes
	Read    float64 `json:"read"` // bytes
}

// CacheRate holds the chunk cache's size, and its hits and misses per second.
type CacheRate struct {
	Bytes  int64   `json:"bytes"`
	Hits   float64 `json:"hits"`
	Misses float64 `json:"misses"`
}

// TraceReq streams the calls that match all filters that are set.
type TraceReq struct {
	Layers     string `json:"layers,omitempty"`     // of file, drive and bucket, separated by commas; empty: all
	Operations string `json:"operations,omitempty"` // separated by commas; empty: all
	// Path is a file, a directory tree, or a glob pattern (* ? []). A pattern with a slash matches the whole path, and
	// one without matches the base name.
	Path             string `json:"path,omitempty"`
	Volume           string `json:"volume,omitempty"`
	User             string `json:"user,omitempty"`   // uid or user name
	Client           string `json:"client,omitempty"` // address, or program
	Door             string `json:"door,omitempty"`   // fuse, nfs, s3, …
	Drive            string `json:"drive,omitempty"`  // calls of this drive, and requests to its bucket
	MinDurationNanos int64  `json:"slower_ns,omitempty"`
	OnlyErrors       bool   `json:"errors,omitempty"`
	// SkipRelayed leaves out the calls that the leader of group 0 has passed on to this group. That leader sets it.
	SkipRelayed bool `json:"skip_relayed,omitempty"`
}

// TraceEvent is a completed call. The first line of a trace has only Began. A line that only reports Missed or GroupErrors has no Operation.
type TraceEvent struct {
	Began     bool          `json:"began,omitempty"`
	Time      time.Time     `json:"time"` // when the call began
	Took      time.Duration `json:"took_ns"`
	Layer     string        `json:"layer,omitempty"` // file, drive or bucket
	Operation string        `json:"operation,omitempty"`
	Volume    string        `json:"volume,omitempty"`
	Path      string        `json:"path,omitempty"` // empty if the file was deleted, or the call concerns no file
	RawPath   []byte        `json:"raw_path,omitempty"`
	To        string        `json:"to,omitempty"` // of a rename
	RawTo     []byte        `json:"raw_to,omitempty"`
	Ino       uint64        `json:"ino,omitempty"`
	Door      string        `json:"door,omitempty"`
	Address   string        `json:"address,omitempty"`
	Uid       *uint32       `json:"uid,omitempty"`
	User      string        `json:"user,omitempty"`
	Program   string        `json:"program,omitempty"`
	Drive     string        `json:"drive,omitempty"`
	Blob      string        `json:"blob,omitempty"` // or the key of an object
	Offset    int64         `json:"offset,omitempty"`
	Bytes     int64         `json:"bytes,omitempty"`
	Error     string        `json:"error,omitempty"`
	// Failed means that Error is unexpected, unlike a lookup of a missing name.
	Failed bool `json:"failed,omitempty"`
	// Missed counts the events dropped before this one because the reader was too slow.
	Missed int64 `json:"missed,omitempty"`
	// GroupErrors says which metadata groups are not included, and why.
	GroupErrors string `json:"missing,omitempty"`
	// End marks the last line, with Error, of a trace that was aborted.
	End bool `json:"end,omitempty"`
}
