package peer

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"

	"github.com/strakefs/strake/internal/core/config"
)

// Calls of DriveService about shared settings. A node answers them if its NodeStatus has Settings.
const (
	OpSettings      = 115 // Settings to put into effect, answered with SettingsState
	OpCheckSettings = 116 // Settings, refused if the node could not honour them; answered with its SettingsState
)

// Calls of MemberService about shared settings and the doors of a node.
const (
	OpFetchSettings = 15 // answered with Settings
	OpAuthority     = 16 // answered with the certificate and key of the authority for clients, as PEM; for trusted nodes
	OpReady         = 17 // fails unless the leader serves, and has a majority
)

// Settings are the shared settings that one node gets.
type Settings struct {
	Values config.Shared `json:"values,omitempty"`
	Hosts  []string      `json:"hosts,omitempty"`  // names and addresses of all nodes, for certificates
	Serves bool          `json:"serves,omitempty"` // the node runs doors, and so reads the files that Values name
	Stores bool          `json:"stores,omitempty"` // the node has keys on its disk, and may put secrets there
	Term   uint64        `json:"term,omitempty"`   // of the leader that sends them
}

// Digest identifies the settings, whichever leader sends them.
func (s Settings) Digest() string {
	s.Term = 0
	b, _ := json.Marshal(s) // strings always have an encoding
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:12])
}

// SettingsState reports a node's effective configuration. It contains no secrets.
type SettingsState struct {
	Digest  string            `json:"digest"`            // Settings.Digest of the last settings applied
	Values  map[string]string `json:"values,omitempty"`  // the effective non-default values of shareable keys
	Own     []string          `json:"own,omitempty"`     // the shareable keys that its own file or flags set
	Flags   []string          `json:"flags,omitempty"`   // the keys in Own that a flag sets; empty before 0.22
	File    string            `json:"file,omitempty"`    // its configuration file
	Trouble []string          `json:"trouble,omitempty"` // the settings that it cannot honour
}
