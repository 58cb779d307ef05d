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

// SettingsState is how a node is configured. It holds no secret.
type SettingsState struct {
	Digest  string            `json:"digest"`            // of the Settings that it has
	Values  map[string]string `json:"values,omitempty"`  // in effect, of the keys that can be shared, unless they are the default
	Own     []string          `json:"own,omitempty"`     // those of these keys that its file or flags give
	Flags   []string          `json:"flags,omitempty"`   // those of Own that a flag gives; releases before 0.22 name none
	File    string            `json:"file,omitempty"`    // its configuration file
	Trouble []string          `json:"trouble,omitempty"` // the settings that it cannot honour
}
