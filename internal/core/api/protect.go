package api

import "time"

// ConfirmHeader lets a client ask its user before a change lowers protection (D25). If a request has this header
// with the value ConfirmAsk, the server refuses such a change with an Error whose Field is ConfirmHeader and whose
// message describes the loss. Once the user agrees, the client repeats the request without the header.
const (
	ConfirmHeader = "Strake-Confirm"
	ConfirmAsk    = "ask"
)

// Warned is embedded in the response to a change that may lower protection.
type Warned struct {
	// Warning has one line for each protection that the change has removed. It is empty if there is none.
	Warning string `json:"warning,omitempty"`
}

// Warnings returns the Warned of an answer that embeds it.
func (w *Warned) Warnings() *Warned { return w }

// Surplus describes copies that a changed storage policy or a move no longer requires. They are kept for a grace period.
type Surplus struct {
	Volume string `json:"volume"`
	// Path is what was moved, or where the policy was changed. It is empty for the volume's own policy.
	Path   string    `json:"path,omitempty"`
	Copies string    `json:"copies"` // as in a policy
	Drives []string  `json:"drives"` // the drives of those copies' tiers
	Until  time.Time `json:"until"`
	// Policy is the policy text that reverts the change, and Undo the command that applies it. A volume's changes beyond
	// the first hundred share one entry, in which both are empty.
	Policy string `json:"policy,omitempty"`
	Undo   string `json:"undo,omitempty"`
}

// MirrorReq requests a second copy of a volume's files on a tier, in addition to their existing copies.
type MirrorReq struct {
	Volume string `json:"volume,omitempty"`
	Tier   string `json:"tier,omitempty"` // default: the tier of the first permanent copy
}

// Mirror holds the copies setting of a volume's root before and after a MirrorReq. The two are equal if the tier is
// already redundant.
type Mirror struct {
	Before string `json:"before"`
	Copies string `json:"copies"`
	Text   string `json:"text"` // where the files are kept then, as a sentence
	// Recommended says that the copies change, and that the new one is on another disk.
	Recommended bool   `json:"recommended"`
	Note        string `json:"note,omitempty"`
}
