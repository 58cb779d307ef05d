package peer

// Calls of DriveService for the audit log. A node of an earlier release knows neither, and keeps no copy.
const (
	OpAuditAppend = 150 // lines of the leader's log, as they are
	OpAuditSearch = 151 // audit.Query, answered with a list of audit.Event
)
