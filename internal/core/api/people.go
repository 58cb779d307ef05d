package api

import "time"

// PersonAdd asks for a user with a password and the private folder /home/NAME in the default volume.
type PersonAdd struct {
	Name        string `json:"name" doc:"As typed: it is written in lower case, and ä as ae."`
	Password    string `json:"password"`
	QuotaBytes  int64  `json:"quota_bytes,omitempty" unit:"bytes" doc:"Of the private folder. Default: no limit."`
	Admin       bool   `json:"admin,omitempty" doc:"May administer the server, and read all files."`
	ReuseFolder bool   `json:"keep_folder,omitempty" doc:"Gives the person a folder of that name that is there already, with all in it."`
}

// Person is a user with a private folder.
type Person struct {
	Name    string `json:"name"`
	HomeDir string `json:"home"`
	Admin   bool   `json:"admin,omitempty"`
}

// PasswordChange sets a password. Only an administrator may name another User, or leave Old out.
type PasswordChange struct {
	User     string `json:"user,omitempty"`
	Old      string `json:"old,omitempty"`
	Password string `json:"password"`
}

// Me describes the caller. User is empty for a token.
type Me struct {
	User        string        `json:"user,omitempty"`
	Admin       bool          `json:"admin"`
	HomeDir     string        `json:"home,omitempty"` // the private folder, in the default volume
	HasPassword bool          `json:"has_password"`
	Guest       bool          `json:"guest,omitempty"` // signed in with another service, and has no user here
	Volumes     []string      `json:"volumes"`         // volumes that the caller can access, the default one first
	Shared      []FolderShare `json:"shared"`          // folders that are shared with the caller
	Gids        []uint32      `json:"gids,omitempty"`  // the groups that a user with a uid may give files to

	SecondFactor  bool `json:"second_factor,omitempty"`
	RecoveryCodes int  `json:"recovery_codes,omitempty"` // number of unused codes
}

// Rights lists the caller's permissions on a file, or on the content of a folder.
type Rights struct {
	List   bool `json:"list"`
	Read   bool `json:"read"`
	Write  bool `json:"write"`
	Delete bool `json:"delete"`
	// Keeps says where deleted or replaced files are kept: "trash", "versions" or "nothing". It is empty if unknown.
	Keeps string `json:"keeps,omitempty"`
}

// FolderAccess is the level of access to a shared folder.
type FolderAccess string

// The kinds of access to a shared folder.
const (
	FolderRead  FolderAccess = "read"
	FolderWrite FolderAccess = "write" // also read, rename and delete
	FolderNone  FolderAccess = "none"  // in a request: revoke the share
)

// FolderShare gives a user, a group or everybody who signs in access to a folder.
type FolderShare struct {
	Volume    string       `json:"volume"`
	Path      string       `json:"path"`
	User      string       `json:"user,omitempty"`
	Group     string       `json:"group,omitempty"`
	Everybody bool         `json:"everybody,omitempty"`
	Access    FolderAccess `json:"access"`
	From      string       `json:"from,omitempty"`    // the member who shared it; empty: an administrator
	Missing   bool         `json:"missing,omitempty"` // the folder was deleted, or moved to where the share does not follow it
	// ByPath marks a share of an earlier release. It does not follow its folder, and applies to a new one at its path.
	ByPath bool `json:"by_path,omitempty"`
	// Suspended means that the share gives no access now, because its creator is disabled or no longer an administrator.
	Suspended bool    `json:"suspended,omitempty"`
	Ended     []Grant `json:"ended,omitempty"` // in the answer to a change: the links that no longer work
}

// FolderShareSet grants or revokes access to a folder for one of User, Group and Everybody.
type FolderShareSet struct {
	Volume    string       `json:"volume,omitempty"`
	Path      string       `json:"path"`
	User      string       `json:"user,omitempty"`
	Group     string       `json:"group,omitempty"`
	Everybody bool         `json:"everybody,omitempty"`
	Access    FolderAccess `json:"access" doc:"read, write, or none to take it back."`
	Create    bool         `json:"create,omitempty" doc:"Makes the folder if it is missing. Its parent must exist."`
}

// FolderShares lists the shares that the caller may revoke, by path, and the users and groups that it may share with.
type FolderShares struct {
	Shares []FolderShare `json:"shares"`
	Users  []string      `json:"users"`
	Groups []string      `json:"groups"`
}

// FileVersion is an earlier content of a file, in a snapshot or kept by a versioned S3 bucket.
type FileVersion struct {
	ID       string    `json:"id"`
	Snapshot string    `json:"snapshot,omitempty"` // empty: an S3 version
	Path     string    `json:"path,omitempty"`     // that the file had then, if it was renamed or moved since
	Size     int64     `json:"size"`
	Mtime    time.Time `json:"mtime"`
}

// FileVersions lists the versions of one file, newest first.
type FileVersions struct {
	Versions []FileVersion `json:"versions"`
	// Folder has the earlier states of the path if it is a folder, the newest first.
	Folder []FolderVersion `json:"folder,omitempty"`
}

// FolderVersion is the state of a folder in one snapshot.
type FolderVersion struct {
	ID    string    `json:"id"`
	Taken time.Time `json:"taken"`
	Undo  bool      `json:"undo,omitempty"` // the snapshot was taken before a user restored a folder
}

// FileVersionReq names a FileVersion or a FolderVersion.
type FileVersionReq struct {
	Volume string `json:"volume,omitempty"`
	Path   string `json:"path" need:"true"`
	ID     string `json:"id" need:"true"`
}

// FileVersionRestored is the path of a restored version, next to the unchanged file.
type FileVersionRestored struct {
	Path string `json:"path"`
}
