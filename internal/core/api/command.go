package api

import "time"

// CommandHeader carries a secret, random id of a POST or DELETE. The leader of a cluster records under it that the command has
// begun, and its answer, for CommandOutcome. An error with this Field says that nothing was recorded and nothing done.
const CommandHeader = "Strake-Command"

// CommandOutcomeReq asks for the outcome of a command.
type CommandOutcomeReq struct {
	Command string `json:"command"` // its CommandHeader
}

// CommandOutcome is what became of a command.
type CommandOutcome struct {
	// Begun is false if there is no record of the command. It is refused from now on. It was not carried out if it
	// was sent no earlier than Covers ago.
	Begun  bool          `json:"begun"`
	Covers time.Duration `json:"covers_ns"`
	// Status and Body are its response; of a stream, the last line. Status is 0 if that is not known. Body is empty if
	// it was too long to keep.
	Status int    `json:"status,omitempty"`
	Body   string `json:"body,omitempty"`
}
