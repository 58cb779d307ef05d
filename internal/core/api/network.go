package api

import "time"

// Network says whether other machines reach the server.
type Network struct {
	// Open says that the console, REST, WebDAV and S3 listen beyond this machine, with HTTPS.
	Open    bool     `json:"open"`
	Console []string `json:"console"` // URLs, the most useful first
	// Fingerprint is the SHA-256 of the store's own certificate authority, and Certificate that of the
	// certificate which browsers show in their warning. Both are empty where no such authority is used.
	Fingerprint string `json:"fingerprint,omitempty"`
	Certificate string `json:"certificate,omitempty"`
	// Obstacles are the flags and keys of a file that keep the server from being opened, or, if it is open,
	// from being closed. Each says what to do.
	Obstacles []string `json:"obstacles"`
	Notes     []string `json:"notes"`
	Warned
}

// NetworkChange opens the server to the network, or closes it.
type NetworkChange struct {
	Open bool `json:"open"`
	// Prepare only creates the certificate authority, so that its fingerprint can be shown beforehand.
	Prepare bool `json:"prepare,omitempty"`
}

// ConsoleLink signs in to the console once, as an administrator.
type ConsoleLink struct {
	URL       string    `json:"url"`
	OtherURLs []string  `json:"others"` // the same link at the server's other addresses
	Expires   time.Time `json:"expires"`
}
