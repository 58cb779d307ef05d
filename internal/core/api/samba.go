package api

import (
	"crypto/sha256"
	"fmt"
	"strings"
)

// SambaSet sets whether the server stores the NT hashes of passwords, which SMB needs.
type SambaSet struct {
	Enabled bool `json:"enabled"`
}

// SambaUser holds the credentials of an enabled user for Samba.
type SambaUser struct {
	Name string `json:"name"`
	// ID distinguishes the user from any earlier or later user with the same name.
	ID string `json:"id"`
	// NTHash is MD4 of the password in UTF-16, as 32 hexadecimal digits; empty while it is not known.
	NTHash string `json:"nt_hash,omitempty"`
	// SecondFactor means that NTHash is the hash of the user's app password named SMB, not of the main password.
	SecondFactor bool `json:"second_factor,omitempty"`
}

// SambaUsers lists the users for Samba, oldest first. Users is empty unless Enabled is set.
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
