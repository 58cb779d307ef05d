package api

import "time"

// ConfirmHeader is the request header with which a client has a person confirm a change that lowers protection (D25).
// With the value ConfirmAsk, such a change is not made: the answer is an Error whose Field is ConfirmHeader, and whose
// message says what would be lost. The client then repeats the request without the header.
const (
	ConfirmHeader = "Strake-Confirm"
	ConfirmAsk    = "ask"
)

// Warned is part of the answer to a change that may lower protection.
type Warned struct {
	// Warning says what the change has given up, one line for each loss. Empty: nothing.
	Warning string `json:"warning,omitempty"`
}

// Warnings returns the Warned of an answer that embeds it.
func (w *Warned) Warnings() *Warned { return w }

// Surplus is the copies that a changed storage policy no longer asks for, and that stay for a grace period.
type Surplus struct {
	Volume string `json:"volume"`
	// Path is where the policy was changed. Empty: in the volume's own settings.
	Path   string    `json:"path,omitempty"`
	Copies string    `json:"copies"` // as in a policy
	Drives []string  `json:"drives"` // of their tiers
	Until  time.Time `json:"until"`
	// Policy is the change of policy that undoes it, and Undo the command. Both are empty for the entry that stands
	// for all changes of a volume beyond the first hundred.
	Policy string `json:"policy,omitempty"`
	Undo   string `json:"undo,omitempty"`
}

// MirrorReq asks for a second copy of a volume's files on a tier, beside all copies that they have.
type MirrorReq struct {
	Volume string `json:"volume,omitempty"`
	Tier   string `json:"tier,omitempty"` // empty: that of the first permanent copy
}

// Mirror is the copies at the root of a volume before and after a MirrorReq. They are equal if the tier is redundant already.
type Mirror struct {
	Before string `json:"before"`
	Copies string `json:"copies"`
	Text   string `json:"text"` // where the files are kept then, as a sentence
	// Recommended says that the copies change, and that the new one is on another disk.
	Recommended bool   `json:"recommended"`
	Note        string `json:"note,omitempty"`
}
