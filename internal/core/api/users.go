package api

import "time"

// User is an account that can sign in at the doors. Groups and Policies are names.
type User struct {
	Name     string    `json:"name"`
	UID      uint32    `json:"uid"`
	GID      uint32    `json:"gid"`
	Groups   []string  `json:"groups"`
	Policies []string  `json:"policies"`
	Disabled bool      `json:"disabled,omitempty"`
	Created  time.Time `json:"created"`
	KeyCount int       `json:"access_keys"`

	HasPassword  bool   `json:"has_password,omitempty"`
	SecondFactor bool   `json:"second_factor,omitempty"`
	HomeDir      string `json:"home,omitempty"` // the private folder

	Ended []Grant `json:"ended,omitempty"` // in the answer to a change: the rights that no longer work
}

// Users is a list of users, by name.
type Users struct {
	Users []User `json:"users"`
}

// UserCreate asks for a new user. UID and GID that are left out are those of the server's
// process. With NoKey the user gets no access key yet.
type UserCreate struct {
	Name     string   `json:"name"`
	UID      *uint32  `json:"uid,omitempty"`
	GID      *uint32  `json:"gid,omitempty"`
	Groups   []string `json:"groups,omitempty"`
	Policies []string `json:"policies,omitempty"`
	NoKey    bool     `json:"no_key,omitempty"`
}

// UserCreated is a new user with the first access key, whose secret is shown here only.
type UserCreated struct {
	User User       `json:"user"`
	Key  *AccessKey `json:"access_key,omitempty"`
}

// UserSet changes a user. Unset fields are unchanged.
type UserSet struct {
	Name           string   `json:"name"`
	UID            *uint32  `json:"uid,omitempty"`
	GID            *uint32  `json:"gid,omitempty"`
	Groups         []string `json:"groups,omitempty"`       // to join
	LeaveGroups    []string `json:"leave_groups,omitempty"` // to leave
	Policies       []string `json:"policies,omitempty"`     // to add
	RemovePolicies []string `json:"no_policies,omitempty"`
	Disabled       *bool    `json:"disabled,omitempty"`
}

// Group is a user group. It gives its members access policies and, optionally, a GID. Members is set only in responses.
type Group struct {
	Name     string    `json:"name"`
	GID      *uint32   `json:"gid,omitempty"`
	Policies []string  `json:"policies"`
	Members  []string  `json:"members"`
	Created  time.Time `json:"created"`
}

// Groups is a list of groups, by name.
type Groups struct {
	Groups []Group `json:"groups"`
}

// GroupCreate asks for a new group.
type GroupCreate struct {
	Name     string   `json:"name"`
	GID      *uint32  `json:"gid,omitempty"`
	Policies []string `json:"policies,omitempty"`
}

// GroupSet changes a user group. Unset fields are unchanged.
type GroupSet struct {
	Name           string   `json:"name"`
	GID            *uint32  `json:"gid,omitempty"`
	NoGID          bool     `json:"no_gid,omitempty"`   // remove the GID
	Policies       []string `json:"policies,omitempty"` // to add
	RemovePolicies []string `json:"no_policies,omitempty"`
}

// AccessKey is a name and a secret with which a user signs in. Secret is shown once, when
// it is made.
type AccessKey struct {
	ID       string    `json:"id"`
	User     string    `json:"user"`
	Secret   string    `json:"secret,omitempty"`
	Note     string    `json:"note,omitempty"`
	Device   string    `json:"device,omitempty"` // PairedDevice.Kind; then Note is the device's name
	Policy   string    `json:"policy,omitempty"` // further restricts an imported key, or an app password
	Expires  time.Time `json:"expires,omitzero"` // zero: never
	Disabled bool      `json:"disabled,omitempty"`
	Created  time.Time `json:"created"`
}

// AccessKeys is a list of access keys, by id.
type AccessKeys struct {
	Keys []AccessKey `json:"access_keys"`
}

// AccessKeysReq asks for the access keys of a user; an empty name for all.
type AccessKeysReq struct {
	User string `json:"user,omitempty"`
}

// AccessKeyCreate adds an access key to a user. An empty ID or Secret is generated.
type AccessKeyCreate struct {
	User    string    `json:"user"`
	ID      string    `json:"id,omitempty"`
	Secret  string    `json:"secret,omitempty"`
	Note    string    `json:"note,omitempty"`
	Expires time.Time `json:"expires,omitzero"` // zero: never
}

// AccessKeySet disables or enables an access key.
type AccessKeySet struct {
	ID       string `json:"id"`
	Disabled bool   `json:"disabled"`
}

// AccessKeyRenew extends the life of an access key that expires.
type AccessKeyRenew struct {
	ID      string `json:"id"`
	Seconds int32  `json:"seconds"` // from now, by the server's clock; at least 1
}

// AccessPolicy is a policy in the language of AWS. Text is left out of lists.
type AccessPolicy struct {
	Name    string   `json:"name"`
	Builtin bool     `json:"builtin,omitempty"`
	Text    string   `json:"text,omitempty"`
	Users   []string `json:"users"`  // attached directly
	Groups  []string `json:"groups"` // that have it
}

// AccessPolicies is a list of policies, by name.
type AccessPolicies struct {
	Policies []AccessPolicy `json:"policies"`
}

// AccessPolicyPut adds or replaces a policy.
type AccessPolicyPut struct {
	Name string `json:"name"`
	Text string `json:"text"`
}

// SessionCreate requests temporary credentials for the subject of an OpenID Connect token. The optional Policy restricts them.
type SessionCreate struct {
	Token    string        `json:"token"`
	Policy   string        `json:"policy,omitempty"`
	Lifetime time.Duration `json:"life_ns,omitempty"` // 15 minutes to 12 hours; 0: one hour
}

// Session is a temporary access key. Clients send Token with each request, as AWS_SESSION_TOKEN.
type Session struct {
	User      string    `json:"user"`
	AccessKey string    `json:"access_key"`
	Secret    string    `json:"secret"`
	Token     string    `json:"token"`
	Expires   time.Time `json:"expires"`
}

// AccessPolicyStored is the response to an AccessPolicyPut.
type AccessPolicyStored struct {
	Name  string   `json:"name"`
	Notes []string `json:"notes,omitempty"` // how MinIO-specific actions were translated
}

// UsersImport brings in the users, groups, access keys and policies of a MinIO.
type UsersImport struct {
	Export []byte `json:"export"` // the zip file of 'mc admin cluster iam export'
	DryRun bool   `json:"dry_run,omitempty"`
	// Replace overwrites the items of an earlier import that differ from the export.
	Replace bool `json:"replace,omitempty"`
	// Source identifies the MinIO server. If it is set, items from earlier imports are updated unless they were changed
	// locally, and users and keys that are no longer in the export are disabled.
	Source string `json:"source,omitempty"`
	// RootUser is MinIO's root user, who is not in the export. With RootSecret, that user's key is made, too.
	RootUser   string `json:"root_user,omitempty"`
	RootSecret string `json:"root_secret,omitempty"`
}

// UsersImported reports the result of an import or dry run. It contains no secrets.
type UsersImported struct {
	Items   []ImportedItem `json:"items"`
	LeftOut int            `json:"left_out"` // number of Items that could not be imported
	DryRun  bool           `json:"dry_run,omitempty"`
}

// ImportedItem is one line of the report of an import.
type ImportedItem struct {
	Kind   string   `json:"kind"` // policy, group, user or key
	Name   string   `json:"name"`
	Result string   `json:"result"` // created, replaced, unchanged, left out, disabled, or only here
	Notes  []string `json:"notes,omitempty"`
}
