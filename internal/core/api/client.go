package api

import "time"

// SessionProtocol is the protocol that connections to /v1/remote upgrade to.
const SessionProtocol = "strake-session"

// Client is a connected remote client, or a mount on the server's machine.
type Client struct {
	Door    string `json:"door"`              // remote (strake mount --server), nfs, 9p, nbd or fuse
	Host    string `json:"host,omitempty"`    // as reported by the client
	Address string `json:"address,omitempty"` // empty: the server's machine
	Volume  string `json:"volume,omitempty"`
	Path    string `json:"path,omitempty"` // the export that it requested
	Dir     string `json:"dir,omitempty"`  // its mount point, if known
	// The remaining fields are set only for the remote door.
	ID            string     `json:"id,omitempty"`
	Device        string     `json:"device,omitempty"`  // the id of its access key: PairedDevice.ID, if it is paired
	Version       string     `json:"version,omitempty"` // of its program
	Since         *time.Time `json:"since,omitempty"`
	ReadOnly      bool       `json:"read_only,omitempty"`
	OpenHandles   int        `json:"open,omitempty"`           // files and directories
	SilentSeconds int64      `json:"silent_seconds,omitempty"` // 0 while the client responds
}

// Clients is a list of clients.
type Clients struct {
	Clients []Client `json:"clients"`
}
