package api

import (
	"crypto/sha256"
	"fmt"
	"strings"
)

// SambaSet says whether the server keeps the NT hashes of passwords, which SMB needs.
type SambaSet struct {
	Enabled bool `json:"enabled"`
}

// SambaUser is an enabled user as Samba needs to know them.
type SambaUser struct {
	Name string `json:"name"`
	// ID differs from that of any earlier or later user of the name.
	ID string `json:"id"`
	// NTHash is MD4 of the password in UTF-16, as 32 hexadecimal digits; empty while it is not known.
	NTHash string `json:"nt_hash,omitempty"`
	// SecondFactor says that NTHash is that of the user's app password named SMB.
	SecondFactor bool `json:"second_factor,omitempty"`
}

// SambaUsers is a list of such users, the oldest first. It is empty unless Enabled.
type SambaUsers struct {
	Enabled bool        `json:"enabled"`
	Users   []SambaUser `json:"users"`
}

// TimeMachinePrefix begins the name of each TimeMachineVolume.
const TimeMachinePrefix = "timemachine-"

// TimeMachineVolume names the volume for the user's Time Machine backups. A later user of the same name gets another.
func (u *SambaUser) TimeMachineVolume() string {
	sum := sha256.Sum256([]byte(u.ID))
	return fmt.Sprintf("%s%.32s-%x", TimeMachinePrefix, strings.ToLower(u.Name), sum[:4])
}
