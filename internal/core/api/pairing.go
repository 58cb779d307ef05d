package api

import "time"

// The kinds of paired devices.
const (
	DeviceComputer = "computer" // joined by strake connect
	DeviceApp      = "app"      // signs in with an app password
)

// PairingCreate requests a pairing code. User defaults to the caller, or to "admin" if the caller uses a token.
type PairingCreate struct {
	User string `json:"user,omitempty"`
}

// PairingCode lets one device get an access key of a user.
type PairingCode struct {
	Code    string    `json:"code"`
	User    string    `json:"user"`
	Expires time.Time `json:"expires"`
	Command string    `json:"command"` // to type on the device
	// Address can be given after the code if multicast does not work. Command includes it if the server is not announced.
	Address string `json:"address"`
	Warning string `json:"warning,omitempty"` // why other machines cannot use the code
}

// ServerIdentity tells a client how to authenticate a server. It is untrusted until a pairing code confirms it.
type ServerIdentity struct {
	Store string `json:"store"` // as in StoreHeader
	// Authority is the CA certificate of the server's chain, in PEM. If Names is empty, that CA signs only for this
	// server.
	Authority string `json:"authority,omitempty"`
	// Names, if set, requires the server's certificate to have one of them, and also admits the client's system CAs.
	// Without Authority and Names the server has no TLS.
	Names []string `json:"names,omitempty"`
}

// PairingRedeem exchanges the secret part of a code for an access key.
type PairingRedeem struct {
	Secret string `json:"secret"`
	Name   string `json:"name"` // of the device
}

// Pairing is the response to a PairingRedeem.
type Pairing struct {
	Device PairedDevice `json:"device"`
	Secret string       `json:"secret"`
	URLs   []string     `json:"urls"` // of the server, and of the other nodes of its cluster
}

// ServerAddresses lists the server's current URLs for a paired device.
type ServerAddresses struct {
	URLs []string `json:"urls"` // as in Pairing
}

// Rewind is the last recovery or rollback, after which the server may lack changes that it had acknowledged.
type Rewind struct {
	At time.Time `json:"at,omitzero"` // zero: none is recorded
	To time.Time `json:"to,omitzero"` // of the last change that was kept; zero if unknown
}

// PairedDevice is an access key that belongs to one device.
type PairedDevice struct {
	ID        string    `json:"id"` // of the access key
	User      string    `json:"user"`
	Name      string    `json:"name"`
	Kind      string    `json:"kind"` // DeviceComputer or DeviceApp
	Created   time.Time `json:"created"`
	Disabled  bool      `json:"disabled,omitempty"`
	Mounted   bool      `json:"mounted,omitempty"`    // it has a session of strake mount now, in metadata group 0
	FilesOnly bool      `json:"files_only,omitempty"` // the key cannot administer, or create links, shares or devices
	// Made lists the grants that were created with this key, and are revoked with it. The response to a revocation lists
	// them in Ended instead.
	Made  []Grant `json:"made,omitempty"`
	Ended []Grant `json:"ended,omitempty"`
}

// PairedDevices lists devices, sorted by user and name.
type PairedDevices struct {
	Devices []PairedDevice `json:"devices"`
}

// PairedDevicesReq asks for the devices of a user; with an empty User, for all that the caller may see.
type PairedDevicesReq struct {
	User string `json:"user,omitempty"`
}

// PairedRevoke revokes a device, given by the id of its access key or by an unambiguous name.
type PairedRevoke struct {
	Name string `json:"name"`
	User string `json:"user,omitempty"` // limits the search to this user's devices
	Keep bool   `json:"keep,omitempty" doc:"What was made with it keeps working, as if the caller had made it. Not after a theft."`
}

// AppPasswordCreate asks for an app password. User is as in PairingCreate.
type AppPasswordCreate struct {
	User      string `json:"user,omitempty"`
	Name      string `json:"name"` // of the device
	AllRights bool   `json:"all_rights,omitempty" doc:"It may do all that its user may. Default: it reaches files only."`
}

// AppPassword holds the address and credentials for a WebDAV client. Password is shown once.
type AppPassword struct {
	Device   PairedDevice `json:"device"`
	Address  string       `json:"address"` // URL of the WebDAV door
	Password string       `json:"password"`
	QR       QRCode       `json:"qr"` // of Address with the user's name and Password in it
	// Authority is the URL of the server's own certificate authority; empty: the door does not use it.
	Authority   string `json:"authority,omitempty"`
	AuthorityQR QRCode `json:"authority_qr,omitempty"`
	Fingerprint string `json:"fingerprint,omitempty"` // SHA-256 of that authority
	Warning     string `json:"warning,omitempty"`     // why other machines cannot use the address
}

// QRCode is the rows of a QR code without its margin: 1 is a dark module, 0 a light one.
type QRCode []string
