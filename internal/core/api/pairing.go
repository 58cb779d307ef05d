package api

import "time"

// The routes of pairing that a device calls.
const (
	PairingIdentityPath = "/v1/pairing/identity"
	PairingRedeemPath   = "/v1/pairing/redeem"
	PairedRevokePath    = "/v1/paired/revoke"
)

// The kinds of paired devices.
const (
	DeviceComputer = "computer" // joined by strake connect
	DeviceApp      = "app"      // signs in with an app password
)

// PairingCreate asks for a pairing code. An empty User is the caller; for a token, the user admin.
type PairingCreate struct {
	User string `json:"user,omitempty"`
}

// PairingCode lets one device get an access key of a user.
type PairingCode struct {
	Code    string    `json:"code"`
	User    string    `json:"user"`
	Expires time.Time `json:"expires"`
	Command string    `json:"command"` // to type on the device
	// Address may follow the code, where multicast does not pass. Command has it if the server is not announced.
	Address string `json:"address"`
	Warning string `json:"warning,omitempty"` // why other machines cannot use the code
}

// ServerIdentity says how a client recognises a server. Anybody can claim one: a pairing code proves it.
type ServerIdentity struct {
	Store string `json:"store"` // as in StoreHeader
	// Authority is a certificate in PEM that the server's chain leads to. Without Names it signs for this server alone.
	Authority string `json:"authority,omitempty"`
	// Names, if there are any, are those of which the server's certificate has one. Then the authorities that the
	// client's system trusts count, too. With neither Authority nor Names the server has no TLS.
	Names []string `json:"names,omitempty"`
}

// PairingRedeem exchanges the secret part of a code for an access key.
type PairingRedeem struct {
	Secret string `json:"secret"`
	Name   string `json:"name"` // of the device
}

// Pairing is what a device gets for a code.
type Pairing struct {
	Device PairedDevice `json:"device"`
	Secret string       `json:"secret"`
	URLs   []string     `json:"urls"` // of the server, and of the other nodes of its cluster
}

// PairedDevice is an access key that belongs to one device.
type PairedDevice struct {
	ID       string    `json:"id"` // of the access key
	User     string    `json:"user"`
	Name     string    `json:"name"`
	Kind     string    `json:"kind"` // DeviceComputer or DeviceApp
	Created  time.Time `json:"created"`
	Disabled bool      `json:"disabled,omitempty"`
	Mounted  bool      `json:"mounted,omitempty"` // it has a session of strake mount now, in metadata group 0
}

// PairedDevices is a list of them, by user and name.
type PairedDevices struct {
	Devices []PairedDevice `json:"devices"`
}

// PairedDevicesReq asks for the devices of a user; with an empty User, for all that the caller may see.
type PairedDevicesReq struct {
	User string `json:"user,omitempty"`
}

// PairedRevoke names a device by the id of its access key, or by a name that only one has.
type PairedRevoke struct {
	Name string `json:"name"`
	User string `json:"user,omitempty"` // only among this user's
}

// AppPasswordCreate asks for an app password. User is as in PairingCreate.
type AppPasswordCreate struct {
	User string `json:"user,omitempty"`
	Name string `json:"name"` // of the device
}

// AppPassword is what a WebDAV client needs. Password is shown once.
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
