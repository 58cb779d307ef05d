package api

import "time"

// Network reports whether other machines can reach the server.
type Network struct {
	// Open says that the console, REST, WebDAV and S3 listen beyond this machine, with HTTPS.
	Open    bool     `json:"open"`
	Console []string `json:"console"` // URLs, the most useful first
	// Fingerprint is the SHA-256 of the store's own certificate authority, and Certificate that of the
	// certificate which browsers show in their warning. Both are empty where no such authority is used.
	Fingerprint string `json:"fingerprint,omitempty"`
	Certificate string `json:"certificate,omitempty"`
	// Obstacles lists the flags and configuration file keys that prevent a change of Open, each with a remedy.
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

// ConsoleLink is a single-use URL that signs in to the console as an administrator.
type ConsoleLink struct {
	URL       string    `json:"url"`
	OtherURLs []string  `json:"others"` // the same link at the server's other addresses
	Expires   time.Time `json:"expires"`
}
