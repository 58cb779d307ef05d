package peer

// Calls of DriveService for the copies of the leader's files.
const (
	OpAuditAppend = 150 // raw lines of the leader's audit log
	OpAuditSearch = 151 // audit.Query, answered with a list of audit.Event
	OpStateFile   = 152 // StateFile
)

// StateFile is the content of one of datadir.Layout.StateFiles.
type StateFile struct {
	Term    uint64 `json:"term"` // of the leader
	Name    string `json:"name"` // without a directory
	Content []byte `json:"content"`
}
