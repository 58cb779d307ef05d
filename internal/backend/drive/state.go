package drive

import "github.com/strakefs/strake/internal/core/fsapi"

// State determines how a drive may be used. The numbers are stored: append only.
type State uint8

// Only an Online drive takes new segments. Suspect and Offline are observed; an administrator sets the others.
const (
	Online   State = 0
	Suspect  State = 1 // slow or failing: read last
	Offline  State = 2 // unreachable: not used
	Draining State = 3 // readable; its data is being moved off
	Retired  State = 4 // abandoned: its data is rebuilt from other copies
	ReadOnly State = 5 // readable; its data stays
)

var stateText = [...]string{"online", "suspect", "offline", "draining", "retired", "readonly"}

// String is the state's name, as on the command line.
func (s State) String() string {
	if int(s) < len(stateText) {
		return stateText[s]
	}
	return "unknown"
}

// ParseState is the inverse of String. It returns fsapi.Invalid for other text.
func ParseState(text string) (State, error) {
	for i, name := range stateText {
		if text == name {
			return State(i), nil
		}
	}
	return 0, fsapi.Errorf(fsapi.Invalid, "%q is not a state of a drive: want online, suspect, offline, draining, retired or readonly", text)
}

// Readable reports whether reads should try a drive in this state.
func (s State) Readable() bool { return s != Offline && s != Retired }

// Writable reports whether a drive in this state takes new segments.
func (s State) Writable() bool { return s == Online }

// Leaving reports whether the drive's data must move to other drives.
func (s State) Leaving() bool { return s == Draining || s == Retired }
