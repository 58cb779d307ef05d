package api

import "time"

// ShareCreate creates a public link that gives read access to a file or directory tree until Expires.
type ShareCreate struct {
	Volume  string    `json:"volume,omitempty"`
	Path    string    `json:"path"`
	Expires time.Time `json:"expires"`
	// Password is asked of every visitor; empty: none.
	Password string `json:"password,omitempty"`
	// Upload lets visitors add files to the directory. UploadOnly also hides its content from them.
	Upload     bool `json:"upload,omitempty"`
	UploadOnly bool `json:"upload_only,omitempty"`
	// MaxBytes and MaxFiles bound all uploads together; 0: 10 GiB and 1000 files.
	MaxBytes int64 `json:"max_bytes,omitempty"`
	MaxFiles int64 `json:"max_files,omitempty"`
}

// ShareUploads holds the upload limits and usage of a link.
type ShareUploads struct {
	UploadOnly bool  `json:"only,omitempty"` // visitors see nothing
	MaxBytes   int64 `json:"max_bytes"`
	MaxFiles   int64 `json:"max_files"`
	Bytes      int64 `json:"bytes"`
	Files      int64 `json:"files"`
}

// Share is a link to a file or directory. Link, the path of its address on the HTTP server, is
// shown once, when it is made.
type Share struct {
	ID      string    `json:"id"`
	Volume  string    `json:"volume"`
	Path    string    `json:"path"`
	Created time.Time `json:"created"`
	Expires time.Time `json:"expires"`
	Link    string    `json:"link,omitempty"`
	// Address is the full URL of Link, if the server listens on the network.
	Address string `json:"address,omitempty"`
	// User made the link; empty if a token or the local socket did.
	User      string        `json:"user,omitempty"`
	Protected bool          `json:"protected,omitempty"` // by a password
	Uploads   *ShareUploads `json:"uploads,omitempty"`   // nil: it accepts none
	// Missing means that the target was deleted, or moved to a place where the link does not follow it. Path is then the
	// original path.
	Missing bool `json:"missing,omitempty"`
}

// Shares is a list of links, the newest first.
type Shares struct {
	Shares []Share `json:"shares"`
}

// ShareID names a link.
type ShareID struct {
	ID string `json:"id"`
}

// AuditReq queries the newest entries of the audit log.
type AuditReq struct {
	Limit  int       `json:"limit,omitempty"` // 0: 100; at most 1000
	Before time.Time `json:"before,omitzero"` // zero: now
	User   string    `json:"user,omitempty"`  // substring of the user name
	Text   string    `json:"text,omitempty"`  // substring of the action or resource
}

// Audited is an audit log entry for an allowed or denied request.
type Audited struct {
	Time     time.Time `json:"time"`
	Door     string    `json:"door"`
	User     string    `json:"user,omitempty"` // empty: anonymous
	Key      string    `json:"access_key,omitempty"`
	Address  string    `json:"address,omitempty"`
	Action   string    `json:"action"`
	Resource string    `json:"resource,omitempty"`
	Status   int       `json:"status"` // of HTTP
	Request  string    `json:"request,omitempty"`
}

// AuditLog is a page of the audit log, the newest first.
type AuditLog struct {
	Events   []Audited `json:"events"`
	Disabled bool      `json:"off,omitempty"` // auditing is disabled: see users.audit
	// Unread are the voters whose logs could not be read. Events that only they have are missing.
	Unread []UnreadAudit `json:"unread,omitempty"`
}

// UnreadAudit is a node whose audit log could not be read.
type UnreadAudit struct {
	Node  string `json:"node"`
	Error string `json:"error"`
}

// Setting is a configuration key with its effective value.
type Setting struct {
	Key       string `json:"key"`
	Value     string `json:"value"`
	IsDefault bool   `json:"default"` // Value is the default
	Doc       string `json:"doc"`
	Origin    string `json:"origin,omitempty"` // default, shared, file or flag; of memory also machine, cgroup or derived
	// Overrides means that this node overrides a shared setting for the key.
	Overrides bool `json:"overrides,omitempty"`
	// Live says that the key is one of the shared settings, which change without a restart. Only such keys have
	// the fields below.
	Live bool `json:"live,omitempty"`
	// FixedBy is the key in this node's file or flags that prevents a shared value from applying, often Key itself.
	FixedBy      string `json:"fixed_by,omitempty"`
	DefaultValue string `json:"usual,omitempty"`
	Secret       bool   `json:"secret,omitempty"` // Value only says whether there is one
}

// SettingsChange changes the shared settings, in one step.
type SettingsChange struct {
	Set   map[string]string `json:"set,omitempty"`   // by key: text without quotes, a list as a TOML array
	Unset []string          `json:"unset,omitempty"` // keys, or whole tables such as tls
}

// SettingsChanged is the result of a SettingsChange.
type SettingsChanged struct {
	Changed []string `json:"changed"`         // keys whose shared value changed
	Nodes   []string `json:"nodes,omitempty"` // nodes that have applied the change; empty without a cluster
	Notes   []string `json:"notes,omitempty"` // where the change does not apply, and what clients must do
	Warned
}

// Settings lists all configuration keys, in the order of the reference manual.
type Settings struct {
	File     string    `json:"file,omitempty"` // the configuration file
	Settings []Setting `json:"settings"`
}
